//! Selects the sessions that a Drain closes from a listing. Pure.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use guideway_dataplane::IdleSession;
use guideway_duties::rebalance::CloseOrder;
use guideway_plan::session::{LocalSessionId, SessionRow};

use super::work::Work;
use crate::system::old_processes::Process;

/// What a scan keeps of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Candidate {
    pub(super) process: Process,
    pub(super) id: LocalSessionId,
    pub(super) order: CloseOrder,
    pub(super) bytes: [u64; 2],
}

impl Candidate {
    pub(super) fn of(process: Process, row: &SessionRow) -> Candidate {
        Candidate {
            process,
            id: row.id,
            order: CloseOrder::of(row),
            bytes: row.bytes,
        }
    }

    /// The request to close it with a FIN, if it was idle for long enough.
    pub(super) fn as_idle(&self, min_idle: Option<Duration>) -> Option<IdleSession> {
        let min_idle = min_idle.filter(|min_idle| self.order.is_answered && self.order.idle >= *min_idle)?;
        let (id, bytes) = (self.id, self.bytes);
        Some(IdleSession { id, bytes, min_idle })
    }
}

/// Since when each answered session of the last scan has had its byte counts. In the kernel a keepalive restarts the idle time too.
#[derive(Debug, Default)]
pub(super) struct Candidates(BTreeMap<(Process, LocalSessionId), ([u64; 2], Instant)>);

impl Candidates {
    /// Those of a scan's sessions that `work` closes now.
    pub(super) fn select(&mut self, mut found: Vec<Candidate>, work: &Work, now: Instant) -> Vec<Candidate> {
        let before = std::mem::take(&mut self.0);
        for candidate in found.iter_mut().filter(|candidate| candidate.order.is_answered) {
            let key = (candidate.process, candidate.id);
            let known = before.get(&key).filter(|(bytes, _)| *bytes == candidate.bytes);
            let idle = (known.map_or(Duration::ZERO, |(_, since)| now - *since)).max(candidate.order.idle);
            candidate.order.idle = idle;
            (self.0).insert(key, (candidate.bytes, now.checked_sub(idle).unwrap_or(now)));
        }
        found.retain(|candidate| work.closes_all || candidate.as_idle(work.min_idle).is_some());
        found
    }
}

#[cfg(test)]
pub(super) mod tests {
    use guideway_plan::node::Protocol;

    use super::super::closing::Pace;
    use super::super::work::Selector;
    use super::*;

    pub(in super::super) fn candidate(index: u32, is_answered: bool, idle: Duration) -> Candidate {
        Candidate {
            process: None,
            id: LocalSessionId {
                protocol: Protocol::Tcp,
                worker: 0,
                index,
                generation: 1,
            },
            order: CloseOrder { is_answered, idle },
            bytes: [5, 5],
        }
    }

    #[test]
    fn keepalives_do_not_keep_a_session_open_and_requests_do() {
        let work = Work {
            uid: Default::default(),
            name: String::new(),
            selector: Selector::Connections,
            pace: Pace::shared(1, 0, 1),
            min_idle: Some(Duration::from_secs(30)),
            closes_all: false,
        };
        let (mut candidates, start) = (Candidates::default(), Instant::now());
        let mut closed = Vec::new();
        for second in [0, 20, 40] {
            let [kept_alive, mut used] = [1, 2].map(|index| candidate(index, true, Duration::from_secs(1)));
            used.bytes[0] += second;
            let found = vec![kept_alive, used, candidate(3, false, Duration::from_secs(99))];
            let selected = candidates.select(found, &work, start + Duration::from_secs(second));
            closed.extend(selected.iter().map(|candidate| (second, candidate.id.index)));
        }
        assert_eq!(closed, [(40, 1)]);
    }
}
