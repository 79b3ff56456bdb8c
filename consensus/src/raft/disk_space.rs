//! Free space: the cluster refuses proposals before a disk is full, and a ballast file makes the way back.
//!
//! A full disk stops the store of its node. So the leader refuses what users write while it, or a member that has lately
//! said so, has less free space than the mark. What nodes find goes on, since traffic needs it: health, tables and pins. A
//! member without room for that leads no more, and one without any takes nothing into its log and lags behind. When the disk is
//! full, or the store has failed all the same, the ballast is given up, so that the log can go on; it is made anew when there is
//! room.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use guideway_model::command::Command;
use rustix::fs::FallocateFlags;
use serde::{Deserialize, Serialize};

use crate::raft::propose::ProposeError;

/// Name of the ballast file in the data folder.
pub(crate) const BALLAST: &str = "ballast";

/// How often free space is measured. What can be written in between must be less than the mark.
pub(crate) const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);

/// By this the mark is divided for what nodes tell: so much of it is there for them alone.
const OF_NODES: u64 = 3;

/// By this it is divided for a member's log: with less, and without its ballast, it takes no entry.
const OF_LOG: u64 = 16;

/// How long a member's report counts: one that is silent no longer stands in the way.
const REPORT_LIFE: Duration = Duration::from_secs(3);

/// On whose account something is proposed, which says how much space must be left for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteClass {
    /// Users write it: every member must have room.
    Users,
    /// Nodes tell what they find, or the leader acts on it: most members must have some room.
    Nodes,
    /// A member is concerned. That is little and bounded, and the way out of a full disk leads through it.
    Members,
}

/// What a member says of its disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SpaceReport {
    /// Its data folder.
    pub(crate) path: PathBuf,
    /// What is free, in bytes.
    pub(crate) free_bytes: u64,
    /// What must be.
    pub(crate) mark_bytes: u64,
}

/// Free space of this node and what the others said of theirs.
pub(crate) struct Space {
    data_dir: PathBuf,
    mark_bytes: u64,
    ballast_bytes: u64,
    free_bytes: AtomicU64,
    reports: Mutex<BTreeMap<u64, (SpaceReport, Instant)>>,
}

impl Space {
    /// Measures once and lays the ballast down if there is room. Blocks on the disk.
    pub(crate) fn new(data_dir: &Path, mark_bytes: u64, ballast_bytes: u64) -> Space {
        let space = Space {
            data_dir: data_dir.to_owned(),
            mark_bytes,
            ballast_bytes,
            // More than there is: the first look knows of none before.
            free_bytes: AtomicU64::new(u64::MAX),
            reports: Mutex::default(),
        };
        space.sample();
        space
    }

    /// Measures. Gives the ballast up when there is no room for the log, and lays it down again when there is room for it and the
    /// mark twice over. Blocks on the disk.
    pub(crate) fn sample(&self) {
        match free_bytes(&self.data_dir) {
            Ok(free) => {
                // Whatever fills the disk would have the ballast, too, while it goes on.
                let stands_still = self.free_bytes.swap(free, Ordering::Relaxed) <= free;
                if stands_still && !self.report().has_room(OF_LOG) {
                    self.drop_ballast();
                }
                if free >= self.mark_bytes + 2 * self.ballast_bytes
                    && let Err(error) = self.lay_ballast()
                {
                    tracing::warn!(path = ?self.data_dir, %error, "failed to create the ballast file");
                }
            }
            Err(error) => tracing::warn!(path = ?self.data_dir, %error, "failed to measure free disk space"),
        }
    }

    /// Gives the ballast up if space is short. Blocks on the disk.
    pub(crate) fn drop_ballast(&self) {
        let short = free_bytes(&self.data_dir).is_ok_and(|free| free < self.mark_bytes);
        if short && std::fs::remove_file(self.data_dir.join(BALLAST)).is_ok() {
            tracing::warn!(path = ?self.data_dir, "disk full: released the ballast file so that Raft log writes can continue");
        }
    }

    /// What this node says of its disk.
    pub(crate) fn report(&self) -> SpaceReport {
        SpaceReport {
            path: self.data_dir.clone(),
            free_bytes: self.free_bytes.load(Ordering::Relaxed),
            mark_bytes: self.mark_bytes,
        }
    }

