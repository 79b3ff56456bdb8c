//! Hands the sessions of NAT routes over to kernel forwarding, so that they survive the node (`docs/concepts/handover.md`).
//!
//! 1. The proxy prefers an endpoint of the listener's family, and connects from the NAT source address with the client's MSS. If the
//!    client has no timestamps or SACK, a tc filter removes them from that SYN.
//! 2. It waits for empty queues, by the [schedule](crate::core::handover_schedule).
//! 3. It reads the sequence numbers with `TCP_REPAIR` and closes both sockets silently. The flow then translates sequence numbers, SACK
//!    blocks, timestamps and window scales. ECN ends, so a packet with a congestion mark is dropped.
//!
//! The endpoint trusts the start of the connection, so three rules of the BPF program keep a second connection out of the flow:
//!
//! - A SYN gets a challenge ACK, and counts as `syn_on_open_connection`.
//! - A SYN-ACK, or an IPv4 fragment that would overwrite the TCP flags, is dropped.
//! - For 150 s, a segment that would be a valid ACK for the endpoint's SYN cookie has one number shifted by 16, which an open connection
//!   tolerates. The replies to it echo no timestamp (`dataplane/forwarding/bpf/cookie_replay.h`).

mod finish;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::time::Duration;

use guideway_accounting::handover::{KernelForwarding, Source};
use guideway_plan::session::{Handover, HandoverFailure};

use crate::core::handover_schedule::{self, Allowed, Sample, Schedule, Step};
use crate::core::session::Side;
use crate::core::slab::Key;
use crate::core::time::Micros;
use crate::io::sockets::{self, repair, tcp_info};
use crate::listener::settings::SessionSettings;
use crate::state::Shared;
use crate::tcp::record::Record;
use crate::tcp::sessions::Sessions;

/// First looks are rounded up to this, so that connections which have ended by then cause few wake-ups.
const GRANULARITY_US: u64 = 20_000;
/// Sessions that are looked at in one round; the others wait for the next.
const LOOKS_PER_ROUND: usize = 64;
/// Source ports that a connection tries to bind.
const BIND_TRIES: usize = 4;
/// Window probes after which a socket's packets are taken not to pass the program, and the time between them.
const MAX_PROBES: u8 = 10;
const PROBE_INTERVAL: Duration = Duration::from_millis(100);
/// The longest time between two looks at a connection that has not been used yet.
const UNUSED_INTERVAL: Duration = Duration::from_secs(1);

/// A session's part in a handover.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct HandoverState {
    pub(super) status: Option<Handover>,
    /// A set of [`Mark`]s, in one byte to keep the record small.
    marks: u8,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Mark {
    /// Keeps the session out of the ring, where its state is not all in its record.
    Due = 1,
    /// Its first attempt waits until mode Auto has decided.
    AwaitsDecision = 2,
    /// Kernel forwarding knows of it as a lasting connection.
    Listed = 4,
}

impl HandoverState {
    pub(super) fn has(self, mark: Mark) -> bool {
        self.marks & mark as u8 != 0
    }

    /// Sets or clears a mark, and returns whether it was set before.
    pub(super) fn set(&mut self, mark: Mark, is_set: bool) -> bool {
        let was_set = self.has(mark);
        self.marks = self.marks & !(mark as u8) | (u8::from(is_set) * mark as u8);
        was_set
    }
}

/// The sessions that wait for their handover, by the time of the next look. The entry of a closed session stays until then.
#[derive(Debug, Default)]
pub(super) struct Handovers(BTreeMap<(Micros, u32, u32), Progress>);

#[derive(Clone, Copy, Debug)]
struct Progress {
    schedule: Schedule,
    /// Whether the two connections are known to fit together.
    is_checked: bool,
    probes: u8,
}

/// The result of one look.
enum HandoverStep {
    Again(Micros),
    /// The session was handed over, has ended, or stays in the proxy for good.
    Over,
}

impl Handovers {
    pub(super) fn next_deadline(&self) -> Option<Micros> {
        self.0.first_key_value().map(|((due, ..), _)| *due)
    }

    /// Schedules a session whose endpoint has accepted, if it is to be handed over.
    pub(super) fn schedule(&mut self, record: &Record, key: Key, now: Micros) {
        if record.handover.status == Some(Handover::Pending) {
            let due = Micros(now.after(handover_schedule::DELAY).0.next_multiple_of(GRANULARITY_US));
            let progress = Progress {
                schedule: Schedule::new(due),
                is_checked: false,
                probes: 0,
            };
            self.0.insert((due, key.index, key.generation), progress);
        }
    }
}

