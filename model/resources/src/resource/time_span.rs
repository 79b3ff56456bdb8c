//! Durations in the Gateway API's format (GEP-2257).

use std::borrow::Cow;
use std::fmt;
use std::time::Duration;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use crate::format;
use crate::validation::FieldErrors;

/// A duration such as `1h30m`: one to four numbers of up to five digits, each with a unit `h`, `m`, `s` or `ms`. The
/// original text is kept, so that it round-trips.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct GatewayDuration {
    text: String,
    length: Duration,
}

/// The allowed range of a duration.
pub(in crate::resource) struct DurationBounds {
    min: Duration,
    max: Duration,
    /// Whether only whole seconds can be used.
    whole_seconds: bool,
    /// The constraint, for error messages.
    rule: &'static str,
}

/// Text that is not a valid duration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{text:?} is not a duration such as 1h30m or 500ms: up to four numbers of up to five digits with h, m, s or ms"
)]
pub struct InvalidDuration {
    /// The text.
    pub text: String,
}

impl GatewayDuration {
    /// The duration in its shortest form, such as `1h30m`. From 100 000 hours on, that text is invalid.
    pub fn from_millis(ms: u64) -> GatewayDuration {
        let parts = [
            (ms / 3_600_000, "h"),
            (ms / 60_000 % 60, "m"),
            (ms / 1000 % 60, "s"),
            (ms % 1000, "ms"),
        ];
        let parts = parts
            .iter()
            .filter(|(count, unit)| *count > 0 || (ms == 0 && *unit == "s"));
        GatewayDuration {
            text: parts.map(|(count, unit)| format!("{count}{unit}")).collect(),
            length: Duration::from_millis(ms),
        }
    }

    /// The parsed duration.
    pub fn length(&self) -> Duration {
        self.length
    }
}

impl DurationBounds {
    /// For short timeouts, such as a handshake's.
    pub(in crate::resource) const WAIT: DurationBounds = DurationBounds {
        min: Duration::from_millis(1),
        max: Duration::from_secs(3600),
        whole_seconds: false,
        rule: "must be between 1ms and 1h; leave it out for the default",
    };
    /// For long timeouts, up to a leap year.
    pub(in crate::resource) const LAST: DurationBounds = DurationBounds {
        min: Duration::from_millis(1),
        max: Duration::from_secs(8784 * 3600),
        whole_seconds: false,
        rule: "must be between 1ms and 8784h; leave it out for the default",
    };
    /// The idle timeout of a half-closed session, which may be zero.
    pub(in crate::resource) const FIN: DurationBounds = DurationBounds {
        min: Duration::ZERO,
        rule: "must be at most 8784h; leave it out for idleTimeout",
        ..DurationBounds::LAST
    };
    /// For the idle time after which a Drain closes a session.
    pub(in crate::resource) const CLOSE_IDLE: DurationBounds = DurationBounds {
        rule: "must be between 1ms and 8784h; leave it out to keep idle sessions",
        ..DurationBounds::LAST
    };
    /// For health checks: shorter intervals add too much load, and longer ones detect failures too late.
    pub(in crate::resource) const CHECK: DurationBounds = DurationBounds {
        min: Duration::from_millis(20),
        max: Duration::from_secs(3600),
        whole_seconds: false,
        rule: "must be between 20ms and 1h; leave it out for the default",
    };
    /// For slow starts: tables change with each step.
    pub(in crate::resource) const SLOW_START: DurationBounds = DurationBounds {
        min: Duration::from_secs(1),
        max: Duration::from_secs(3600),
        whole_seconds: false,
        rule: "must be between 1s and 1h; omit slowStart to disable it",
    };
    /// For the first wait after a failed ACME order.
    pub(in crate::resource) const BACKOFF: DurationBounds = DurationBounds {
        min: Duration::from_secs(1),
        max: Duration::from_secs(6 * 3600),
        whole_seconds: true,
        rule: "must be whole seconds between 1s and 6h; leave it out for 2m",
    };
    /// For the failback of addresses: the cluster needs about a second to notice a fault.
    pub(in crate::resource) const FAILBACK: DurationBounds = DurationBounds {
        min: Duration::from_secs(1),
        max: Duration::from_secs(168 * 3600),
        whole_seconds: false,
        rule: "must be between 1s and 168h; leave it out for 60s",
    };
    /// For a writer's lease: its safety margin is a tenth of it, and must exceed the resolution of the kernel's coarse clock.
    pub(in crate::resource) const LEASE: DurationBounds = DurationBounds {
        min: Duration::from_secs(1),
        max: Duration::from_secs(60),
        whole_seconds: false,
        rule: "must be between 1s and 1m; leave it out for 3s",
    };
    /// For repeating a refused connect.
    pub(in crate::resource) const RETRY: DurationBounds = DurationBounds {
        min: Duration::from_secs(1),
        max: Duration::from_secs(60),
        whole_seconds: true,
        rule: "must be whole seconds between 1s and 1m; leave it out for no retries",
    };
    /// For connections that wait for a writer.
    pub(in crate::resource) const HOLD: DurationBounds = DurationBounds {
        min: Duration::ZERO,
        max: Duration::from_secs(300),
        whole_seconds: false,
        rule: "must be at most 5m; leave it out for 10s",
    };
    /// For dashboard sessions, which the API ends after 12 hours in any case.
    pub(in crate::resource) const SESSION: DurationBounds = DurationBounds {
        min: Duration::from_secs(1),
        max: Duration::from_secs(12 * 3600),
        whole_seconds: true,
        rule: "must be whole seconds between 1s and 12h; leave it out for 8h",
    };
    /// For `TCP_USER_TIMEOUT`, which the kernel keeps as a signed number of milliseconds.
    pub(in crate::resource) const USER_TIMEOUT: DurationBounds = DurationBounds {
        min: Duration::from_millis(1),
        max: Duration::from_secs(596 * 3600),
        whole_seconds: false,
        rule: "must be between 1ms and 596h; leave it out for the kernel's default",
    };
    /// For `TCP_KEEPIDLE` and `TCP_KEEPINTVL`.
    pub(in crate::resource) const KEEPALIVE: DurationBounds = DurationBounds {
        min: Duration::from_secs(1),
        max: Duration::from_secs(32_767),
        whole_seconds: true,
        rule: "must be whole seconds between 1s and 32767s; leave it out for the kernel's default",
    };