    /// Notes what a member said.
    pub(crate) fn note(&self, node: u64, report: SpaceReport) {
        let mut reports = self.reports.lock().unwrap_or_else(PoisonError::into_inner);
        // Only members are asked, so there are never more reports than members had numbers.
        reports.retain(|_, (_, at)| at.elapsed() < REPORT_LIFE);
        reports.insert(node, (report, Instant::now()));
    }

    /// Refuses what this node (`me`), one of `members`, is to have agreed on while they have too little space.
    pub(crate) fn guard(&self, account: WriteClass, me: u64, members: usize) -> Result<(), ProposeError> {
        match account {
            WriteClass::Users => self.short(me, 1).0.into_iter().next().map_or(Ok(()), Err),
            WriteClass::Nodes => {
                check(me, &self.report(), OF_NODES)?;
                self.majority(me, members)
            }
            WriteClass::Members => Ok(()),
        }
    }

    /// Whether this node (`me`), which leads `members`, should leave that to another: it has no room, and most others have.
    pub(crate) fn should_resign(&self, me: u64, members: usize) -> bool {
        !self.report().can_lead() && self.majority(me, members).is_ok()
    }

    /// Refuses if those who have no room for what nodes tell are so many that the others are no majority.
    fn majority(&self, me: u64, members: usize) -> Result<(), ProposeError> {
        let (short, known) = self.short(me, OF_NODES);
        let spared = members.saturating_sub(1) / 2;
        // One that is silent may be lost, and then those that are short are needed.
        let missing = short.len() + members.saturating_sub(known);
        match short.into_iter().next() {
            Some(first) if missing > spared => Err(first),
            Some(_) | None => Ok(()),
        }
    }

    /// The members, this node included, that have less than a part of their mark; and how many are known.
    fn short(&self, me: u64, part: u64) -> (Vec<ProposeError>, usize) {
        let reports = self.reports.lock().unwrap_or_else(PoisonError::into_inner);
        let fresh = reports.iter().filter(|(_, (_, at))| at.elapsed() < REPORT_LIFE);
        let fresh = fresh.map(|(node, (report, _))| check(*node, report, part));
        let all: Vec<_> = std::iter::once(check(me, &self.report(), part)).chain(fresh).collect();
        let known = all.len();
        (all.into_iter().filter_map(Result::err).collect(), known)
    }

    /// Refuses while this node (`me`) has too little space.
    pub(crate) fn guard_here(&self, me: u64) -> Result<(), ProposeError> {
        check(me, &self.report(), 1)
    }

    /// Refuses entries for the log of this node (`me`) before they fill its disk: a log that lags behind catches up by itself, and
    /// one that has failed must be opened again.
    pub(crate) fn guard_log(&self, me: u64) -> Result<(), ProposeError> {
        check(me, &self.report(), OF_LOG)
    }

    fn lay_ballast(&self) -> io::Result<()> {
        let path = self.data_dir.join(BALLAST);
        if File::open(&path)
            .and_then(|file| file.metadata())
            .is_ok_and(|known| known.len() == self.ballast_bytes)
        {
            return Ok(());
        }
        let file = OpenOptions::new().write(true).create(true).truncate(true).open(&path)?;
        if self.ballast_bytes > 0 {
            rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, self.ballast_bytes)?;
        }
        Ok(())
    }
}

impl SpaceReport {
    /// Whether there is room for what nodes tell, without which nobody should lead.
    pub(crate) fn can_lead(&self) -> bool {
        self.has_room(OF_NODES)
    }

    /// Whether a part of the mark is free.
    fn has_room(&self, part: u64) -> bool {
        self.free_bytes >= self.mark_bytes / part
    }
}

impl WriteClass {
    /// Whose a command is.
    pub(crate) fn of(command: &Command) -> WriteClass {
        match command {
            Command::InitCluster { .. }
            | Command::Create { .. }
            | Command::Replace { .. }
            | Command::Delete { .. }
            | Command::Authored { .. }
            | Command::ResealRevision { .. }
            | Command::JoinNode { .. }
            | Command::CreateJoinToken { .. }
            | Command::RevokeJoinToken { .. }
            | Command::Admit { .. }
            | Command::Mirror(_)
            | Command::Together(_) => WriteClass::Users,
            Command::ReportBinds { .. }
            | Command::ReportNonlocal { .. }
            | Command::ReportAddresses { .. }
            | Command::ReportFindings { .. }
            | Command::Prepared { .. }
            | Command::PassOver { .. }
            | Command::Lead { .. }
            | Command::Pins(_)
            | Command::Expire { .. }
            | Command::ReportDrain { .. }
            | Command::SetResolved { .. }
            | Command::ReportNames { .. }
            | Command::ReportHealth { .. } => WriteClass::Nodes,
            Command::SetNodeKeys { .. }
            | Command::SetSealingKey { .. }
            | Command::SetClusterKeys(_)
            | Command::NodeUp { .. }
            | Command::NodeDown { .. }
            | Command::Finalize { .. }
            | Command::RemoveNode { .. } => WriteClass::Members,
        }
    }
}

