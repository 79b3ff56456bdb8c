//! Metrics of kernel forwarding. Its sessions also count in the data plane's listener and endpoint metrics.

use metrics::{Counter, Gauge, counter, gauge};

use crate::abi;
use crate::problem::HostProblem;

guideway_metrics::declare! {
    /// Every metric of this module.
    const ALL = [];

    FLOWS: Gauge("guideway_forwarding_flows", Count, ["state"]) =
        "Used slots of the flow table: carried by this node, replica, closed or affinity. New flows are dropped when \
         it is full";
    FLOWS_LIMIT: Gauge("guideway_forwarding_flows_limit", Count, []) =
        "Slots of the flow table (forwarding.max_flows); 0 until a route is forwarded";
    HALF_OPEN_FLOWS: Gauge("guideway_forwarding_half_open_flows", Count, []) =
        "TCP flows whose handshake is not complete; at most a quarter of the table, which the listeners share";
    NAT_PORTS_USED_RATIO: Gauge("guideway_forwarding_nat_ports_used_ratio", Count, []) =
        "Share of this node's NAT source ports in use toward the busiest endpoint";
    PEERS_SYNCHRONIZED: Gauge("guideway_forwarding_peers_synchronized", Count, []) =
        "Other nodes whose flows this node has and follows";
    HOST_PROBLEM: Gauge("guideway_forwarding_host_problem", Count, ["reason"]) =
        "1 while a fault of the host impairs kernel forwarding or second chances; `guideway status` has the details";
    FLOODED_LISTENERS: Gauge("guideway_forwarding_flooded_listeners", Count, []) =
        "Forwarded listeners whose new flows exceed their share of the flow table; their routes report Flooded";
    SYN_COOKIES: Counter("guideway_forwarding_syn_cookies_total", Count, ["result"]) =
        "SYN cookies that flooded NAT listeners sent, and those that came back valid";
    STATELESS_PACKETS: Counter("guideway_forwarding_stateless_packets_total", Count, []) =
        "Packets that DirectReturn listeners forwarded without a flow, during or after a flood";
    HOST_REPAIRS: Counter("guideway_forwarding_host_repairs_total", Count, ["object"]) =
        "Times that the node restored a tc filter, a rule or route, or its place ahead of other tc programs";
    NAT_PORTS_EXHAUSTED: Counter("guideway_forwarding_nat_ports_exhausted_total", Count, []) =
        "Packets that found no free NAT source port";
    PACKETS_DROPPED: Counter("guideway_forwarding_packets_dropped_total", Count, ["reason"]) =
        "Packets that the BPF program dropped";
    RECORDS: Counter("guideway_forwarding_records_total", Count, ["result"]) =
        "Replication records: sent, accepted, or dropped as unauthenticated or replayed";
    REPAIRS: Counter("guideway_forwarding_repairs_total", Count, []) =
        "Flows that this node got from the replication stream instead of a record";
    SNAPSHOTS: Counter("guideway_forwarding_snapshots_total", Count, []) =
        "Snapshots of the flow table that this node began to send";
    SECOND_CHANCES: Counter("guideway_forwarding_second_chances_total", Count, []) =
        "TCP packets passed to another node that may have their connection";
    EVENTS_LOST: Counter("guideway_forwarding_events_lost_total", Count, []) =
        "Dropped packets that were neither answered nor counted for their listener, because the event buffer was full";
    PATH_MTU_ERRORS: Counter("guideway_forwarding_path_mtu_errors_total", Count, []) =
        "ICMP errors from which the node learned the path MTU toward a NAT client";
    PACKETS_SPLIT: Counter("guideway_forwarding_packets_split_total", Count, []) =
        "NAT replies that the node split into smaller segments or fragments for their client's path MTU";
    FRAGMENTS_HELD: Counter("guideway_forwarding_fragments_held_total", Count, []) =
        "Times that a fragment waited for its first, or for the node's firewall to admit its flow";
    NAT_PORTS_RECLAIMED: Counter("guideway_forwarding_nat_ports_reclaimed_total", Count, []) =
        "Closed flows that were removed early, because a new flow needed their NAT source port";
    PROXIED_CONNECTIONS: Gauge("guideway_forwarding_proxied_connections", Count, ["state"]) =
        "Lasting proxied connections on floating addresses: this node's own, a replica of a peer's, or lost with a peer \
         and not known to be reset; at most 1048576 of each node";
    TICKLES: Counter("guideway_forwarding_tickles_total", Count, []) =
        "Times that the node asked the client of a lost node's connection for its sequence numbers";
    LOST_CONNECTION_RESETS: Counter("guideway_forwarding_lost_connection_resets_total", Count, []) =
        "Proxied connections of lost nodes whose clients this node has reset";
    TIME_WAIT_RESETS: Counter("guideway_forwarding_time_wait_resets_total", Count, []) =
        "New NAT connections whose source port was still in TIME-WAIT at the endpoint";
}

