//! The one duration grammar of manifests, the configuration file, the CLI and queries.

use std::time::Duration;

use jiff::{Span, SpanRelativeTo};

use crate::format;
use crate::resource::GatewayDuration;

pub use crate::format::DURATION_RULE as RULE;

/// Parses `90s`, `1h30m`, `1.5s`, `2 min`, `7d` and the like. A day has 24 hours.
///
/// A number without a unit is refused, except 0: HAProxy reads it as milliseconds and nginx as seconds.
pub fn parse(text: &str) -> Option<Duration> {
    let text = text.trim();
    if text == "0" {
        return Some(Duration::ZERO);
    }
    // The Gateway API's grammar allows units in any order, and repeated.
    if let Ok(span) = GatewayDuration::try_from(text.to_owned()) {
        return Some(span.length());
    }
    // jiff also reads signs, ISO 8601 and clock times.
    if !format::matches(format::DURATION_INPUT, text) {
        return None;
    }
    let span: Span = text.parse().ok()?;
    let length = Duration::try_from(span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?).ok()?;
    length.subsec_nanos().is_multiple_of(1_000_000).then_some(length)
}

/// A duration in the grammar of the Gateway API (GEP-2257), which is what is stored; `None` if it has no such form.
pub fn canonical(text: &str) -> Option<String> {
    if format::matches(format::DURATION, text) {
        return Some(text.to_owned());
    }
    let ms = u64::try_from(parse(text)?.as_millis()).ok()?;
    let text = String::from(GatewayDuration::from_millis(ms));
    format::matches(format::DURATION, &text).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_forms_are_parsed_and_normalized() {
        for (text, stored) in [
            ("90s", "90s"),
            ("30m1h", "30m1h"),
            ("0", "0s"),
            ("1.5s", "1s500ms"),
            ("0.25h", "15m"),
            (" 1h 30m ", "1h30m"),
            ("2 min", "2m"),
            ("10 seconds", "10s"),
            ("1d12h", "36h"),
            ("1w", "168h"),
            ("120000ms", "2m"),
        ] {
            assert_eq!(canonical(text).as_deref(), Some(stored), "{text}");
            assert_eq!(parse(text), parse(stored), "{text}");
        }
    }

    #[test]
    fn ambiguous_forms_are_refused() {
        for text in [
            "", "30", "s", "-1s", "1s ago", "5M", "1mo", "1y", "1us", "1,5s", "01:30:00", "PT1H", "never",
        ] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
