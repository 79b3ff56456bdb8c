//! Sets the gauges of the data plane's capacities.

use crate::state::Shared;
use crate::telemetry::metrics as list;

/// Sets the gauges that are constant.
pub(crate) fn announce(shared: &Shared) {
    let gauge = |value: usize| u32::try_from(value).unwrap_or(u32::MAX);
    shared.metrics.pipes_capacity.set(gauge(shared.pipes.limit()));
    shared.metrics.buffer_bytes_capacity.set(gauge(shared.buffers.limit()));
    let [_, entries] = shared.affinity.usage();
    shared.metrics.affinity_capacity.set(gauge(entries));
    let [_, sources] = shared.guards.table.usage();
    shared.metrics.sources_capacity.set(gauge(sources));
    let running = &shared.driver;
    let driver = metrics::gauge!(
        list::DRIVER.name,
        "driver" => running.driver.name(), "reason" => running.reason.clone()
    );
    driver.set(1);
    announce_ports(shared);
}

/// Sets the gauge of ports available to flows. Call when listener ports change.
pub(crate) fn announce_ports(shared: &Shared) {
    let sources = &shared.config.source_addresses;
    let ports = shared.udp.ports.capacity();
    let v4 = sources.iter().filter(|source| source.is_ipv4()).count();
    for (family, sources) in [("ipv4", v4), ("ipv6", sources.len() - v4)] {
        let capacity = ports * sources.max(1);
        let gauge = metrics::gauge!(list::FLOW_PORTS_CAPACITY.name, "family" => family);
        gauge.set(u32::try_from(capacity).unwrap_or(u32::MAX));
    }
}
