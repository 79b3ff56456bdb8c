//! Feeds the outcomes of UDP flows, from the proxy and from kernel forwarding, to their endpoint's passive check.

use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use guideway_plan::health::{EjectionCause, Passive};

use super::{Ejections, PassiveCheck, Record};
use crate::core::ejection::Event;
use crate::core::time::Micros;

/// For this long after a reply the endpoint is known to work, so that the flows of a busy one take no lock.
const RECENTLY: Duration = Duration::from_millis(100);
/// The bound of [`PassiveCheck::trust`], in either direction.
const MAX_TRUST: i32 = 16;

/// The outcome of a UDP flow, for its endpoint's passive health check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlowOutcome {
    /// This client has opened a flow, and may expect a reply.
    Opened(SocketAddr),
    /// A datagram of this client was refused.
    Refused(SocketAddr),
    /// The endpoint has sent a datagram.
    Replied,
    /// A flow has had its first reply, or is one-way and has ended without an error.
    Succeeded,
}

impl Ejections {
    /// Records an outcome. Ejects the endpoint if the evidence is conclusive and enough others remain.
    #[inline]
    pub(crate) fn record_flow(&self, check: &PassiveCheck, outcome: FlowOutcome, now: Micros) {
        let replied = check.replied.load(Relaxed);
        let has_replied = replied > 0 && now.since(Micros(replied)) < RECENTLY;
        if !has_replied || matches!(outcome, FlowOutcome::Succeeded | FlowOutcome::Refused(_)) {
            self.update_evidence(check, outcome, now);
        }
    }

    fn update_evidence(&self, check: &PassiveCheck, outcome: FlowOutcome, now: Micros) {
        let mut record = check.record();
        let needed = record.passive.consecutive;
        record.used = Some(now);
        match outcome {
            FlowOutcome::Replied => {
                check.replied.store(now.0.max(1), Relaxed);
                let missed = i32::try_from(record.evidence.clear(now)).unwrap_or(MAX_TRUST);
                let trust = check.trust.load(Relaxed) + 1 - missed;
                return check.trust.store(trust.clamp(-MAX_TRUST, MAX_TRUST), Relaxed);
            }
            FlowOutcome::Succeeded => return self.count_attempt(check, &mut record, Event::Accepted, now),
            // An ejection's outcomes say nothing about the time after it.
            _ if self.of(&check.pool, now).has(check.endpoint) => return,
            FlowOutcome::Opened(client) => {
                record.evidence.add(client, false, needed, now);
            }
            FlowOutcome::Refused(client) => {
                // One client adds one failure to the percentage, however many flows it has.
                if record.evidence.add(client, true, needed, now) {
                    self.count_attempt(check, &mut record, Event::NotAccepted, now);
                }
            }
        }
        self.judge_flows(check, &mut record, now);
    }

    /// Counts toward `failurePercentageThreshold`.
    fn count_attempt(&self, check: &PassiveCheck, record: &mut Record, event: Event, now: Micros) {
        let passive = Passive {
            consecutive: u32::MAX,
            ..*record.passive
        };
        if let Some(cause) = record.machine.on(event, &passive, now) {
            self.eject(check, record, cause, now);
        }
    }

    pub(super) fn judge_flows(&self, check: &PassiveCheck, record: &mut Record, now: Micros) {
        let expects_replies = check.trust.load(Relaxed) > 0;
        if (record.evidence).is_conclusive(record.passive.consecutive, expects_replies, now) {
            self.eject(check, record, EjectionCause::NotAccepting, now);
        } else if let Some(client) = (record.evidence).lone_client(record.passive.consecutive, expects_replies, now) {
            self.eject_for_client(check, record, client, now);
        }
    }
}