/// Describes every metric to the recorder.
pub fn describe_metrics() {
    guideway_metrics::describe(ALL);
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
    /// Own, replica, lost.
    pub(crate) connections: [Gauge; 3],
    pub(crate) tickles: Counter,
    pub(crate) lost_resets: Counter,
    /// Each with the program's counter that it follows, and that counter's last value.
    kernel: Vec<(abi::Counter, Counter, u64)>,
}

impl Metrics {
    pub(crate) fn register() -> Metrics {
        describe_metrics();
        let kernel = abi::Counter::ALL.into_iter().map(|(source, label)| {
            let metric = match source {
                abi::Counter::SecondChances => counter!(SECOND_CHANCES.name),
                abi::Counter::EventsLost => counter!(EVENTS_LOST.name),
                abi::Counter::CookiesSent | abi::Counter::CookiesAccepted => {
                    counter!(SYN_COOKIES.name, "result" => label)
                }
                abi::Counter::Stateless => counter!(STATELESS_PACKETS.name),
                abi::Counter::PathMtuErrors => counter!(PATH_MTU_ERRORS.name),
                abi::Counter::PacketsSplit => counter!(PACKETS_SPLIT.name),
                abi::Counter::FragmentsHeld => counter!(FRAGMENTS_HELD.name),
                abi::Counter::PortsReclaimed => counter!(NAT_PORTS_RECLAIMED.name),
                abi::Counter::TimeWaitResets => counter!(TIME_WAIT_RESETS.name),
                _ if (abi::Counter::RecordsSent..=abi::Counter::RecordsReplayed).contains(&source) => {
                    counter!(RECORDS.name, "result" => label)
                }
                _ => counter!(PACKETS_DROPPED.name, "reason" => label),
            };
            (source, metric, 0)
        });
        let exhausted = (abi::Counter::PortsExhausted, counter!(NAT_PORTS_EXHAUSTED.name), 0);
        Metrics {
            flows: ["carried", "replica", "closed", "affinity"].map(|state| gauge!(FLOWS.name, "state" => state)),
            limit: gauge!(FLOWS_LIMIT.name),
            half_open: gauge!(HALF_OPEN_FLOWS.name),
            flooded: gauge!(FLOODED_LISTENERS.name),
            ports_used: gauge!(NAT_PORTS_USED_RATIO.name),
            synchronized: gauge!(PEERS_SYNCHRONIZED.name),
            problems: HostProblem::ALL
                .map(|problem| (problem, gauge!(HOST_PROBLEM.name, "reason" => problem.reason()))),
            filter_repairs: counter!(HOST_REPAIRS.name, "object" => "filter"),
            routing_repairs: counter!(HOST_REPAIRS.name, "object" => "routing"),
            order_repairs: counter!(HOST_REPAIRS.name, "object" => "order"),
            repairs: counter!(REPAIRS.name),
            snapshots: counter!(SNAPSHOTS.name),
            connections: ["own", "replica", "lost"].map(|state| gauge!(PROXIED_CONNECTIONS.name, "state" => state)),
            tickles: counter!(TICKLES.name),
            lost_resets: counter!(LOST_CONNECTION_RESETS.name),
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
