//! The read-only views of [`State`] that status derivation and the plan compiler use.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use guideway_compiler::record::{PoolRecord, WeightedList};
use guideway_compiler::view::CompilerView;
use guideway_maglev::Seed;
use guideway_plan::floating::{AddressReport, Assignment, Ownership};
use guideway_plan::member::NodeRecord;
use guideway_plan::node::{NodeId, SocketKey};
use guideway_plan::pin::PoolNumber;
use guideway_resources::certificate::Content;
use guideway_resources::kind::Kind;
use guideway_resources::meta::UnixMillis;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::probe::CheckTarget;
use guideway_resources::resource::{Backend, BackendEndpoint, Drain, IpAddressPool, Service};
use guideway_status::index::{Claim, Index};
use guideway_status::view::{Iter, StateView};
use imbl::{OrdMap, OrdSet};

use super::State;

impl StateView for State {
    fn down_endpoints(&self, route: &ObjectKey) -> BTreeSet<SocketAddr> {
        let targets = self.check_targets_of(route);
        let down = targets.iter().filter(|target| self.is_down(target));
        down.map(|target| target.endpoint).collect()
    }

    fn time(&self) -> UnixMillis {
        State::time(self)
    }

    fn level(&self) -> u32 {
        State::level(self)
    }

    fn index(&self) -> &Index {
        State::index(self)
    }

    fn get(&self, key: &ObjectKey) -> Option<&Object> {
        State::get(self, key)
    }

    fn last_good(&self, key: &ObjectKey, content: Content) -> Option<&Object> {
        self.last_good.get(&(key.clone(), content))
    }

    fn list<'a>(
        &'a self,
        kind: Kind,
        namespace: Option<&'a str>,
        after: Option<&'a ObjectKey>,
    ) -> Iter<'a, &'a Object> {
        Box::new(State::list(self, kind, namespace, after))
    }

    fn nodes(&self) -> Iter<'_, (NodeId, &NodeRecord)> {
        Box::new(State::nodes(self))
    }

    fn node(&self, id: NodeId) -> Option<&NodeRecord> {
        State::node(self, id)
    }

    fn node_named(&self, name: &str) -> Option<NodeId> {
        State::node_named(self, name)
    }

    fn draining_nodes(&self) -> Iter<'_, (NodeId, &Arc<Drain>)> {
        Box::new(State::draining_nodes(self))
    }

    fn resolved(&self, name: &str) -> Option<&Arc<[IpAddr]>> {
        State::resolved(self, name)
    }

    fn name_problems<'a>(&'a self, name: &'a str) -> Iter<'a, (&'a str, &'a str)> {
        Box::new(State::name_problems(self, name))
    }

    fn is_endpoint(&self, address: SocketAddr) -> bool {
        State::is_endpoint(self, address)
    }

    fn is_server(&self, namespace: Option<&str>, name: &str) -> bool {
        !self.endpoints_of_server(namespace, name).is_empty()
    }

    fn endpoints_of_backend(&self, backend: &Backend) -> Vec<(SocketAddr, u32)> {
        State::endpoints_of_backend(self, backend)
    }

    fn standby_endpoints_of(&self, backend: &Backend) -> BTreeSet<SocketAddr> {
        self.names.standby_endpoints_of(backend)
    }

    fn addresses_of_endpoint(&self, endpoint: &BackendEndpoint) -> Vec<SocketAddr> {
        let current = self.names.expand(endpoint).into_iter().map(|found| found.address);
        current.chain(self.names.departed_of(endpoint)).collect()
    }

    fn departed_addresses(&self, name: &str) -> Vec<IpAddr> {
        self.names.departed_addresses(name).collect()
    }

    fn departed_endpoints_of(&self, backend: &Backend) -> BTreeSet<SocketAddr> {
        State::departed_endpoints_of(self, backend)
    }

    fn is_held_back(&self, socket: &SocketKey, claim: &Claim) -> bool {
        State::is_held_back(self, socket, claim)
    }

    fn incumbent(&self, socket: &SocketKey, claim: &Claim) -> Option<(SocketKey, &Claim)> {
        State::incumbent(self, socket, claim)
    }

    fn exposes(&self, service: &Service) -> bool {
        State::exposes(self, service)
    }

    fn missing_generated(&self, service: &ObjectKey) -> Option<String> {
        State::missing_generated(self, service)
    }

    fn address_pool_of(&self, address: IpAddr) -> Option<&Arc<IpAddressPool>> {
        State::address_pool_of(self, address)
    }

    fn addresses_of_user(&self, user: &ObjectKey) -> Iter<'_, IpAddr> {
        Box::new(State::addresses_of_user(self, user))
    }

    fn address_shortfall(&self, user: &ObjectKey) -> Option<(&'static str, String)> {
        State::address_shortfall(self, user)
    }

    fn is_auto_assigned(&self, key: &ObjectKey) -> bool {
        State::is_auto_assigned(self, key)
    }

    fn is_announced(&self, address: IpAddr) -> bool {
        State::is_announced(self, address)
    }

    fn assignment(&self, address: IpAddr) -> Option<Assignment> {
        State::assignment(self, address)
    }

    fn address_reports(&self, address: IpAddr) -> Iter<'_, (NodeId, &AddressReport)> {
        Box::new(State::address_reports(self, address))
    }

    fn address_owner(&self, address: IpAddr) -> Option<Ownership> {
        State::address_owner(self, address)
    }

    fn addresses_held_by(&self, node: NodeId) -> BTreeSet<IpAddr> {
        State::addresses_held_by(self, node)
    }

    fn home_of(&self, address: IpAddr) -> Option<NodeId> {
        State::home_of(self, address)
    }

    fn ineligibility(&self, node: NodeId, address: IpAddr) -> Option<String> {
        State::ineligibility(self, node, address)
    }
}

impl CompilerView for State {
    fn seed(&self) -> Seed {
        State::seed(self)
    }

    fn objects(&self) -> &OrdMap<ObjectKey, Object> {
        State::objects(self)
    }

    fn all_resolved(&self) -> &OrdMap<String, Arc<[IpAddr]>> {
        State::all_resolved(self)
    }

    fn is_down(&self, watched: &CheckTarget) -> bool {
        self.health.is_down(watched)
    }

    fn agent_weight(&self, watched: &CheckTarget) -> Option<u16> {
        self.health.agent_weight(watched)
    }

    fn active_generation(&self) -> u64 {
        State::active_generation(self)
    }

    fn prepared_generation(&self) -> Option<u64> {
        State::prepared_generation(self)
    }

    fn pool(&self, route: &ObjectKey) -> Option<&PoolRecord> {
        State::pool(self, route)
    }

    fn pool_number(&self, route: &ObjectKey) -> Option<PoolNumber> {
        State::pool_number(self, route)
    }

    fn pool_records(&self) -> &OrdMap<ObjectKey, Arc<PoolRecord>> {
        State::pool_records(self)
    }

    fn pools_in_preparation(&self) -> Iter<'_, &ObjectKey> {
        Box::new(State::pools_in_preparation(self))
    }

    fn pools_with_past(&self) -> &OrdSet<ObjectKey> {
        State::pools_with_past(self)
    }

    fn past_phases<'a>(&self, record: &'a PoolRecord) -> Vec<(u64, &'a WeightedList)> {
        State::past_phases(self, record)
    }

    fn routes_of_endpoint(&self, address: SocketAddr) -> BTreeSet<ObjectKey> {
        State::routes_of_endpoint(self, address)
    }

    fn routes_of_drain(&self, drain: &Drain) -> BTreeSet<ObjectKey> {
        State::routes_of_drain(self, drain)
    }
}
