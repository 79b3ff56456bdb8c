//! The state machine of one UDP flow.
//!
//! ```text
//!             third Error in a row ┌────────┐
//!            ┌────────────────────▶│ Silent │── Datagram ─▶ Choose(Next)      the shell closes the flow with
//!            │ ◀─── Reply, Kept ───└────────┘                                 endpoint_gone and opens another
//!      ┌───────────┐                   │ Removed                              for the same client; or answers
//! ────▶│ Answering │                   ▼                                      Kept where there is no other
//!      └───────────┘── Removed ───▶┌─────────┐── Datagram ─▶ Choose(Anew)     endpoint
//!            ▲ ◀──────── Kept ─────│ Removed │
//!            │                     └─────────┘
//!            └─ Datagram ─▶ Forward, Reply ─▶ Deliver
//!
//!  every state: Unserved ─▶ Close(listener_closed), Killed(reason) ─▶ Close(reason), last Reply ─▶ DeliverLast
//! ```
//!
//! Before the first reply, the endpoint has no state to lose, so one Error is enough. The same holds for a one-way
//! flow, whose client would never notice the loss.
//!
//! A flow never changes its endpoint. If it loses the endpoint, the client gets a new flow.

use std::time::Duration;

use guideway_plan::plan::UdpSettings;

use crate::core::close_reason::CloseReason;
use crate::core::time::Micros;

/// Consecutive ICMP errors after which a flow leaves an endpoint that has replied before.
pub const ERRORS_LIMIT: u8 = 3;

/// A flow's idle timeout and reply limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FlowSettings {
    /// It is closed after this long without a datagram either way.
    pub idle: Duration,
    /// Replies for each datagram of the client after which it is closed; 0 is not limited.
    pub replies: u32,
    /// No reply is expected, so only errors tell that the endpoint is gone.
    pub one_way: bool,
}

impl FlowSettings {
    /// Resolves `settings`; `idle` is the node's default timeout.
    pub fn new(settings: &UdpSettings, idle: Duration) -> FlowSettings {
        FlowSettings {
            idle: settings.idle_timeout.unwrap_or(idle),
            replies: settings.expected_replies.unwrap_or(0),
            one_way: settings.one_way,
        }
    }
}

/// The state of a flow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// Its endpoint takes datagrams.
    Answering {
        /// Errors since the last reply.
        errors: u8,
    },
    /// Its endpoint refused too often, or at once: the next datagram goes elsewhere.
    Silent,
    /// The endpoint left the pool, even briefly, or the entry is stale. The next datagram reselects, since the client
    /// may have used another node meanwhile. Late replies are still delivered.
    Removed,
}

/// An input to the state machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// The client sent this many datagrams.
    Datagrams(u32),
    /// The endpoint sent this many.
    Replies(u32),
    /// The endpoint, or a router before it, refused a datagram (ICMP).
    Error,
    /// The pool has the endpoint no more, or the entry is [stale](crate::core::stale).
    Removed,
    /// Reselection found the same endpoint, or no other.
    Kept,
    /// The listener or the route is gone.
    Unserved,
    /// The data plane ends the flow.
    Killed(CloseReason),
}

/// The action that the caller must take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Nothing.
    Nothing,
    /// Pass the datagrams to the endpoint.
    Forward,
    /// Pass the replies to the client.
    Deliver,
    /// Pass the replies to the client and close the flow with `replies_done`.
    DeliverLast,
    /// Close the flow with `endpoint_gone`, open another for its client and pass the datagrams there.
    Choose(Choice),
    /// Close the flow.
    Close(CloseReason),
}

/// How to select another endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Choice {
    /// As for a new flow.
    Anew,
    /// By redispatch to the next distinct endpoint in the table.
    Next,
}

/// The result of a timer check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiry {
    /// The idle timeout has expired.
    Idle,
    /// Rearm the timer for this time.
    Later(Micros),
}

/// The state machine of one flow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flow {
    state: State,
    // The fields of `FlowSettings`, which take 16 bytes less here.
    one_way: bool,
    expected_replies: u32,
    idle: Micros,
    /// When the endpoint last sent, or else when the flow was opened.
    replied: Micros,
    /// When the client last sent.
    heard: Micros,
    datagrams: [u64; 2],
}

impl Flow {
    /// A flow whose endpoint was just chosen.
    pub fn open(terms: FlowSettings, now: Micros) -> Flow {
        Flow {
            state: State::Answering { errors: 0 },
            one_way: terms.one_way,
            expected_replies: terms.replies,
            idle: Micros(0).after(terms.idle),
            replied: now,
            heard: now,
            datagrams: [0; 2],
        }
    }

    /// Continues a flow of another process.
    pub(crate) fn restore(&mut self, heard: Micros, datagrams: [u64; 2]) {
        (self.heard, self.datagrams) = (heard, datagrams);
    }

    /// Counts datagrams of the client that the kernel has forwarded, which it does whatever the state.
    pub(crate) fn count_forwarded(&mut self, count: u32, now: Micros) {
        self.heard = now;
        self.datagrams[0] += u64::from(count);
    }

