//! Metrics of kernel forwarding. Its sessions also count in the data plane's listener and endpoint metrics.

use metrics::{Counter, Gauge, counter, describe_counter, describe_gauge, gauge};

use crate::abi;
use crate::problem::HostProblem;

/// Describes every metric to the recorder.
pub fn describe_metrics() {
    describe_stack_counters();
    describe_gauge!(
        "guideway_forwarding_flows",
        "Used slots of the flow table: carried by this node, replica, closed or affinity. New flows are dropped when it is full (labels: state)"
    );
    describe_gauge!(
        "guideway_forwarding_flows_limit",
        "Slots of the flow table (forwarding.max_flows); 0 until a route is forwarded"
    );
    describe_gauge!(
        "guideway_forwarding_half_open_flows",
        "TCP flows whose handshake is not complete; at most a quarter of the table, which the listeners share"
    );
    describe_gauge!(
        "guideway_forwarding_nat_ports_used_ratio",
        "Share of this node's NAT source ports in use toward the busiest endpoint"
    );
    describe_gauge!(
        "guideway_forwarding_peers_synchronized",
        "Other nodes whose flows this node has and follows"
    );
    describe_gauge!(
        "guideway_forwarding_host_problem",
        "1 while a fault of the host impairs kernel forwarding or second chances; `guideway status` has the details (labels: reason)"
    );
    describe_gauge!(
        "guideway_forwarding_flooded_listeners",
        "Forwarded listeners whose new flows exceed their share of the flow table; their routes report Flooded"
    );
    describe_counter!(
        "guideway_forwarding_syn_cookies_total",
        "SYN cookies that flooded NAT listeners sent, and those that came back valid (labels: result)"
    );
    describe_counter!(
        "guideway_forwarding_stateless_packets_total",
        "Packets that DirectReturn listeners forwarded without a flow, during or after a flood"
    );
    describe_counter!(
        "guideway_forwarding_host_repairs_total",
        "Times that the node restored a tc filter, a rule or route, or its place ahead of other tc programs (labels: object)"
    );
    describe_counter!(
        "guideway_forwarding_nat_ports_exhausted_total",
        "Packets that found no free NAT source port"
    );
    describe_counter!(
        "guideway_forwarding_packets_dropped_total",
        "Packets that the BPF program dropped (labels: reason)"
    );
    describe_counter!(
        "guideway_forwarding_records_total",
        "Replication records: sent, accepted, or dropped as unauthenticated or replayed (labels: result)"
    );
    describe_counter!(
        "guideway_forwarding_repairs_total",
        "Flows that this node got from the replication stream instead of a record"
    );
    describe_counter!(
        "guideway_forwarding_snapshots_total",
        "Snapshots of the flow table that this node began to send"
    );
    describe_counter!(
        "guideway_forwarding_second_chances_total",
        "TCP packets passed to another node that may have their connection"
    );
    describe_counter!(
        "guideway_forwarding_events_lost_total",
        "Dropped packets that were neither answered nor counted for their listener, because the event buffer was full"
    );
}

/// The counters of path MTU handling, fragments and port reuse.
fn describe_stack_counters() {
    describe_counter!(
        "guideway_forwarding_path_mtu_errors_total",
        "ICMP errors from which the node learned the path MTU toward a NAT client"
    );
    describe_counter!(
        "guideway_forwarding_packets_split_total",
        "NAT replies that the node split into smaller segments or fragments for their client's path MTU"
    );
    describe_counter!(
        "guideway_forwarding_fragments_held_total",
        "Fragments that arrived before their first, and waited for it"
    );
    describe_counter!(
        "guideway_forwarding_nat_ports_reclaimed_total",
        "Closed flows that were removed early, because a new flow needed their NAT source port"
    );
    describe_counter!(
        "guideway_forwarding_time_wait_resets_total",
        "New NAT connections whose source port was still in TIME-WAIT at the endpoint"
    );
}