    /// Checks an optional duration.
    pub(in crate::resource) fn check(&self, span: Option<&GatewayDuration>, path: &str, errors: &mut FieldErrors) {
        let Some(span) = span else { return };
        let fits = (self.min..=self.max).contains(&span.length);
        if !fits || (self.whole_seconds && span.length.subsec_nanos() != 0) {
            errors.invalid_text(path, &span.text, self.rule);
        }
    }
}

impl fmt::Display for GatewayDuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl TryFrom<String> for GatewayDuration {
    type Error = InvalidDuration;

    fn try_from(text: String) -> Result<Self, InvalidDuration> {
        match parse(&text) {
            Some(length) => Ok(GatewayDuration { text, length }),
            None => Err(InvalidDuration { text }),
        }
    }
}

impl From<GatewayDuration> for String {
    fn from(span: GatewayDuration) -> String {
        span.text
    }
}

impl JsonSchema for GatewayDuration {
    fn schema_name() -> Cow<'static, str> {
        "Duration".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "string", "pattern": format::DURATION_INPUT })
    }
}

fn parse(text: &str) -> Option<Duration> {
    if !format::matches(format::DURATION, text) {
        return None;
    }
    let mut millis: u64 = 0;
    let mut rest = text;
    while !rest.is_empty() {
        let digits = rest.find(|letter: char| !letter.is_ascii_digit())?;
        let (number, after) = rest.split_at(digits);
        let unit = after
            .find(|letter: char| letter.is_ascii_digit())
            .unwrap_or(after.len());
        let (unit, after) = after.split_at(unit);
        let scale = match unit {
            "h" => 3_600_000,
            "m" => 60_000,
            "s" => 1_000,
            "ms" => 1,
            _ => return None,
        };
        millis = millis.checked_add(number.parse::<u64>().ok()?.checked_mul(scale)?)?;
        rest = after;
    }
    Some(Duration::from_millis(millis))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_durations_parse() {
        for (text, millis) in [
            ("0s", 0),
            ("500ms", 500),
            ("1s", 1000),
            ("1h30m", 5_400_000),
            ("1m2s3ms", 62_003),
            ("1s1s1s1s", 4000),
            ("99999h99999h99999h99999h", 1_439_985_600_000),
        ] {
            let span = GatewayDuration::try_from(text.to_owned()).expect(text);
            assert_eq!(span.length(), Duration::from_millis(millis), "{text}");
            assert_eq!(span.to_string(), text);
        }
    }

    #[test]
    fn invalid_durations_are_rejected() {
        for text in [
            "",
            "1",
            "s",
            "1d",
            "-1s",
            "1.5s",
            "1 s",
            "100000s",
            "1s1s1s1s1s",
            "1S",
            "infinity",
        ] {
            let error = GatewayDuration::try_from(text.to_owned()).expect_err(text);
            assert_eq!(error.text, text);
        }
    }
}