    /// When the client last sent.
    pub(crate) fn heard(&self) -> Micros {
        self.heard
    }

    /// The current state.
    pub fn state(&self) -> State {
        self.state
    }

    /// Datagrams taken from the client, and from the endpoint.
    pub fn datagrams(&self) -> [u64; 2] {
        self.datagrams
    }

    /// Whether its endpoint has not answered yet, though it should.
    pub fn is_unanswered(&self) -> bool {
        !self.one_way && self.datagrams[1] == 0
    }

    /// Whether no reply is expected.
    pub(crate) fn is_one_way(&self) -> bool {
        self.one_way
    }

    /// Whether it ends as soon as its requests are answered.
    pub(crate) fn has_reply_limit(&self) -> bool {
        self.expected_replies > 0
    }

    /// The idle timeout.
    pub(crate) fn idle_timeout(&self) -> Duration {
        self.idle.since(Micros(0))
    }

    /// When a datagram last came, either way.
    pub fn touched(&self) -> Micros {
        self.replied.max(self.heard)
    }

    /// Whether the endpoint has never answered, or has been silent for a second although the client has sent since.
    pub(crate) fn lacks_reply(&self, now: Micros) -> bool {
        self.datagrams[1] == 0 || (self.heard > self.replied && now.since(self.replied) >= Duration::from_secs(1))
    }

    /// The time since its last datagram in either direction; `None` if the endpoint has never answered, or if its idle timeout is
    /// longer than `default`.
    pub(crate) fn evictable_for(&self, default: Duration, now: Micros) -> Option<Duration> {
        (self.datagrams[1] > 0 && self.idle <= Micros(0).after(default))
            .then(|| now.since(self.heard.max(self.replied)))
    }

    /// Time since the client last sent. An endpoint may continue sending to an entry that its client has left.
    pub fn quiet(&self, now: Micros) -> Duration {
        now.since(self.heard)
    }

    /// Applies a new plan's settings; returns whether the timer must be armed earlier.
    pub(crate) fn set_settings(&mut self, terms: FlowSettings) -> bool {
        let before = std::mem::replace(&mut self.idle, Micros(0).after(terms.idle));
        self.one_way = terms.one_way;
        self.expected_replies = terms.replies;
        self.idle < before
    }

    /// Handles an event and returns the action to take.
    pub fn on(&mut self, event: Event, now: Micros) -> Step {
        match (event, self.state) {
            (Event::Datagrams(count), State::Answering { .. }) => {
                self.heard = now;
                self.datagrams[0] += u64::from(count);
                Step::Forward
            }
            (Event::Datagrams(_), State::Silent) => Step::Choose(Choice::Next),
            (Event::Datagrams(_), State::Removed) => Step::Choose(Choice::Anew),
            (Event::Replies(count), State::Answering { .. } | State::Silent) => {
                self.state = State::Answering { errors: 0 };
                self.replied(count, now)
            }
            (Event::Replies(count), State::Removed) => self.replied(count, now),
            (Event::Error, State::Answering { errors }) => {
                let errors = errors + 1;
                self.state = if errors < ERRORS_LIMIT && !self.is_unanswered() && !self.is_one_way() {
                    State::Answering { errors }
                } else {
                    State::Silent
                };
                Step::Nothing
            }
            (Event::Error, State::Silent | State::Removed) => Step::Nothing,
            (Event::Removed, State::Answering { .. } | State::Silent | State::Removed) => {
                self.state = State::Removed;
                Step::Nothing
            }
            (Event::Kept, State::Silent | State::Removed) => {
                self.state = State::Answering { errors: 0 };
                Step::Nothing
            }
            (Event::Kept, State::Answering { .. }) => Step::Nothing,
            (Event::Unserved, State::Answering { .. } | State::Silent | State::Removed) => {
                Step::Close(CloseReason::ListenerClosed)
            }
            (Event::Killed(reason), State::Answering { .. } | State::Silent | State::Removed) => Step::Close(reason),
        }
    }

    /// Checks the timeouts at `now`.
    pub fn expiry(&self, now: Micros) -> Expiry {
        let deadline = self.deadline();
        if now >= deadline {
            Expiry::Idle
        } else {
            Expiry::Later(deadline)
        }
    }

    /// The idle deadline.
    pub fn deadline(&self) -> Micros {
        Micros(self.touched().0.saturating_add(self.idle.0))
    }

    /// Replies are counted against the datagrams of the client: resolvers ask for A and AAAA from one port.
    fn replied(&mut self, count: u32, now: Micros) -> Step {
        self.replied = now;
        self.datagrams[1] += u64::from(count);
        let expected = self.datagrams[0].saturating_mul(u64::from(self.expected_replies));
        if expected > 0 && self.datagrams[1] >= expected {
            Step::DeliverLast
        } else {
            Step::Deliver
        }
    }
}

#[cfg(test)]
mod tests;