/// Refuses if a node has less than a part of its mark free.
fn check(node: u64, report: &SpaceReport, part: u64) -> Result<(), ProposeError> {
    if report.has_room(part) {
        return Ok(());
    }
    Err(ProposeError::DiskFull {
        node,
        path: report.path.clone(),
        free_bytes: report.free_bytes,
        mark_bytes: report.mark_bytes / part,
    })
}

fn free_bytes(path: &Path) -> io::Result<u64> {
    let figures = rustix::fs::statvfs(path)?;
    Ok(figures.f_bavail.saturating_mul(figures.f_frsize))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(free_bytes: u64) -> SpaceReport {
        SpaceReport {
            path: "/elsewhere".into(),
            free_bytes,
            mark_bytes: 100,
        }
    }

    #[test]
    fn a_member_that_is_short_of_space_stands_in_the_way_of_users_until_it_is_not() {
        let folder = tempfile::tempdir().expect("a folder");
        let space = Space::new(folder.path(), 1, 4096);
        assert_eq!(
            std::fs::metadata(folder.path().join(BALLAST)).expect("laid down").len(),
            4096
        );
        assert_eq!(space.guard(WriteClass::Users, 1, 3), Ok(()));

        space.note(2, report(99));
        let refused = ProposeError::DiskFull {
            node: 2,
            path: "/elsewhere".into(),
            free_bytes: 99,
            mark_bytes: 100,
        };
        assert_eq!(space.guard(WriteClass::Users, 1, 3), Err(refused));
        assert_eq!(space.guard(WriteClass::Nodes, 1, 3), Ok(()));
        space.note(2, report(100));
        assert_eq!(space.guard(WriteClass::Users, 1, 3), Ok(()));

        let full = Space::new(folder.path(), u64::MAX / 2, 4096);
        for account in [WriteClass::Users, WriteClass::Nodes] {
            let refused = full.guard(account, 7, 3);
            assert!(
                matches!(refused, Err(ProposeError::DiskFull { node: 7, .. })),
                "{account:?}"
            );
        }
        assert_eq!(full.guard(WriteClass::Members, 7, 3), Ok(()));
        assert!(folder.path().join(BALLAST).exists(), "the disk may still be filled");
        // Others write there, too.
        let given_up = (0..1000).any(|_| {
            full.sample();
            !folder.path().join(BALLAST).exists()
        });
        assert!(given_up);
    }

    #[test]
    fn who_leads_without_room_goes_on_unless_most_others_have_some() {
        let folder = tempfile::tempdir().expect("a folder");
        let space = Space::new(folder.path(), u64::MAX / 2, 4096);
        assert!(!space.should_resign(1, 3), "nothing is known of the others");
        space.note(2, report(33));
        space.note(3, report(32));
        assert!(!space.should_resign(1, 3), "they would be no majority");
        space.note(3, report(33));
        assert!(space.should_resign(1, 3));
        space.guard_log(1).expect_err("there is no room");
    }

    #[test]
    fn nodes_go_on_while_most_members_have_some_room() {
        let folder = tempfile::tempdir().expect("a folder");
        for (members, full, silent, may_go_on) in [
            (2, 1, 0, false),
            (3, 1, 0, true),
            (3, 1, 1, false),
            (3, 0, 1, true),
            (3, 2, 0, false),
            (5, 2, 0, true),
            (5, 1, 1, true),
            (5, 3, 0, false),
        ] {
            let space = Space::new(folder.path(), 1, 0);
            for other in 0..members - 1 - silent {
                space.note(2 + other, report(if other < full { 32 } else { 33 }));
            }
            let members = usize::try_from(members).expect("few");
            let guarded = space.guard(WriteClass::Nodes, 1, members);
            assert_eq!(guarded.is_ok(), may_go_on, "{full} of {members} are full: {guarded:?}");
        }
        assert!(report(33).can_lead() && !report(32).can_lead());
    }
}