impl Record {
    /// Whether the route may be about to be handed over. A connection from the node's own address never is.
    pub(super) fn is_undecided(&self, settings: &SessionSettings, shared: &Shared, now: Micros) -> bool {
        let is_first = settings.may_hand_over && self.stats.tries == 0;
        let pool = self
            .dial
            .as_ref()
            .filter(|_| is_first)
            .and_then(|dial| dial.listener_state.pool());
        let listener = self.stats.listener.names.listener_socket();
        pool.is_some_and(|pool| {
            let age = now.since(self.stats.opened);
            (shared.kernel_forwarding()).is_some_and(|kernel| kernel.is_undecided(listener, pool.number, age))
        })
    }

    /// Whether no byte has passed the connection to the endpoint. Its handshake may then be incomplete there, as with `TCP_DEFER_ACCEPT`,
    /// and only the proxy's own numbers and timestamps can complete it.
    fn is_unused(&self) -> bool {
        self.stats.bytes == [0; 2] && self.session_settings.proxy.is_none()
    }

    /// Binds the socket of an attempt to a NAT source address if the route is handed over. Returns whether it did.
    pub(super) fn bind_for_handover(&mut self, socket: &OwnedFd, endpoint: SocketAddr, shared: &Shared) -> bool {
        let pool = self.dial.as_ref().and_then(|dial| dial.listener_state.pool());
        let is_wanted =
            self.session_settings.may_hand_over && !matches!(self.handover.status, Some(Handover::Failed(_)));
        let (Some(pool), Some(kernel)) = (pool, is_wanted.then(|| shared.kernel_forwarding()).flatten()) else {
            return false;
        };
        let (listener, client) = (self.stats.listener.names.listener_socket(), self.stats.client.ip());
        for _ in 0..BIND_TRIES {
            match kernel.source(listener, pool.number, client, endpoint) {
                Source::NotWanted => {
                    self.handover.status = None;
                    return false;
                }
                Source::Unavailable => break,
                Source::Address(source) if repair::bind(socket, source).is_ok() => {
                    repair::prepare(&self.client.socket, socket);
                    self.handover.status = Some(Handover::Pending);
                    return true;
                }
                Source::Address(_) => {}
            }
        }
        self.fail_handover(HandoverFailure::NoSourceAddress, shared);
        false
    }

    /// The same for a socket that has the client's address, which any node can continue with.
    pub(super) fn prepare_transparent_handover(&mut self, socket: &OwnedFd, shared: &Shared) {
        let pool = self.dial.as_ref().and_then(|dial| dial.listener_state.pool());
        let listener = self.stats.listener.names.listener_socket();
        let is_taken = (pool.zip(shared.kernel_forwarding()))
            .is_some_and(|(pool, kernel)| kernel.takes_route(listener, pool.number));
        if is_taken && !matches!(self.handover.status, Some(Handover::Failed(_))) {
            repair::prepare(&self.client.socket, socket);
            self.handover.status = Some(Handover::Pending);
        }
    }

    /// Finds out whether the previous process had meant to hand the session over.
    pub(super) fn import_handover(&mut self, shared: &Shared) {
        let source = self.endpoint.as_ref().filter(|_| self.session_settings.may_hand_over);
        let source = source.map(|port| sockets::local_address(&port.socket).ip());
        if source
            .zip(shared.kernel_forwarding())
            .is_some_and(|(source, kernel)| source == self.stats.client.ip() || kernel.is_floating(source))
        {
            self.handover.status = Some(Handover::Pending);
        }
    }

    /// Notes why the session is still proxied, and counts each reason once.
    pub(super) fn fail_handover(&mut self, failure: HandoverFailure, shared: &Shared) {
        if self.handover.status.replace(Handover::Failed(failure)) != Some(Handover::Failed(failure)) {
            shared.metrics.handover_failed(failure);
            (shared.handover_results).note(&self.stats.listener.names, Some(failure), shared.clock.now());
        }
    }

    /// The sockets toward the client and the endpoint.
    fn socket_pair(&self) -> Option<[&OwnedFd; 2]> {
        Some([&self.client.socket, &self.endpoint.as_ref()?.socket])
    }

    /// The bytes that the node has received from each side, and not yet seen acknowledged by the other.
    fn queued(&self) -> [u64; 2] {
        Side::BOTH.map(|from| {
            let in_sockets = self.socket_pair().map_or(0, |sockets| {
                repair::unread(sockets[from.index()]) + tcp_info::unacknowledged(sockets[from.other().index()])
            });
            in_sockets + self.pending[from.index()].waiting()
        })
    }

    fn allowed(&self, now: Micros) -> Allowed {
        if !self.session_settings.is_auto {
            return Allowed::AnyPause;
        }
        let rtt = self.socket_pair().into_iter().flatten().map(tcp_info::min_rtt).max();
        Allowed::in_auto(
            rtt.unwrap_or_default(),
            now.since(self.stats.opened),
            self.stats.bytes.iter().sum(),
        )
    }

    fn lift_send_limits(&self) {
        self.socket_pair()
            .into_iter()
            .flatten()
            .for_each(repair::lift_send_limit);
    }

    fn resume(&mut self) {
        self.socket_pair().into_iter().flatten().for_each(repair::resume);
        self.handover.set(Mark::Due, false);
    }
}

