//! The keys under which SRV records are replicated.
//!
//! The state maps keys to address sets. A hostname is its own key. The records of an SRV name are split into groups of equal
//! priority, port and weight, each with the key `srv:NAME/PRIORITY/PORT/WEIGHT`, so nodes agree on them as on hostnames. The
//! lookup key `srv:NAME` has no addresses, only the nodes' errors. No DNS name contains a colon or a slash.

const PREFIX: &str = "srv:";

/// The SRV records of a name that differ only in their target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SrvGroup {
    /// Lower is preferred.
    pub priority: u16,
    /// The targets' port.
    pub port: u16,
    /// Relative share within the priority.
    pub weight: u16,
}

impl SrvGroup {
    /// Maximum groups per name. No more join until one leaves.
    pub const PER_NAME: usize = 256;

    /// The group that a key names; `None` for a hostname or a lookup key.
    pub fn of(key: &str) -> Option<SrvGroup> {
        let mut numbers = key.strip_prefix(PREFIX)?.split('/').skip(1).map(str::parse);
        Some(SrvGroup {
            priority: numbers.next()?.ok()?,
            port: numbers.next()?.ok()?,
            weight: numbers.next()?.ok()?,
        })
    }

    /// Its key under a lookup key.
    pub fn key(self, lookup_key: &str) -> String {
        format!("{lookup_key}/{}/{}/{}", self.priority, self.port, self.weight)
    }
}

/// The lookup key of an SRV name.
pub fn lookup_key(name: &str) -> String {
    format!("{PREFIX}{}", name.to_ascii_lowercase())
}

/// The lookup key that a group's key belongs to; any other key unchanged.
pub fn lookup_key_of(key: &str) -> &str {
    key.split_once('/').map_or(key, |(lookup_key, _)| lookup_key)
}

/// The SRV name in a key; `None` for a hostname.
pub fn name_of(key: &str) -> Option<&str> {
    lookup_key_of(key).strip_prefix(PREFIX)
}

/// The range that contains exactly the keys of a lookup key's groups.
pub fn groups_of(lookup_key: &str) -> std::ops::Range<String> {
    // '0' follows '/' in ASCII.
    format!("{lookup_key}/")..format!("{lookup_key}0")
}

/// A key as messages show it.
pub fn shown(key: &str) -> String {
    match (name_of(key), SrvGroup::of(key)) {
        (Some(name), Some(group)) => format!("{name} (SRV port {})", group.port),
        (Some(name), None) => format!("{name} (SRV)"),
        (None, _) => key.to_owned(),
    }
}
