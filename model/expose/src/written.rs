//! Works on a service's JSON before it is decoded.

use serde_json::Value;

use crate::service::{MAX_ITEMS, MAX_PORTS, too_many_ports};
use crate::{Error, endpoints, invalid};

const LISTS: [&str; 8] = [
    "ports",
    "httpPorts",
    "endpoints",
    "standby",
    "hostnames",
    "addresses",
    "allow",
    "deny",
];

/// The fields whose values may be written in any case, with those values.
const WORDS: [(&str, &[&str]); 2] = [
    ("protocol", &["TCP", "UDP", "TLS"]),
    ("forwarding", &["Proxy", "Auto", "NAT", "DirectReturn"]),
];

/// Rewrites the spellings that have only one meaning: one value in place of a list, a port in quotes, a word in another case, and a
/// hostname with a final dot.
pub fn normalize(spec: &mut Value) {
    let Value::Object(fields) = spec else { return };
    for (field, value) in fields {
        if let Some((_, words)) = WORDS.iter().find(|(name, _)| name == field)
            && let Some(word) = words
                .iter()
                .find(|word| value.as_str().is_some_and(|text| text.eq_ignore_ascii_case(word)))
        {
            *value = Value::from(*word);
        }
        if LISTS.contains(&field.as_str()) && (value.is_string() || value.is_number()) {
            *value = Value::Array(vec![value.take()]);
        }
        for item in value.as_array_mut().into_iter().flatten() {
            match (field.as_str(), item.as_str()) {
                ("ports" | "httpPorts", Some(text)) if let Ok(port) = text.parse::<u16>() => *item = Value::from(port),
                ("hostnames", Some(text)) if let Some(name) = text.strip_suffix('.') => *item = Value::from(name),
                _ => {}
            }
        }
    }
}

/// Refuses a list of allowed clients or names that is there, but empty. Decoding would take it for no restriction at all, and so a
/// template or a comment sign could open a service.
///
/// # Errors
/// The field that is empty.
pub fn check_restrictions(spec: &Value) -> Result<(), Error> {
    let is_empty = |field: &str| match spec.get(field) {
        Some(Value::Array(entries)) => entries.is_empty(),
        Some(value) => value.is_null(),
        None => false,
    };
    if is_empty("allow") {
        let rule = "must not be empty; list the clients, or write [any] to admit every client";
        return Err(invalid("allow", rule));
    }
    if is_empty("hostnames") {
        let rule = "must not be empty; list the names, write [\"*\"] for any name, or remove the field for plain TCP";
        return Err(invalid("hostnames", rule));
    }
    Ok(())
}

/// Refuses a list that is too long. It copies nothing, so it comes before all that does.
///
/// # Errors
/// The field that is too long.
pub fn check_sizes(spec: &Value) -> Result<(), Error> {
    let length = |field: &str| spec[field].as_array().map_or(0, Vec::len);
    if length("ports") > MAX_PORTS {
        return Err(too_many_ports());
    }
    match LISTS.into_iter().find(|field| length(field) > MAX_ITEMS) {
        Some(field) => Err(invalid(field, format!("must have at most {MAX_ITEMS} items"))),
        None => Ok(()),
    }
}

/// How many parts a service has at least. It costs next to nothing, so that a request for too many is refused before any is made.
pub fn fewest_parts(spec: &Value) -> usize {
    let Some(first) = spec["endpoints"][0].as_str() else {
        return 1;
    };
    let ports = spec["ports"].as_array().map_or(1, Vec::len).min(MAX_PORTS);
    let routes = match endpoints::endpoint(first) {
        Ok(endpoint) if endpoint.port == 0 => ports,
        _ => 1,
    };
    // The Gateway and the Backend.
    routes + 2
}