impl Sessions {
    /// Looks at the sessions that are due.
    pub(super) fn advance_handovers(&mut self) {
        for _ in 0..LOOKS_PER_ROUND {
            let now = self.clock.now();
            let Some(entry) = self.handovers.0.first_entry().filter(|entry| entry.key().0 <= now) else {
                return;
            };
            let ((_, index, generation), mut progress) = entry.remove_entry();
            if let HandoverStep::Again(due) = self.inspect(Key { index, generation }, &mut progress) {
                self.handovers.0.insert((due, index, generation), progress);
            }
        }
    }

    /// Ends every pause, before the sockets go to another process.
    pub(crate) fn resume_paused(&mut self) {
        for (&(_, index, generation), progress) in &mut self.handovers.0 {
            if let Some(record) = self.records.get_mut(Key { index, generation })
                && progress.schedule.is_paused()
            {
                record.resume();
                progress.schedule.back_off(self.clock.now());
            }
        }
    }

    #[inline(never)]
    fn inspect(&mut self, key: Key, progress: &mut Progress) -> HandoverStep {
        let now = self.clock.now();
        let Some(record) = self.records.get_mut(key) else {
            return HandoverStep::Over;
        };
        let Some(kernel) = self.shared.kernel_forwarding() else {
            return self.give_up(key, HandoverFailure::SystemError);
        };
        if record.is_unused() {
            let due = now.after((now.since(record.stats.opened) / 8).clamp(PROBE_INTERVAL, UNUSED_INTERVAL));
            progress.schedule = Schedule::new(due);
            return HandoverStep::Again(due);
        }
        if !progress.is_checked {
            match check(record, &*kernel) {
                Ok(true) => progress.is_checked = true,
                Ok(false) => return self.probe(key, progress),
                Err(failure) => return self.give_up(key, failure),
            }
        }
        let allowed = record.allowed(now);
        if allowed == Allowed::Nothing && record.handover.status != Some(Handover::Failed(HandoverFailure::TooFar)) {
            record.lift_send_limits();
            record.fail_handover(HandoverFailure::TooFar, &self.shared);
        }
        if record.uring.is_some() && allowed != Allowed::Nothing {
            record.handover.set(Mark::Due, true);
            self.streams.demote(&mut self.records, key, None);
            return HandoverStep::Again(now.after(Duration::from_millis(1)));
        }
        let (queued, relayed) = (record.queued(), record.stats.bytes);
        match progress.schedule.step(
            now,
            Sample {
                queued,
                relayed,
                allowed,
            },
        ) {
            Step::Wait => {}
            Step::Pause(side) => {
                record.handover.set(Mark::Due, true);
                if record
                    .port(side)
                    .is_none_or(|port| repair::pause(&port.socket).is_err())
                {
                    return self.give_up(key, HandoverFailure::SystemError);
                }
            }
            Step::Finish => return self.finish(key, progress, &kernel),
            Step::Resume => {
                record.resume();
                record.fail_handover(HandoverFailure::NotDrained, &self.shared);
            }
        }
        HandoverStep::Again(progress.schedule.next_inspection(now))
    }

    /// Asks both sides for a segment, from which the program learns their timestamps.
    fn probe(&mut self, key: Key, progress: &mut Progress) -> HandoverStep {
        progress.probes += 1;
        if progress.probes > MAX_PROBES {
            return self.give_up(key, HandoverFailure::PathNotSupported);
        }
        let sockets = self.records.get(key).and_then(Record::socket_pair);
        sockets.into_iter().flatten().for_each(repair::probe);
        HandoverStep::Again(self.clock.now().after(PROBE_INTERVAL))
    }

    fn give_up(&mut self, key: Key, failure: HandoverFailure) -> HandoverStep {
        if let Some(record) = self.records.get_mut(key) {
            record.resume();
            record.lift_send_limits();
            record.fail_handover(failure, &self.shared);
        }
        HandoverStep::Over
    }
}

/// Checks that client and endpoint can talk to each other directly. Returns whether the program has seen both.
fn check(record: &Record, kernel: &dyn KernelForwarding) -> Result<bool, HandoverFailure> {
    let sockets = record.socket_pair().ok_or(HandoverFailure::SystemError)?;
    let [Some(client), Some(endpoint)] = sockets.map(repair::negotiated) else {
        return Err(HandoverFailure::SystemError);
    };
    let is_seen = |socket: &OwnedFd| {
        sockets::peer_address(socket).is_ok_and(|peer| kernel.has_seen(peer, sockets::local_address(socket)))
    };
    if !sockets.into_iter().all(is_seen) {
        Ok(false)
    } else if client.options != endpoint.options {
        Err(HandoverFailure::OptionsDiffer)
    } else if endpoint.mss < client.mss {
        Err(HandoverFailure::MssDiffers)
    } else {
        Ok(true)
    }
}
