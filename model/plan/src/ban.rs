//! The Bans in force, compiled for lookups.
//!
//! They are not part of the [`Plan`](crate::Plan), because they change far more often, and applying a plan visits every session.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use guideway_resources::network::Network;
use guideway_resources::resource::{Ban, BanGateway, ListenerSet};
use guideway_resources::settings::SourceFilter;

use crate::plan::ListenerName;

/// The banned clients of every listener. It has no notion of time: whoever builds it leaves out the Bans that have expired.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BanTable {
    /// The scope without a Gateway, if there is one, comes first.
    scopes: Vec<Arc<BanScope>>,
    /// By [`ListenerName::namespace`] and [`ListenerName::gateway`].
    owners: BTreeMap<String, BTreeMap<String, Arc<BanScope>>>,
}

/// The clients that are banned from one Gateway, or from all.
#[derive(Debug, PartialEq, Eq)]
pub struct BanScope {
    /// `None` for all Gateways.
    pub gateway: Option<BanGateway>,
    /// The CIDRs, which may overlap.
    pub networks: Vec<Network>,
    filter: SourceFilter,
}

impl BanTable {
    /// Compiles Bans. Each of `sets` gets the Bans of its parent Gateway.
    pub fn new<'a>(
        bans: impl IntoIterator<Item = &'a Ban>,
        sets: impl IntoIterator<Item = &'a ListenerSet>,
    ) -> BanTable {
        let mut networks: BTreeMap<Option<&BanGateway>, Vec<Network>> = BTreeMap::new();
        for Ban { spec, .. } in bans {
            let everywhere = spec.gateways.is_empty().then_some(None);
            for gateway in spec.gateways.iter().map(Some).chain(everywhere) {
                let cidrs = spec.cidrs.iter().map(|cidr| cidr.network());
                networks.entry(gateway).or_default().extend(cidrs);
            }
        }
        let mut table = BanTable::default();
        for (gateway, networks) in networks {
            let scope = Arc::new(BanScope {
                gateway: gateway.cloned(),
                filter: SourceFilter::new(true, networks.iter().map(|network| (*network, false))),
                networks,
            });
            if let Some(BanGateway { namespace, name }) = gateway {
                table.add_owner(namespace, name.clone(), Arc::clone(&scope));
            }
            table.scopes.push(scope);
        }
        for ListenerSet { metadata, spec, .. } in sets {
            let parent = &spec.parent_ref;
            if let Some(scope) = table.of_owner(parent.namespace_or(&metadata.namespace), &parent.name) {
                let (name, scope) = (format!("{}{}", ListenerName::SET, metadata.name), Arc::clone(scope));
                table.add_owner(&metadata.namespace, name, scope);
            }
        }
        table
    }

    /// Whether no client is banned.
    pub fn is_empty(&self) -> bool {
        self.scopes.is_empty()
    }

    /// Whether a listener refuses a client. IPv4-mapped addresses count as IPv4.
    pub fn is_banned(&self, listener: &ListenerName, client: IpAddr) -> bool {
        let everywhere = self.scopes().next().filter(|scope| scope.gateway.is_none());
        let mut scopes = everywhere.into_iter().chain(self.scope_of(listener));
        scopes.any(|scope| !scope.filter.admits(client))
    }

    /// Every scope that has a banned client.
    pub fn scopes(&self) -> impl Iterator<Item = &BanScope> {
        self.scopes.iter().map(Arc::as_ref)
    }

    /// The scope of a listener's Gateway, if a Ban names that.
    pub fn scope_of(&self, listener: &ListenerName) -> Option<&BanScope> {
        self.of_owner(&listener.namespace, &listener.gateway).map(Arc::as_ref)
    }

    fn of_owner(&self, namespace: &str, name: &str) -> Option<&Arc<BanScope>> {
        self.owners.get(namespace)?.get(name)
    }

    fn add_owner(&mut self, namespace: &str, name: String, scope: Arc<BanScope>) {
        self.owners.entry(namespace.to_owned()).or_default().insert(name, scope);
    }
}
