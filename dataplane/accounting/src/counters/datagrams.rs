//! Worker-local datagram counters.

use std::cell::{Cell, OnceCell};
use std::rc::Rc;
use std::sync::Arc;

use guideway_model::diagnosis::{Basis, Cause};
use metrics::{Counter, Label};

use crate::counters::{Names, add, count, listener_labels};
use crate::drops::DropReason;
use crate::failure_counters::{FailureBoard, Symptoms};
use crate::metrics as list;
use crate::side::Side;

const REASONS: usize = DropReason::ALL.len();

/// The diagnosis cause of each drop reason. Connect failures are counted with their attempt.
const CAUSES: [(DropReason, Cause); 7] = [
    (DropReason::NoRoute, Cause::NoRoute),
    (DropReason::NoEndpoint, Cause::NoEndpoints),
    (DropReason::RejectedShare, Cause::NoEndpoints),
    (DropReason::AclDenied, Cause::ClientsDenied),
    (DropReason::FlowLimit, Cause::SessionLimit),
    (DropReason::RateLimited, Cause::RateLimited),
    (DropReason::Amplification, Cause::RepliesWithheld),
];

/// Datagrams of one listener with its route.
#[derive(Debug)]
pub struct DatagramCounters {
    names: Arc<Names>,
    taken: [Cell<u64>; 2],
    /// Client datagrams that arrived before their flow's first reply.
    unanswered: Cell<u64>,
    handed_over: Cell<u64>,
    dropped: [Cell<u64>; REASONS],
    /// Whether endpoints are expected to reply.
    two_way: bool,
    symptoms: Symptoms,
    dirty: Cell<bool>,
    handles: OnceCell<Handles>,
}

/// One worker's counters that have changed since the last flush.
#[derive(Debug)]
pub struct UdpCounters {
    dirty: Vec<Rc<DatagramCounters>>,
    board: Arc<FailureBoard>,
}

impl UdpCounters {
    pub(crate) fn new(board: &Arc<FailureBoard>) -> UdpCounters {
        UdpCounters {
            dirty: Vec::new(),
            board: Arc::clone(board),
        }
    }

    /// Counts datagrams received from one side.
    #[inline]
    pub fn taken(&mut self, tally: &Rc<DatagramCounters>, from: Side, datagrams: u64) {
        add(&tally.taken[from.index()], datagrams);
        self.mark(tally);
    }

    /// Counts client datagrams that arrived before their flow's first reply.
    #[inline]
    pub fn unanswered(&mut self, tally: &Rc<DatagramCounters>, datagrams: u64) {
        add(&tally.unanswered, datagrams);
        self.mark(tally);
    }

    /// Counts datagrams passed to the worker that owns their flow.
    pub fn handed_over(&mut self, tally: &Rc<DatagramCounters>, datagrams: u64) {
        add(&tally.handed_over, datagrams);
        self.mark(tally);
    }

    /// Counts dropped datagrams.
    #[inline]
    pub fn dropped(&mut self, tally: &Rc<DatagramCounters>, reason: DropReason, datagrams: u64) {
        add(&tally.dropped[reason.index()], datagrams);
        self.mark(tally);
    }

    /// Whether there is anything to flush.
    #[inline]
    pub fn is_dirty(&self) -> bool {
        !self.dirty.is_empty()
    }

    /// Flushes all changes to the recorder.
    pub fn flush(&mut self) {
        for tally in self.dirty.drain(..) {
            tally.flush(&self.board);
        }
    }

    #[inline]
    fn mark(&mut self, tally: &Rc<DatagramCounters>) {
        if !tally.dirty.replace(true) {
            self.dirty.push(Rc::clone(tally));
        }
    }
}

impl DatagramCounters {
    /// Creates counters that start at zero.
    pub fn new(names: Arc<Names>, two_way: bool) -> DatagramCounters {
        DatagramCounters {
            names,
            taken: Default::default(),
            unanswered: Cell::default(),
            handed_over: Cell::default(),
            dropped: Default::default(),
            two_way,
            symptoms: Symptoms::default(),
            dirty: Cell::default(),
            handles: OnceCell::new(),
        }
    }