pub(crate) struct Metrics {
    /// Carried, replica, closed, affinity.
    pub(crate) flows: [Gauge; 4],
    pub(crate) limit: Gauge,
    pub(crate) half_open: Gauge,
    pub(crate) flooded: Gauge,
    pub(crate) ports_used: Gauge,
    pub(crate) synchronized: Gauge,
    pub(crate) problems: [(HostProblem, Gauge); HostProblem::ALL.len()],
    pub(crate) filter_repairs: Counter,
    pub(crate) routing_repairs: Counter,
    pub(crate) order_repairs: Counter,
    pub(crate) repairs: Counter,
    pub(crate) snapshots: Counter,
    /// Each with the program's counter that it follows, and that counter's last value.
    kernel: Vec<(abi::Counter, Counter, u64)>,
}

impl Metrics {
    pub(crate) fn register() -> Metrics {
        describe_metrics();
        let kernel = abi::Counter::ALL.into_iter().map(|(source, label)| {
            let metric = match source {
                abi::Counter::SecondChances => counter!("guideway_forwarding_second_chances_total"),
                abi::Counter::EventsLost => counter!("guideway_forwarding_events_lost_total"),
                abi::Counter::CookiesSent | abi::Counter::CookiesAccepted => {
                    counter!("guideway_forwarding_syn_cookies_total", "result" => label)
                }
                abi::Counter::Stateless => counter!("guideway_forwarding_stateless_packets_total"),
                abi::Counter::PathMtuErrors => counter!("guideway_forwarding_path_mtu_errors_total"),
                abi::Counter::PacketsSplit => counter!("guideway_forwarding_packets_split_total"),
                abi::Counter::FragmentsHeld => counter!("guideway_forwarding_fragments_held_total"),
                abi::Counter::PortsReclaimed => counter!("guideway_forwarding_nat_ports_reclaimed_total"),
                abi::Counter::TimeWaitResets => counter!("guideway_forwarding_time_wait_resets_total"),
                _ if (abi::Counter::RecordsSent..=abi::Counter::RecordsReplayed).contains(&source) => {
                    counter!("guideway_forwarding_records_total", "result" => label)
                }
                _ => counter!("guideway_forwarding_packets_dropped_total", "reason" => label),
            };
            (source, metric, 0)
        });
        let exhausted = (
            abi::Counter::PortsExhausted,
            counter!("guideway_forwarding_nat_ports_exhausted_total"),
            0,
        );
        Metrics {
            flows: ["carried", "replica", "closed", "affinity"]
                .map(|state| gauge!("guideway_forwarding_flows", "state" => state)),
            limit: gauge!("guideway_forwarding_flows_limit"),
            half_open: gauge!("guideway_forwarding_half_open_flows"),
            flooded: gauge!("guideway_forwarding_flooded_listeners"),
            ports_used: gauge!("guideway_forwarding_nat_ports_used_ratio"),
            synchronized: gauge!("guideway_forwarding_peers_synchronized"),
            problems: HostProblem::ALL.map(|problem| {
                (
                    problem,
                    gauge!("guideway_forwarding_host_problem", "reason" => problem.reason()),
                )
            }),
            filter_repairs: counter!("guideway_forwarding_host_repairs_total", "object" => "filter"),
            routing_repairs: counter!("guideway_forwarding_host_repairs_total", "object" => "routing"),
            order_repairs: counter!("guideway_forwarding_host_repairs_total", "object" => "order"),
            repairs: counter!("guideway_forwarding_repairs_total"),
            snapshots: counter!("guideway_forwarding_snapshots_total"),
            kernel: kernel.chain([exhausted]).collect(),
        }
    }

    /// Follows the program's counters, which start at zero when it is loaded again.
    pub(crate) fn follow(&mut self, read: impl Fn(abi::Counter) -> u64) {
        for (source, metric, last) in &mut self.kernel {
            let value = read(*source);
            metric.increment(value.checked_sub(*last).unwrap_or(value));
            *last = value;
        }
    }
}
