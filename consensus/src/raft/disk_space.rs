//! Disk space protection: proposals are refused before a disk fills up, and a ballast file allows recovery.
//!
//! A full disk stops a node's store, so the leader refuses user writes while it, or a member with a recent report, is
//! below the free-space threshold. Node reports (health, tables and pins) continue, because traffic depends on them. A
//! member without room for those gives up leadership, and one with almost no room stops appending and lags. When the
//! disk is full or the store has failed, the ballast file is deleted so that the log can continue. It is recreated when
//! space returns.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use guideway_state::Command;
use rustix::fs::FallocateFlags;
use serde::{Deserialize, Serialize};

use crate::raft::propose::ProposeError;

/// Name of the ballast file in the data directory.
pub(crate) const BALLAST: &str = "ballast";

/// How often free space is measured. The writes of one interval must fit within the threshold.
pub(crate) const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);

/// The same while nothing is applied, and [`AMPLE_BYTES`] are free beyond the threshold.
pub(crate) const IDLE_SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
const AMPLE_BYTES: u64 = 1 << 30;

/// Node reports are accepted down to the threshold divided by this.
const NODE_REPORT_DIVISOR: u64 = 3;

/// Below the threshold divided by this, a member releases its ballast and appends no entries.
const LOG_DIVISOR: u64 = 16;

/// How long a member's report is valid, so that an unreachable member does not block writes.
const REPORT_TTL: Duration = Duration::from_secs(3);

/// The class of a command, which determines the free space that it requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteClass {
    /// User writes: every member must be above the threshold.
    Users,
    /// Node reports and the leader's responses to them: a majority must have some room.
    Nodes,
    /// Membership changes are always allowed: they are small, bounded, and needed to recover from a full disk.
    Members,
}

/// A member's free disk space.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SpaceReport {
    /// Its data directory.
    pub(crate) path: PathBuf,
    /// Free bytes on the data directory's file system.
    pub(crate) free_bytes: u64,
    /// The free-space threshold in bytes.
    pub(crate) mark_bytes: u64,
}

/// This node's free space, and the latest reports of its peers.
pub(crate) struct DiskSpace {
    data_dir: PathBuf,
    mark_bytes: u64,
    ballast_bytes: u64,
    free_bytes: AtomicU64,
    /// On a read-only disk the ballast fails at every sample.
    has_warned: AtomicBool,
    reports: Mutex<BTreeMap<u64, (SpaceReport, Instant)>>,
}

impl DiskSpace {
    /// Takes a first sample, and creates the ballast file if there is room. Blocks on the disk.
    pub(crate) fn new(data_dir: &Path, mark_bytes: u64, ballast_bytes: u64) -> DiskSpace {
        let space = DiskSpace {
            data_dir: data_dir.to_owned(),
            mark_bytes,
            ballast_bytes,
            // Makes the first sample count as a decrease.
            free_bytes: AtomicU64::new(u64::MAX),
            has_warned: AtomicBool::new(false),
            reports: Mutex::default(),
        };
        space.sample();
        space
    }

    /// Samples free space. Releases the ballast when the log has no room, and recreates it when the threshold plus
    /// twice its size is free. Blocks on the disk.
    pub(crate) fn sample(&self) {
        match free_bytes(&self.data_dir) {
            Ok(free) => {
                // Wait until free space stops falling, or the process that fills the disk would consume the ballast
                // too.
                let is_stable = self.free_bytes.swap(free, Ordering::Relaxed) <= free;
                if is_stable && !self.report().has_room(LOG_DIVISOR) {
                    self.drop_ballast();
                }
                if free >= self.mark_bytes + 2 * self.ballast_bytes
                    && let Err(error) = self.create_ballast()
                    && !self.has_warned.swap(true, Ordering::Relaxed)
                {
                    tracing::warn!(path = ?self.data_dir, %error, "failed to create the ballast file");
                }
            }
            Err(error) => tracing::warn!(path = ?self.data_dir, %error, "failed to measure free disk space"),
        }
    }

    /// Deletes the ballast file if space is low. Blocks on the disk.
    pub(crate) fn drop_ballast(&self) {
        let short = free_bytes(&self.data_dir).is_ok_and(|free| free < self.mark_bytes);
        if short && std::fs::remove_file(self.data_dir.join(BALLAST)).is_ok() {
            tracing::warn!(path = ?self.data_dir, "disk full: released the ballast file so that Raft log writes can continue");
        }
    }

