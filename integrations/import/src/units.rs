//! Numbers, ports and durations.

use crate::report::Problem;

pub(crate) const HOUR_MS: u64 = 3_600_000;
/// The model's maximum idle or affinity timeout, used where the original has no timeout.
pub(crate) const FOREVER_MS: u64 = 8784 * HOUR_MS;

/// A duration of the Gateway API (GEP-2257).
pub(crate) fn duration(ms: u64) -> String {
    if ms == 0 {
        return "0s".to_owned();
    }
    let parts = [
        (ms / HOUR_MS, "h"),
        (ms / 60_000 % 60, "m"),
        (ms / 1000 % 60, "s"),
        (ms % 1000, "ms"),
    ];
    let parts = parts.into_iter().filter(|(number, _)| *number > 0);
    parts
        .map(|(number, unit)| format!("{number}{unit}"))
        .collect::<Vec<_>>()
        .concat()
}

pub(crate) fn number(line: usize, text: &str) -> Result<u32, Problem> {
    text.parse()
        .map_err(|_| Problem::new(line, format!("{text:?} is not a whole number")))
}

pub(crate) fn port(line: usize, text: &str) -> Result<u16, Problem> {
    let port = text.parse::<u16>().ok().filter(|port| *port > 0);
    port.ok_or_else(|| Problem::new(line, format!("{text:?} is not a port from 1 to 65535")))
}
