//! Reconciles the pins that this incarnation holds with those that its sessions need. Pure: it takes the time and
//! returns commands.
//!
//! It is level-triggered: only the desired and held pins matter. So restarts, snapshots, lost responses and being
//! skipped need no special cases.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use guideway_plan::pin::{Holder, PinBatch, PinKey, Pins, Replacement};
use guideway_resources::Kind;
use guideway_state::state::Applied;
use guideway_state::{Command, State};

use super::difference::{Difference, free_slots};
use super::preparation::{Ended, Preparation};

/// How long changes are gathered into one batch.
const BATCH_DELAY: Duration = Duration::from_millis(20);

/// A preparing node reports progress at least this often, so that the leader does not skip it.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// Initial and maximum exponential backoff after a rejection or an unknown outcome.
const BACKOFF: [Duration; 2] = [Duration::from_millis(50), Duration::from_secs(1)];

/// Pause before changes that took no effect are tried again.
const DEFERRED_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The pin reconciler of one node incarnation.
#[derive(Debug)]
pub struct Reconciler {
    holder: Holder,
    difference: Difference,
    preparation: Option<Preparation>,
    in_flight: Option<InFlight>,
    /// The last generation whose session scan is complete and whose desired pins were received.
    scanned: Option<u64>,
    /// The active generation, if this node was skipped and has not yet reported catching up.
    behind: Option<u64>,
    /// The last sequence number used.
    sequence: u64,
    /// Index of the last state seen.
    index: u64,
    /// Whether this incarnation is registered. The state rejects commands from any other.
    known: bool,
    /// Remaining capacity of the pin table.
    free_slots: usize,
    /// When the oldest pending change was queued.
    pending_since: Option<Instant>,
    /// When the last batch was proposed.
    last_batch_at: Option<Instant>,
    /// Nothing is proposed before this.
    backoff_until: Option<Instant>,
    backoff: Duration,
    deferred_until: Option<Instant>,
    /// When each missing pin was first desired. Bounded by the number of desired pins.
    desired_since: BTreeMap<PinKey, Instant>,
    /// Pin latencies of the last batch.
    latencies: Vec<Duration>,
}

/// The single proposal that is not yet known to be applied locally.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct InFlight {
    proposal: Proposal,
    /// The log index, once known.
    index: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Proposal {
    Batch { sequence: u64 },
    Prepared { generation: u64 },
}

/// The parts of an applied state that the reconciler reads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct View {
    /// Its log index.
    pub index: u64,
    /// This node's held pins that changed since the last view.
    pub holds: Vec<(PinKey, Option<SocketAddr>)>,
    /// Total number of pin references across all nodes.
    pub all_holds: usize,
    /// Whether this incarnation is registered and live.
    pub known: bool,
    /// The sequence of its last batch.
    pub sequence: u64,
    /// The generation that is prepared.
    pub prepared: Option<u64>,
    /// Whether the prepared generation waits for this node.
    pub awaited: bool,
    /// The active generation, if this node was skipped and has not yet reported catching up.
    pub behind: Option<u64>,
}

/// The outcome of a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The command is committed, but may not be applied locally yet.
    Committed {
        /// Its log index.
        index: u64,
    },
    /// The state refused it.
    Refused,
    /// It is not known to be committed.
    Failed,
}

impl View {
    /// Builds the view for `holder`. `before` holds the pins of the previous state.
    pub fn of(applied: &Applied, before: &Pins, holder: Holder) -> View {
        let state = &applied.state;
        let Holder { node, incarnation } = holder;
        let pins = state.pins();
        let record = state.node(node);
        let keys = pins.differing_of(before, holder);
        let holds = keys.map(|key| (key, pins.held(&key, holder)));
        View {
            index: applied.index,
            holds: holds.collect(),
            all_holds: pins.holds(),
            known: record.is_some_and(|record| record.live && record.incarnation == Some(incarnation)),
            sequence: state.pin_sequence(node),
            prepared: state.prepared_generation(),
            awaited: state.preparing_nodes().contains(&node),
            behind: state.is_behind(node, incarnation).then(|| state.active_generation()),
        }
    }
}

impl Reconciler {
    /// Creates a reconciler with no desired pins.
    pub fn new(holder: Holder) -> Reconciler {
        Reconciler {
            holder,
            difference: Difference::default(),
            preparation: None,
            in_flight: None,
            scanned: None,
            behind: None,
            sequence: 0,
            index: 0,
            known: false,
            free_slots: usize::MAX,
            pending_since: None,
            last_batch_at: None,
            backoff_until: None,
            backoff: BACKOFF[0],
            deferred_until: None,
            desired_since: BTreeMap::new(),
            latencies: Vec::new(),
        }
    }