    /// This node's latest sample.
    pub(crate) fn report(&self) -> SpaceReport {
        SpaceReport {
            path: self.data_dir.clone(),
            free_bytes: self.free_bytes.load(Ordering::Relaxed),
            mark_bytes: self.mark_bytes,
        }
    }

    /// Records a member's report.
    pub(crate) fn note(&self, node: u64, report: SpaceReport) {
        let mut reports = self.reports.lock().unwrap_or_else(PoisonError::into_inner);
        // Only members are pinged, which bounds the map.
        reports.retain(|_, (_, at)| at.elapsed() < REPORT_TTL);
        reports.insert(node, (report, Instant::now()));
    }

    /// Checks that a cluster of `members` nodes has room for a write of this class. `me` is this node.
    pub(crate) fn check_write(&self, class: WriteClass, me: u64, members: usize) -> Result<(), ProposeError> {
        match class {
            WriteClass::Users => self.low_space_members(me, 1).0.into_iter().next().map_or(Ok(()), Err),
            WriteClass::Nodes => {
                check(me, &self.report(), NODE_REPORT_DIVISOR)?;
                self.majority(me, members)
            }
            WriteClass::Members => Ok(()),
        }
    }

    /// Whether the leader `me` should step down: it is out of space, and a majority is not.
    pub(crate) fn should_resign(&self, me: u64, members: usize) -> bool {
        !self.report().can_lead() && self.majority(me, members).is_ok()
    }

    /// Fails unless a majority has room for node reports.
    fn majority(&self, me: u64, members: usize) -> Result<(), ProposeError> {
        let (short, known) = self.low_space_members(me, NODE_REPORT_DIVISOR);
        let spared = members.saturating_sub(1) / 2;
        // A member without a report may be down, and then quorum needs those that are low on space.
        let missing = short.len() + members.saturating_sub(known);
        match short.into_iter().next() {
            Some(first) if missing > spared => Err(first),
            Some(_) | None => Ok(()),
        }
    }

    /// Returns an error for each member below its threshold divided by `part`, and the number of members checked.
    fn low_space_members(&self, me: u64, part: u64) -> (Vec<ProposeError>, usize) {
        let reports = self.reports.lock().unwrap_or_else(PoisonError::into_inner);
        let fresh = reports.iter().filter(|(_, (_, at))| at.elapsed() < REPORT_TTL);
        let fresh = fresh.map(|(node, (report, _))| check(*node, report, part));
        let all: Vec<_> = std::iter::once(check(me, &self.report(), part)).chain(fresh).collect();
        let known = all.len();
        (all.into_iter().filter_map(Result::err).collect(), known)
    }

    /// Refuses while this node (`me`) has too little space.
    pub(crate) fn check_local(&self, me: u64) -> Result<(), ProposeError> {
        check(me, &self.report(), 1)
    }

    /// Refuses appends before they fill the disk: a lagging log catches up by itself, but a failed store must be
    /// reopened.
    pub(crate) fn check_append(&self, me: u64) -> Result<(), ProposeError> {
        check(me, &self.report(), LOG_DIVISOR)
    }

