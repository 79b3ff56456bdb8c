//! Per-kind defaulting and cross-field validation.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use crate::meta::rules::NameRule;
use crate::validation::FieldErrors;

/// The Kubernetes error message for an immutable field.
pub(crate) const IMMUTABLE: &str = "field is immutable";

/// A kind's defaulting and validation beyond its schema.
pub(crate) trait Rules {
    /// The format of its object names.
    const NAMES: NameRule = NameRule::Subdomain;

    /// Fills in defaults that depend on other fields. Idempotent.
    fn fill_defaults(&mut self) {}

    /// Checks an object that was sent as `version` of its group.
    fn check(&self, version: &str, errors: &mut FieldErrors);

    /// Warnings about valid but surprising settings.
    fn warnings(&self) -> Vec<String> {
        Vec::new()
    }

    /// Checks `status`.
    fn check_status(&self, _errors: &mut FieldErrors) {}

    /// Checks that an update changes no immutable field.
    fn check_update(&self, _old: &Self, _errors: &mut FieldErrors) {}

    /// Whether all but metadata and status are equal.
    fn spec_eq(&self, other: &Self) -> bool;
}

/// Checks an address to which connections are made. Loopback is allowed: an endpoint may well run on the same machine.
pub(super) fn check_endpoint_address(address: IpAddr, path: &str, errors: &mut FieldErrors) {
    if let Some(error) = endpoint_error(address) {
        errors.invalid_text(
            path,
            &address.to_string(),
            format_args!("{error}, must be an address to which connections can be made"),
        );
    }
}

/// Whether an address is valid for an endpoint: connectable and not link-local, where cloud metadata services live.
pub fn can_be_endpoint(address: IpAddr) -> bool {
    endpoint_error(address).is_none()
}

fn endpoint_error(address: IpAddr) -> Option<&'static str> {
    match address {
        address if address.is_unspecified() => Some("is unspecified"),
        address if address.is_multicast() => Some("is a multicast address"),
        IpAddr::V4(Ipv4Addr::BROADCAST) => Some("is the broadcast address"),
        IpAddr::V4(v4) if v4.is_link_local() => Some("is link-local (169.254.0.0/16)"),
        IpAddr::V6(v6) if v6.is_unicast_link_local() => Some("is link-local (fe80::/10)"),
        IpAddr::V4(_) | IpAddr::V6(_) => None,
    }
}

/// Pairs the index of each duplicate key with the index of its first occurrence.
pub(super) fn repeated<K: Ord>(keys: impl IntoIterator<Item = K>) -> Vec<(usize, usize)> {
    let mut seen = BTreeMap::new();
    let mut found = Vec::new();
    for (index, key) in keys.into_iter().enumerate() {
        match seen.get(&key) {
            Some(first) => found.push((index, *first)),
            None => {
                seen.insert(key, index);
            }
        }
    }
    found
}