    /// Whether endpoints are expected to reply.
    pub fn is_two_way(&self) -> bool {
        self.two_way
    }

    fn flush(&self, board: &FailureBoard) {
        self.dirty.set(false);
        let unanswered = self.unanswered.take();
        let [requests, replies] = &self.taken;
        self.symptoms.of(Basis::Requests, requests.get());
        if self.two_way {
            self.symptoms.of(Basis::FirstRequests, unanswered);
            self.symptoms.of(Basis::Replies, replies.get());
        }
        for (reason, cause) in CAUSES {
            let dropped = self.dropped[reason.index()].get();
            if dropped > 0 {
                self.symptoms.saw_often(cause, dropped);
                if cause.basis() == Basis::Sessions {
                    self.symptoms.of(Basis::Sessions, dropped);
                }
            }
        }
        self.symptoms.flush(&self.names, board);
        let handles = self.handles.get_or_init(|| Handles::register(&self.names));
        for (handle, cell) in handles.taken.iter().zip(&self.taken) {
            count(handle, cell);
        }
        count(&handles.handed_over, &self.handed_over);
        for (reason, (handle, cell)) in DropReason::ALL.iter().zip(handles.dropped.iter().zip(&self.dropped)) {
            if cell.get() != 0 {
                let handle = handle.get_or_init(|| {
                    metrics::counter!(
                        list::DATAGRAMS_DROPPED.name,
                        labelled(&self.names, "reason", reason.word())
                    )
                });
                count(handle, cell);
            }
        }
    }
}

#[derive(Debug)]
struct Handles {
    taken: [Counter; 2],
    handed_over: Counter,
    dropped: [OnceCell<Counter>; REASONS],
}

impl Handles {
    fn register(names: &Names) -> Handles {
        let taken = |word| metrics::counter!(list::DATAGRAMS.name, labelled(names, "direction", word));
        Handles {
            taken: [taken("to_endpoint"), taken("to_client")],
            handed_over: metrics::counter!(list::DATAGRAMS_HANDED_OVER.name, listener_labels(names)),
            dropped: Default::default(),
        }
    }
}

fn labelled(names: &Names, label: &'static str, value: &'static str) -> Vec<Label> {
    let mut labels = listener_labels(names);
    labels.push(Label::from_static_parts(label, value));
    labels
}

#[cfg(test)]
mod tests {
    use guideway_model::node::{BindAddress, Protocol, SocketKey};
    use guideway_model::plan::ListenerName;

    use super::*;

    #[test]
    fn drops_count_as_failure_causes() {
        let names = Arc::new(Names {
            first_port: None,
            socket: SocketKey {
                protocol: Protocol::Udp,
                address: BindAddress::NodeDefault,
                port: 53,
            },
            listener: Arc::new(ListenerName {
                namespace: "default".into(),
                gateway: "edge".into(),
                listener: "dns".into(),
            }),
            route: "default/dns".into(),
        });
        let board = Arc::new(FailureBoard::new());
        let mut tallies = UdpCounters::new(&board);
        let tally = Rc::new(DatagramCounters::new(names, true));
        tallies.taken(&tally, Side::Endpoint, 5);
        for (reason, _) in CAUSES {
            tallies.dropped(&tally, reason, 2);
        }
        tallies.flush();
        let counts = board.counts().into_values().next().expect("the listener is tracked");
        let seen = |cause: Cause| counts.seen[cause.index()];
        assert_eq!((seen(Cause::NoRoute), seen(Cause::NoEndpoints)), (2, 4));
        assert_eq!(
            (seen(Cause::RepliesWithheld), counts.of[Basis::Replies as usize]),
            (2, 5)
        );
        let refused = 2 * (CAUSES.len() as u64 - 1);
        assert_eq!(
            counts.of[Basis::Sessions as usize],
            refused,
            "each rejection counts as a session"
        );
    }
}
