//! The objects whose endpoints come from DNS names.

use std::collections::BTreeSet;

use guideway_resources::kind::Kind;
use guideway_resources::name::Name;
use guideway_resources::object::ObjectKey;
use guideway_resources::{level, srv};
use guideway_status::edges::Edges;

use crate::state::quotas::charged_namespace;

/// Backends and ExternalName Services by DNS name.
#[derive(Clone, Copy)]
pub(in crate::state) struct Users<'a> {
    backends: &'a Edges<String, Name>,
    /// `None` at the levels that do not resolve ExternalName Services.
    services: Option<&'a Edges<String, Name>>,
}

impl<'a> Users<'a> {
    pub(in crate::state) fn at(
        level: u32,
        backends: &'a Edges<String, Name>,
        services: &'a Edges<String, Name>,
    ) -> Users<'a> {
        Users {
            backends,
            services: (level >= level::EXTENDED_CHECKS).then_some(services),
        }
    }

    /// The users of a hostname, an SRV name or one of its groups.
    pub(in crate::state) fn of(self, key: &str) -> std::vec::IntoIter<ObjectKey> {
        let key = srv::lookup_key_of(key).to_owned();
        let mut users: Vec<ObjectKey> = self.backends.of(&key).map(|name| name.key(Kind::Backend)).collect();
        if let Some(services) = self.services {
            users.extend(services.of(&key).map(|name| name.key(Kind::Service)));
        }
        users.into_iter()
    }

    /// Whether a key has any user.
    pub(in crate::state) fn has(self, key: &str) -> bool {
        let key = srv::lookup_key_of(key).to_owned();
        let mut all = self.services.into_iter().chain([self.backends]);
        all.any(|edges| edges.first(&key).is_some())
    }

    /// The namespace whose share of the lookups and addresses a key uses.
    pub(in crate::state) fn namespace_of(self, key: &str) -> &'a str {
        let key = srv::lookup_key_of(key).to_owned();
        let all = self.services.into_iter().chain([self.backends]);
        charged_namespace(
            all.flat_map(|edges| edges.iter_of(&key))
                .map(|name| name.namespace.as_str()),
        )
    }

    /// The keys to look up.
    pub(in crate::state) fn names(self) -> BTreeSet<&'a str> {
        let all = self.services.into_iter().chain([self.backends]);
        all.flat_map(|edges| edges.iter())
            .map(|(name, _)| name.as_str())
            .collect()
    }
}
