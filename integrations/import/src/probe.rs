//! Parts of health checks that several importers build.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

/// Bytes to send or to expect.
pub(crate) fn data(bytes: &[u8]) -> Value {
    if bytes
        .iter()
        .all(|byte| byte.is_ascii_graphic() || b" \r\n".contains(byte))
    {
        json!({ "text": String::from_utf8_lossy(bytes) })
    } else {
        json!({ "binary": STANDARD.encode(bytes) })
    }
}

/// The steps of an SMTP check that greets with this command.
pub(crate) fn smtp_steps(hello: &str) -> Vec<Value> {
    let positive = json!({ "expect": { "regex": "(?m)^2[0-9][0-9][ \\r]" } });
    let send = |command: &str| json!({ "send": { "text": format!("{command}\r\n") } });
    vec![positive.clone(), send(hello), positive.clone(), send("QUIT"), positive]
}

/// Sets the statuses that pass an HTTP check. Returns false if none does.
pub(crate) fn set_statuses(http: &mut Value, passes: impl Fn(u16) -> bool) -> bool {
    let mut ranges: Vec<(u16, u16)> = Vec::new();
    for status in (100..600).filter(|status| passes(*status)) {
        match ranges.last_mut() {
            Some((_, max)) if *max + 1 == status => *max = status,
            _ => ranges.push((status, status)),
        }
    }
    if ranges.iter().all(|(min, max)| min == max) {
        http["expectedStatuses"] = ranges.iter().map(|(status, _)| json!(status)).collect();
    } else {
        http["expectedStatusRanges"] = ranges
            .iter()
            .map(|(min, max)| json!({ "min": min, "max": max }))
            .collect();
    }
    !ranges.is_empty()
}

/// Statuses such as `200` and `300-399`.
pub(crate) fn status_ranges<'a>(items: impl Iterator<Item = &'a str>) -> Option<Vec<std::ops::RangeInclusive<u16>>> {
    let range = |item: &str| {
        let (min, max) = item.split_once('-').unwrap_or((item, item));
        Some(min.parse().ok()?..=max.parse().ok()?)
    };
    items.map(range).collect()
}
