//! Checks on a service's JSON before it is decoded.

use serde_json::Value;

use crate::service::MAX_PORTS;
use crate::{Error, endpoints, invalid};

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
