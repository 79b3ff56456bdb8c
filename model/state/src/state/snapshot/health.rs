//! Verdicts and votes in snapshots. What follows from the objects is not in them: which endpoints are checked, and for whom.

use guideway_plan::node::NodeId;
use guideway_resources::meta::UnixMillis;
use guideway_resources::probe::Watched;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::Record;
use crate::state::{State, Verdict, Vote};

/// How many there are, and what there is once.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct HealthHeader {
    verdicts: usize,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    recount: Option<UnixMillis>,
}

/// What is agreed on about one endpoint under one check.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct VerdictRecord {
    watched: Watched,
    down: bool,
    since: UnixMillis,
    reason: String,
    relapses: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    rises: Option<UnixMillis>,
    votes: Vec<(NodeId, Vote)>,
}

/// The part of the snapshot's header that is about health.
pub(super) fn header(state: &State) -> HealthHeader {
    HealthHeader {
        verdicts: state.health.verdicts.len(),
        recount: state.health.recount,
    }
}

/// The records of `state`, made as they are taken.
pub(super) fn records(state: &State) -> impl Iterator<Item = Record> + Send + use<> {
    let verdicts = state.health.verdicts.clone().into_iter();
    verdicts.map(|(watched, verdict)| {
        Record::Verdict(VerdictRecord {
            watched,
            down: verdict.down,
            since: verdict.since,
            reason: verdict.reason,
            relapses: verdict.relapses,
            rises: verdict.rises,
            votes: verdict.votes.into_iter().collect(),
        })
    })
}

/// Puts the records together again.
#[derive(Default)]
pub(super) struct HealthReader {
    verdicts: OrdMap<Watched, Verdict>,
}

impl HealthReader {
    pub(super) fn verdict(&mut self, record: VerdictRecord) {
        let verdict = Verdict {
            down: record.down,
            since: record.since,
            reason: record.reason,
            relapses: record.relapses,
            rises: record.rises,
            votes: record.votes.into_iter().collect(),
        };
        self.verdicts.insert(record.watched, verdict);
    }

    /// Completes a state whose pools are not there yet: they leave out what is down.
    pub(super) fn finish(self, state: &mut State, header: HealthHeader) -> Result<(), String> {
        let (announced, found) = (header.verdicts, self.verdicts.len());
        if announced != found {
            return Err(format!("the header announces {announced} verdicts, {found} were found"));
        }
        state.health.restore(self.verdicts, header.recount);
        Ok(())
    }
}
