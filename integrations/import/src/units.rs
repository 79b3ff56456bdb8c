//! Numbers, addresses, ports and durations.

use std::net::IpAddr;

use guideway_resources::resource::GatewayDuration;

use crate::report::Problem;

pub(crate) const HOUR_MS: u64 = 3_600_000;
/// The model's maximum idle or affinity timeout, used where the original has no timeout.
pub(crate) const FOREVER_MS: u64 = 8784 * HOUR_MS;

pub(crate) fn duration(ms: u64) -> GatewayDuration {
    GatewayDuration::from_millis(ms)
}

pub(crate) fn address(line: usize, text: &str) -> Result<IpAddr, Problem> {
    text.parse()
        .map_err(|_| Problem::new(line, format!("{text:?} is not an IP address")))
}

pub(crate) fn number(line: usize, text: &str) -> Result<u32, Problem> {
    text.parse()
        .map_err(|_| Problem::new(line, format!("{text:?} is not a whole number")))
}

pub(crate) fn port(line: usize, text: &str) -> Result<u16, Problem> {
    let port = text.parse::<u16>().ok().filter(|port| *port > 0);
    port.ok_or_else(|| Problem::new(line, format!("{text:?} is not a port from 1 to 65535")))
}