    /// Handles changes to the desired pins. `None` removes a pin.
    pub fn handle_needs(&mut self, changes: Vec<(PinKey, Option<SocketAddr>)>, now: Instant) {
        for (key, endpoint) in changes {
            self.difference.set_desired(key, endpoint);
            if endpoint.is_none() || self.difference.is_settled(&key) {
                self.desired_since.remove(&key);
            } else {
                self.desired_since.entry(key).or_insert(now);
            }
        }
        self.update_timers(now);
    }

    /// Handles requests to move pinned clients. Call it after [`Reconciler::handle_needs`].
    pub fn handle_replacements(&mut self, replacements: Vec<Replacement>, now: Instant) {
        replacements
            .into_iter()
            .for_each(|replacement| self.difference.set_replacement(replacement));
        self.update_timers(now);
    }

    /// Takes the number of choices for clients that lost against another pin, or whose endpoint was ruled out.
    pub fn take_lost(&mut self) -> u64 {
        std::mem::take(&mut self.difference.lost)
    }

    /// Handles the end of a generation's session scan. Its desired pins must already have been passed in.
    pub fn handle_walked(&mut self, generation: u64) {
        self.scanned = Some(generation);
        if let Some(preparation) = &mut self.preparation {
            preparation.scanned(generation, &self.difference);
        }
    }

    /// Handles a newly applied state. Returns a summary if a generation became active.
    pub fn handle_view(&mut self, view: View, now: Instant) -> Option<Ended> {
        self.index = view.index;
        self.known = view.known;
        self.free_slots = free_slots(view.all_holds);
        self.sequence = self.sequence.max(view.sequence);
        self.behind = view.behind;
        for (key, endpoint) in view.holds {
            self.difference.set_held(key, endpoint, self.free_slots == 0);
        }
        let proposal_applied = self.in_flight.is_some_and(|in_flight| match in_flight.proposal {
            Proposal::Batch { sequence } => view.known && view.sequence >= sequence,
            Proposal::Prepared { generation } => {
                (!view.awaited || view.prepared != Some(generation)) && view.behind != Some(generation)
            }
        });
        if proposal_applied || self.is_applied() {
            self.complete_proposal(now);
        }
        let ended = self.follow_preparation(view.prepared, view.awaited, now);
        self.retry_prepared(now);
        self.update_timers(now);
        ended
    }

    /// Divides the pin table between namespaces. Call it after [`Reconciler::handle_view`], with the state of that view.
    pub fn divide_table(&mut self, state: &State, now: Instant) {
        let kinds = [Kind::TcpRoute, Kind::TlsRoute, Kind::UdpRoute].into_iter();
        let routes = kinds.flat_map(|kind| state.list(kind, None, None));
        let pools =
            routes.filter_map(|route| Some((route.meta().namespace.as_str(), state.pool_number(&route.key())?)));
        self.difference.divide(self.free_slots, pools);
        self.update_timers(now);
    }

    /// Handles the outcome of the last proposal.
    pub fn handle_answer(&mut self, outcome: Answer, now: Instant) {
        let Some(in_flight) = &mut self.in_flight else {
            return;
        };
        match outcome {
            Answer::Committed { index } => {
                in_flight.index = Some(index);
                if self.is_applied() {
                    self.complete_proposal(now);
                    self.retry_prepared(now);
                }
            }
            Answer::Refused | Answer::Failed => {
                if let Proposal::Batch { .. } = in_flight.proposal {
                    self.difference.fail();
                }
                self.in_flight = None;
                self.back_off(now);
                if let Some(preparation) = &mut self.preparation {
                    preparation.set_proposed(false);
                }
            }
        }
        self.update_timers(now);
    }

    /// The next command to propose. No other follows until its outcome is known or a view shows it applied.
    pub fn next_command(&mut self, now: Instant) -> Option<Command> {
        if !self.may_propose() || self.backoff_until.is_some_and(|pause| now < pause) {
            return None;
        }
        self.backoff_until = None;
        self.retry_deferred(now);
        if let Some(preparation) = &mut self.preparation
            && preparation.is_due(&self.difference)
        {
            let generation = preparation.generation();
            preparation.set_proposed(true);
            return Some(self.prepared(generation));
        }
        if let Some(generation) = self.caught_up() {
            return Some(self.prepared(generation));
        }
        if self.batch_due().is_none_or(|due| now < due) {
            return None;
        }
        let Holder { node, incarnation } = self.holder;
        let changes = self.difference.take();
        self.pending_since = None;
        self.update_timers(now);
        self.last_batch_at = Some(now);
        self.sequence += 1;
        self.in_flight = Some(InFlight {
            proposal: Proposal::Batch {
                sequence: self.sequence,
            },
            index: None,
        });
        Some(Command::Pins(PinBatch {
            node,
            incarnation,
            sequence: self.sequence,
            changes,
            replaces: self.difference.replaces(),
        }))
    }

    /// The active generation, if this node was skipped and now holds every pin that it needs.
    fn caught_up(&self) -> Option<u64> {
        let is_settled = self.difference.pending() == 0 && !self.difference.has_deferred();
        self.behind.filter(|active| is_settled && self.scanned >= Some(*active))
    }