    fn create_ballast(&self) -> io::Result<()> {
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
    pub(crate) fn is_ample(&self) -> bool {
        self.free_bytes.saturating_sub(self.mark_bytes) >= AMPLE_BYTES
    }

    /// Whether there is room for node reports, which a leader needs.
    pub(crate) fn can_lead(&self) -> bool {
        self.has_room(NODE_REPORT_DIVISOR)
    }

    /// Whether the threshold divided by `part` is free.
    fn has_room(&self, part: u64) -> bool {
        self.free_bytes >= self.mark_bytes / part
    }
}

impl WriteClass {
    /// Classifies a command.
    pub(crate) fn of(command: &Command) -> WriteClass {
        match command {
            Command::Together(commands) if matches!(commands.first(), Some(Command::Finalize { .. })) => {
                WriteClass::Members
            }
            Command::InitCluster { .. }
            | Command::Create { .. }
            | Command::Replace { .. }
            | Command::Delete { .. }
            | Command::Authored { .. }
            | Command::Provisional { .. }
            | Command::Checked { .. }
            | Command::Expect(_)
            | Command::ResealRevision { .. }
            | Command::ResealLastGood { .. }
            | Command::JoinNode { .. }
            | Command::CreateJoinToken { .. }
            | Command::RevokeJoinToken { .. }
            | Command::Admit { .. }
            | Command::Mirror(_)
            | Command::Together(_) => WriteClass::Users,
            Command::ReportBinds { .. }
            | Command::ReportNonlocal { .. }
            | Command::Confirm { .. }
            | Command::RollBack { .. }
            | Command::ReleaseLeases { .. }
            | Command::ReleaseOrphanedLeases { .. }
            | Command::Switchover { .. }
            | Command::ExpireSwitchover { .. }
            | Command::ReportAddresses { .. }
            | Command::ReportMoves { .. }
            | Command::PlaceAddresses { .. }
            | Command::ReportFindings { .. }
            | Command::Prepared { .. }
            | Command::PassOver { .. }
            | Command::Lead { .. }
            | Command::Pins(_)
            | Command::Expire { .. }
            | Command::SetTimeBack { .. }
            | Command::ReportDrain { .. }
            | Command::ReportAcme(_)
            | Command::ReportRebalance { .. }
            | Command::SetResolved { .. }
            | Command::ReportNames { .. }
            | Command::ReportHealth { .. } => WriteClass::Nodes,
            Command::SetNodeKeys { .. }
            | Command::SetSealingKey { .. }
            | Command::SetClusterKeys(_)
            | Command::NodeUp { .. }
            | Command::NodeDown { .. }
            | Command::Finalize { .. }
            | Command::StoreServices(_)
            | Command::RemoveNode { .. } => WriteClass::Members,
        }
    }
}

/// Fails if a node is below its threshold divided by `part`.
fn check(node: u64, report: &SpaceReport, part: u64) -> Result<(), ProposeError> {
    if report.has_room(part) {
        return Ok(());
    }
    Err(ProposeError::DiskFull {
        node,
        name: None,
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
    fn low_space_member_blocks_user_writes() {
        let dir = tempfile::tempdir().expect("a directory");
        let space = DiskSpace::new(dir.path(), 1, 4096);
        assert_eq!(
            std::fs::metadata(dir.path().join(BALLAST))
                .expect("the ballast exists")
                .len(),
            4096
        );
        assert_eq!(space.check_write(WriteClass::Users, 1, 3), Ok(()));

        space.note(2, report(99));
        let refused = ProposeError::DiskFull {
            node: 2,
            name: None,
            path: "/elsewhere".into(),
            free_bytes: 99,
            mark_bytes: 100,
        };
        assert_eq!(space.check_write(WriteClass::Users, 1, 3), Err(refused));
        assert_eq!(space.check_write(WriteClass::Nodes, 1, 3), Ok(()));
        space.note(2, report(100));
        assert_eq!(space.check_write(WriteClass::Users, 1, 3), Ok(()));

        let full = DiskSpace::new(dir.path(), u64::MAX / 2, 4096);
        for class in [WriteClass::Users, WriteClass::Nodes] {
            let refused = full.check_write(class, 7, 3);
            assert!(
                matches!(refused, Err(ProposeError::DiskFull { node: 7, .. })),
                "{class:?}"
            );
        }
        assert_eq!(full.check_write(WriteClass::Members, 7, 3), Ok(()));
        assert!(
            dir.path().join(BALLAST).exists(),
            "the ballast stays while free space is falling"
        );
        // Retry, because other processes write to the same file system.
        let given_up = (0..1000).any(|_| {
            full.sample();
            !dir.path().join(BALLAST).exists()
        });
        assert!(given_up);
    }

    #[test]
    fn full_leader_resigns_if_majority_has_space() {
        let dir = tempfile::tempdir().expect("a directory");
        let space = DiskSpace::new(dir.path(), u64::MAX / 2, 4096);
        assert!(!space.should_resign(1, 3), "no peer has reported");
        space.note(2, report(33));
        space.note(3, report(32));
        assert!(!space.should_resign(1, 3), "no majority has space");
        space.note(3, report(33));
        assert!(space.should_resign(1, 3));
        space.check_append(1).expect_err("there is no room");
    }

    #[test]
    fn node_reports_need_majority_with_space() {
        let dir = tempfile::tempdir().expect("a directory");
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
            let space = DiskSpace::new(dir.path(), 1, 0);
            for other in 0..members - 1 - silent {
                space.note(2 + other, report(if other < full { 32 } else { 33 }));
            }
            let members = usize::try_from(members).expect("fits");
            let guarded = space.check_write(WriteClass::Nodes, 1, members);
            assert_eq!(guarded.is_ok(), may_go_on, "{full} of {members} are full: {guarded:?}");
        }
        assert!(report(33).can_lead() && !report(32).can_lead());
    }
}
