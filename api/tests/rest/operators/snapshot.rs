//! The cluster between two requests: its services as the API shows them, their parts, and what clients reach.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use guideway_compiler::compile::{Means, compile_sized};
use guideway_maglev::TableSize;
use guideway_plan::Plan;
use guideway_resources::name::Name;
use guideway_resources::{Kind, Object, parts};
use guideway_state::State;
use serde_json::Value;

use super::cluster::{Cluster, DOMAIN};
use super::model::{self, Claim};
use super::plan;
use super::reach::{Destination, Reach, ServiceName};
use super::request::GROUP;
use super::spec::{text, texts};

pub(super) struct Snapshot {
    pub(super) state: Arc<State>,
    pub(super) services: BTreeMap<ServiceName, Service>,
    /// The outcomes that the model expects.
    pub(super) claims: BTreeMap<Destination, Vec<Claim>>,
    /// The outcomes in the plan.
    pub(super) reach: Reach,
    plan: Plan,
}

pub(super) struct Service {
    pub(super) metadata: Value,
    pub(super) spec: Value,
    /// Empty if it listens on the nodes' own addresses, or waits for one.
    pub(super) addresses: BTreeSet<IpAddr>,
    pub(super) is_down: bool,
    /// The problems that its status reports.
    pub(super) problems: Vec<String>,
}

impl Snapshot {
    /// The plan is compiled on top of the previous one, as a node does it.
    pub(super) async fn take(cluster: &Cluster, previous: Option<&Snapshot>) -> Snapshot {
        let state = cluster.memory.state();
        let mut services = BTreeMap::new();
        for object in cluster.list(&format!("{GROUP}/exposedservices")).await {
            let name = name_of(&object);
            // The API also lists what labelled objects amount to.
            let key = Name::new(&name.namespace, &name.name).key(Kind::ExposedService);
            if state.get(&key).is_some() {
                services.insert(name, Service::read(object));
            }
        }
        let previous = previous.map(|previous| &previous.plan);
        let sealer = &cluster.memory.sealing;
        let plan = compile_sized(&*state, previous, (Means::ALONE, Some(sealer)), TableSize::SMALLEST);
        Snapshot {
            claims: claims(&state, &services),
            reach: plan::reach(&plan),
            state,
            services,
            plan,
        }
    }

    /// The number of the latest revision.
    pub(super) fn revision(&self) -> u64 {
        self.state.history().latest()
    }

    pub(super) fn spec(&self, service: &ServiceName) -> Option<&Value> {
        self.services.get(service).map(|service| &service.spec)
    }

    pub(super) fn claims_to(&self, destination: &Destination) -> &[Claim] {
        self.claims.get(destination).map_or(&[], Vec::as_slice)
    }

    pub(super) fn claim(&self, service: &ServiceName, destination: &Destination) -> Option<&Claim> {
        let mut claims = self.claims_to(destination).iter();
        claims.find(|claim| claim.outcome.service == *service)
    }

    /// Whether a service exists, and has no excuse for failing a client.
    pub(super) fn is_sound(&self, service: &ServiceName) -> bool {
        self.services.get(service).is_some_and(Service::is_sound)
    }

    /// The objects of the kinds that parts have.
    pub(super) fn parts(&self) -> impl Iterator<Item = &Object> {
        let kinds = parts::KINDS.into_iter();
        kinds.flat_map(|kind| self.state.list(kind, None, None))
    }

    /// The former parts of services that were deleted with `--cascade=orphan`.
    pub(super) fn orphans(&self) -> impl Iterator<Item = &Object> {
        self.parts().filter(|part| part.meta().owner_references.is_empty())
    }
}

impl Service {
    fn read(mut object: Value) -> Service {
        let status = object["status"].take();
        let sockets = texts(&status["addresses"]).into_iter();
        let sockets = sockets.filter_map(|socket| socket.parse::<SocketAddr>().ok());
        let mut addresses = BTreeSet::from_iter(sockets.map(|socket| socket.ip()));
        // The status has an address outside the pools only once a node has bound it.
        let named = texts(&object["spec"]["addresses"]).into_iter();
        addresses.extend(named.filter_map(|address| address.parse::<IpAddr>().ok()));
        let problems = match text(&status["phase"]) {
            "Down" | "Degraded" => texts(&status["messages"]),
            _ => Vec::new(),
        };
        Service {
            metadata: object["metadata"].take(),
            spec: object["spec"].take(),
            addresses,
            is_down: status["phase"] == "Down",
            problems: problems.into_iter().map(str::to_owned).collect(),
        }
    }

    pub(super) fn is_sound(&self) -> bool {
        self.problems.is_empty() && !self.waits_for_nodes()
    }

    /// No node orders a certificate in this test, or probes the servers of a single writer.
    pub(super) fn waits_for_nodes(&self) -> bool {
        self.spec["acme"] == true || self.spec["singleWriter"] == true
    }
}

pub(super) fn name_of(manifest: &Value) -> ServiceName {
    let metadata = &manifest["metadata"];
    ServiceName::new(text(&metadata["namespace"]), text(&metadata["name"]))
}

fn claims(state: &State, services: &BTreeMap<ServiceName, Service>) -> BTreeMap<Destination, Vec<Claim>> {
    let mut claims = BTreeMap::<Destination, Vec<Claim>>::new();
    for (name, service) in services {
        let secret = Name::new(&name.namespace, text(&service.spec["certificate"])).key(Kind::Secret);
        let certificate = state.get(&secret).and_then(|secret| secret.meta().labels.get(DOMAIN));
        let mut addresses = Vec::from_iter(service.addresses.iter().copied().map(Some));
        if addresses.is_empty() {
            addresses.push(None);
        }
        for address in addresses {
            for (destination, claim) in model::claims(name, &service.spec, address, certificate) {
                claims.entry(destination).or_default().push(claim);
            }
        }
    }
    claims
}
