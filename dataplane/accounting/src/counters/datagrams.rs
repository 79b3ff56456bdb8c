//! Worker-local datagram counters.

use std::cell::{Cell, OnceCell};
use std::rc::Rc;
use std::sync::Arc;

use guideway_plan::diagnosis::{Basis, Cause};
use metrics::{Counter, Label};

use crate::counters::labels::listener_labels;
use crate::counters::{Names, add, count};
use crate::drops::DropReason;
use crate::failure_counters::{FailureCounts, FailureRegistry};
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
    received: [Cell<u64>; 2],
    /// Client datagrams that arrived before their flow's first reply.
    unanswered: Cell<u64>,
    handed_over: Cell<u64>,
    dropped: [Cell<u64>; REASONS],
    /// Whether endpoints are expected to reply.
    two_way: bool,
    failure_counts: FailureCounts,
    dirty: Cell<bool>,
    handles: OnceCell<Handles>,
}

/// One worker's counters that have changed since the last flush.
#[derive(Debug)]
pub struct UdpCounters {
    dirty: Vec<Rc<DatagramCounters>>,
    registry: Arc<FailureRegistry>,
}

impl UdpCounters {
    pub(crate) fn new(registry: &Arc<FailureRegistry>) -> UdpCounters {
        UdpCounters {
            dirty: Vec::new(),
            registry: Arc::clone(registry),
        }
    }

    /// Counts datagrams received from one side.
    #[inline]
    pub fn received(&mut self, counters: &Rc<DatagramCounters>, from: Side, datagrams: u64) {
        add(&counters.received[from.index()], datagrams);
        self.mark(counters);
    }

    /// Counts client datagrams that arrived before their flow's first reply.
    #[inline]
    pub fn unanswered(&mut self, counters: &Rc<DatagramCounters>, datagrams: u64) {
        add(&counters.unanswered, datagrams);
        self.mark(counters);
    }

    /// Counts datagrams passed to the worker that owns their flow.
    pub fn handed_over(&mut self, counters: &Rc<DatagramCounters>, datagrams: u64) {
        add(&counters.handed_over, datagrams);
        self.mark(counters);
    }

    /// Counts dropped datagrams.
    #[inline]
    pub fn dropped(&mut self, counters: &Rc<DatagramCounters>, reason: DropReason, datagrams: u64) {
        add(&counters.dropped[reason.index()], datagrams);
        self.mark(counters);
    }

    /// Whether there is anything to flush.
    #[inline]
    pub fn is_dirty(&self) -> bool {
        !self.dirty.is_empty()
    }

    /// Flushes all changes to the recorder.
    pub fn flush(&mut self) {
        for counters in self.dirty.drain(..) {
            counters.flush(&self.registry);
        }
    }

    #[inline]
    fn mark(&mut self, counters: &Rc<DatagramCounters>) {
        if !counters.dirty.replace(true) {
            self.dirty.push(Rc::clone(counters));
        }
    }
}

impl DatagramCounters {
    /// Creates counters that start at zero.
    pub fn new(names: Arc<Names>, two_way: bool) -> DatagramCounters {
        DatagramCounters {
            names,
            received: Default::default(),
            unanswered: Cell::default(),
            handed_over: Cell::default(),
            dropped: Default::default(),
            two_way,
            failure_counts: FailureCounts::default(),
            dirty: Cell::default(),
            handles: OnceCell::new(),
        }
    }

    /// Whether endpoints are expected to reply.
    pub fn is_two_way(&self) -> bool {
        self.two_way
    }

    fn flush(&self, registry: &FailureRegistry) {
        self.dirty.set(false);
        let unanswered = self.unanswered.take();
        let [requests, replies] = &self.received;
        self.failure_counts.count_basis(Basis::Requests, requests.get());
        if self.two_way {
            self.failure_counts.count_basis(Basis::FirstRequests, unanswered);
            self.failure_counts.count_basis(Basis::Replies, replies.get());
        }
        for (reason, cause) in CAUSES {
            let dropped = self.dropped[reason.index()].get();
            if dropped > 0 {
                self.failure_counts.add_cause(cause, dropped);
                if cause.basis() == Basis::Sessions {
                    self.failure_counts.count_basis(Basis::Sessions, dropped);
                }
            }
        }
        self.failure_counts.flush(&self.names, registry);
        let handles = self.handles.get_or_init(|| Handles::register(&self.names));
        for (handle, cell) in handles.received.iter().zip(&self.received) {
            count(handle, cell);
        }
        count(&handles.handed_over, &self.handed_over);
        for (reason, (handle, cell)) in DropReason::ALL.iter().zip(handles.dropped.iter().zip(&self.dropped)) {
            if cell.get() != 0 {
                let handle = handle.get_or_init(|| {
                    metrics::counter!(
                        list::DATAGRAMS_DROPPED.name,
                        labelled(&self.names, "reason", reason.as_str())
                    )
                });
                count(handle, cell);
            }
        }
    }
}

#[derive(Debug)]
struct Handles {
    received: [Counter; 2],
    handed_over: Counter,
    dropped: [OnceCell<Counter>; REASONS],
}

impl Handles {
    fn register(names: &Names) -> Handles {
        let received = |word| metrics::counter!(list::DATAGRAMS.name, labelled(names, "direction", word));
        Handles {
            received: [received("to_endpoint"), received("to_client")],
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
    use guideway_plan::node::{BindAddress, Protocol, SocketKey};
    use guideway_plan::plan::ListenerName;

    use super::*;

    #[test]
    fn drops_count_as_failure_causes() {
        let names = Arc::new(Names {
            first_port: None,
            is_quic: false,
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
        let registry = Arc::new(FailureRegistry::new());
        let mut worker = UdpCounters::new(&registry);
        let counters = Rc::new(DatagramCounters::new(names, true));
        worker.received(&counters, Side::Endpoint, 5);
        for (reason, _) in CAUSES {
            worker.dropped(&counters, reason, 2);
        }
        worker.flush();
        let counts = registry.counts().into_values().next().expect("the listener is tracked");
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
