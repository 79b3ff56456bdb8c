//! HAProxy's times and addresses.

use std::ops::RangeInclusive;

use guideway_resources::resource::GatewayDuration;

use crate::haproxy::Context;
use crate::haproxy::config::Proxy;
use crate::report::Problem;
pub(crate) use crate::units::{FOREVER_MS, HOUR_MS, address, duration, number, port};

/// A time and the line that sets it.
#[derive(Clone, Copy)]
pub(crate) struct Time {
    pub(crate) line: usize,
    pub(crate) ms: u64,
}

impl Time {
    /// A number with an optional unit; the default is milliseconds. HAProxy 2.6 ignores what follows the unit, as in `5min`.
    pub(crate) fn parse(line: usize, text: &str) -> Result<Time, Problem> {
        let (digits, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
        let known = ["us", "ms", "s", "m", "h", "d"];
        let unit = known.into_iter().find(|known| unit.starts_with(known)).unwrap_or(unit);
        let ms = digits.parse::<u64>().ok().and_then(|number| match unit {
            "us" => Some(number.div_ceil(1000)),
            "" | "ms" => Some(number),
            "s" => number.checked_mul(1000),
            "m" => number.checked_mul(60_000),
            "h" => number.checked_mul(HOUR_MS),
            "d" => number.checked_mul(24 * HOUR_MS),
            _ => None,
        });
        let problem = || Problem::new(line, format!("{text:?} is not a time such as 5000, 30s or 1h"));
        ms.map(|ms| Time { line, ms }).ok_or_else(problem)
    }

    /// The time that a directive sets; 0 means none.
    pub(crate) fn of(proxy: &Proxy<'_>, keyword: &str) -> Result<Option<Time>, Problem> {
        let time = proxy.last(keyword).map(|found| Time::parse(found.line, found.value()));
        Ok(time.transpose()?.filter(|time| time.ms > 0))
    }

    /// Clamps the duration to a field's bounds.
    pub(crate) fn within(self, context: &Context<'_>, bounds_ms: RangeInclusive<u64>) -> GatewayDuration {
        let ms = self.ms.clamp(*bounds_ms.start(), *bounds_ms.end());
        if ms != self.ms {
            let message = format!("{} is out of range; {} is used", duration(self.ms), duration(ms));
            context.warn(self.line, message);
        }
        duration(ms)
    }
}

/// The host and the port of `HOST:PORT`; `None` for another family than IP. The last colon ends the host, also in IPv6.
pub(crate) fn host_and_port(text: &str) -> Option<(&str, &str)> {
    let text = match text.split_once('@') {
        Some(("ipv4" | "ipv6" | "tcp" | "tcp4" | "tcp6", rest)) => rest,
        Some(_) => return None,
        None if text.starts_with('/') => return None,
        None => text,
    };
    let (host, port) = text
        .rsplit_once(':')
        .filter(|_| !text.ends_with(']'))
        .unwrap_or((text, ""));
    Some((host.trim_start_matches('[').trim_end_matches(']'), port))
}