    fn prepared(&mut self, generation: u64) -> Command {
        let Holder { node, incarnation } = self.holder;
        self.in_flight = Some(InFlight {
            proposal: Proposal::Prepared { generation },
            index: None,
        });
        Command::Prepared {
            node,
            incarnation,
            generation,
        }
    }

    /// When to call [`Reconciler::next_command`] again if there is no other input.
    pub fn poll_timeout(&self) -> Option<Instant> {
        if !self.may_propose() {
            return None;
        }
        let deferred = self.deferred_until.filter(|_| self.difference.has_deferred());
        let due = [self.batch_due(), deferred].into_iter().flatten().min();
        let due = due.map(|due| self.backoff_until.map_or(due, |pause| pause.max(due)));
        // The backoff may be delaying `Prepared`.
        let prepared = self
            .backoff_until
            .filter(|_| self.preparation.is_some() || self.behind.is_some());
        [due, prepared].into_iter().flatten().min()
    }

    /// The number of desired and of held pins, for gauges.
    pub fn stats(&self) -> (usize, usize) {
        (self.difference.needed(), self.difference.held())
    }

    /// Takes the last batch's pin latencies, measured from the request to the local apply.
    pub fn take_waited(&mut self) -> Vec<Duration> {
        std::mem::take(&mut self.latencies)
    }

    fn may_propose(&self) -> bool {
        self.known && self.in_flight.is_none()
    }

    /// When the next batch is due: immediately if it is full, otherwise after the batching delay. An empty batch serves
    /// as a progress report.
    fn batch_due(&self) -> Option<Instant> {
        let gathered = self.pending_since.map(|since| match self.difference.pending() {
            pending if pending >= PinBatch::CHANGES => since,
            _ => since + BATCH_DELAY,
        });
        let awaited = self.preparation.as_ref().filter(|preparation| preparation.is_awaited());
        let progress = awaited
            .and(self.last_batch_at)
            .map(|last_batch_at| last_batch_at + PROGRESS_INTERVAL);
        [gathered, progress].into_iter().flatten().min()
    }

    fn is_applied(&self) -> bool {
        let index = self.in_flight.and_then(|in_flight| in_flight.index);
        index.is_some_and(|index| index <= self.index)
    }

    /// Completes the in-flight proposal once it is applied locally.
    fn complete_proposal(&mut self, now: Instant) {
        let Some(in_flight) = self.in_flight.take() else {
            return;
        };
        self.backoff = BACKOFF[0];
        if let Proposal::Batch { .. } = in_flight.proposal {
            let settled = self.difference.complete().into_iter();
            let latencies = settled.filter_map(|change| self.desired_since.remove(&change.key));
            self.latencies = latencies.map(|since| now.saturating_duration_since(since)).collect();
        }
        self.update_timers(now);
    }

    /// Retries `Prepared` if it was applied but the state waits again, because this node was since marked down and up.
    fn retry_prepared(&mut self, now: Instant) {
        if self.in_flight.is_some() {
            return;
        }
        if let Some(preparation) = self
            .preparation
            .as_mut()
            .filter(|preparation| preparation.was_ignored())
        {
            preparation.set_proposed(false);
            self.back_off(now);
        }
    }

    fn back_off(&mut self, now: Instant) {
        self.backoff_until = Some(now + self.backoff);
        self.backoff = (self.backoff * 2).min(BACKOFF[1]);
    }

    fn follow_preparation(&mut self, prepared: Option<u64>, awaited: bool, now: Instant) -> Option<Ended> {
        let before = self
            .preparation
            .take_if(|preparation| Some(preparation.generation()) != prepared);
        let ended = before.map(|preparation| preparation.end(&self.difference, now));
        if let Some(generation) = prepared {
            let preparation = self.preparation.get_or_insert_with(|| {
                // The first progress report is due one interval from now.
                self.last_batch_at = Some(now);
                Preparation::new(generation, now)
            });
            preparation.set_awaited(awaited);
        }
        ended
    }

    fn retry_deferred(&mut self, now: Instant) {
        if self.deferred_until.is_none_or(|until| now < until) {
            return;
        }
        self.deferred_until = (self.free_slots == 0).then_some(now + DEFERRED_RETRY_DELAY);
        if self.free_slots > 0 {
            self.difference.retry_deferred(self.free_slots);
            self.update_timers(now);
        }
    }

    fn update_timers(&mut self, now: Instant) {
        if self.difference.pending() == 0 {
            self.pending_since = None;
        } else {
            self.pending_since.get_or_insert(now);
        }
        if self.difference.has_deferred() {
            self.deferred_until.get_or_insert(now + DEFERRED_RETRY_DELAY);
        } else {
            self.deferred_until = None;
        }
    }
}

#[cfg(test)]
mod tests;
