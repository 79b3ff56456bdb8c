//! Snapshot records for health statuses and votes. Health-check targets are derived from the objects, and omitted.

use guideway_plan::node::NodeId;
use guideway_resources::meta::UnixMillis;
use guideway_resources::probe::CheckTarget;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::{Record, Shift};
use crate::state::{FirstCheck, State, Verdict, Vote};

/// The record count and the global health state.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct HealthHeader {
    verdicts: usize,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    recount: Option<UnixMillis>,
}

/// The status and votes of one health-check target.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct VerdictRecord {
    watched: CheckTarget,
    down: bool,
    since: UnixMillis,
    reason: String,
    relapses: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    rises: Option<UnixMillis>,
    votes: Vec<(NodeId, Vote)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    weight_percent: Option<u16>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    first_check: Option<FirstCheck>,
}

impl HealthHeader {
    pub(super) fn shift(&mut self, shift: Shift) {
        shift.apply(&mut self.recount);
    }
}

impl VerdictRecord {
    pub(super) fn shift(&mut self, shift: Shift) {
        let votes = self.votes.iter_mut().map(|(_, vote)| &mut vote.since);
        shift.apply(votes.chain([&mut self.since]).chain(&mut self.rises));
    }
}

/// The part of the snapshot's header that is about health.
pub(super) fn header(state: &State) -> HealthHeader {
    HealthHeader {
        verdicts: state.health.verdicts().len(),
        recount: state.health.recount(),
    }
}

/// Lazily encodes the records of `state`.
pub(super) fn records(state: &State) -> impl Iterator<Item = Record> + Send + use<> {
    let verdicts = state.health.verdicts().clone().into_iter();
    verdicts.map(|(watched, verdict)| {
        Record::Verdict(VerdictRecord {
            watched,
            down: verdict.down,
            since: verdict.since,
            reason: verdict.reason,
            relapses: verdict.relapses,
            rises: verdict.rises,
            weight_percent: verdict.weight_percent,
            first_check: verdict.first_check,
            votes: verdict.votes.into_iter().collect(),
        })
    })
}

/// Collects this section's records while a snapshot is read.
#[derive(Default)]
pub(super) struct HealthReader {
    verdicts: OrdMap<CheckTarget, Verdict>,
}

impl HealthReader {
    pub(super) fn verdict(&mut self, record: VerdictRecord) {
        let verdict = Verdict {
            down: record.down,
            since: record.since,
            reason: record.reason,
            relapses: record.relapses,
            rises: record.rises,
            weight_percent: record.weight_percent,
            first_check: record.first_check,
            votes: record.votes.into_iter().collect(),
        };
        self.verdicts.insert(record.watched, verdict);
    }

    /// Restores the health state. Must run before pools are restored, because they exclude DOWN endpoints.
    pub(super) fn finish(self, state: &mut State, header: HealthHeader) -> Result<(), String> {
        let (announced, found) = (header.verdicts, self.verdicts.len());
        if announced != found {
            return Err(format!("the header announces {announced} verdicts, {found} were found"));
        }
        state.health.restore(self.verdicts, header.recount);
        Ok(())
    }
}
