//! Draws the next request: its way in, its service and its author.

mod files;
mod operations;
mod patches;

use serde_json::{Value, json};

use super::cluster::{Cluster, NAMESPACES, Pools};
use super::export::LAST_APPLIED;
use super::promises::Promises;
use super::random::Random;
use super::reach::ServiceName;
use super::request::{Intent, Request, User, Way};
use super::snapshot::Snapshot;

/// One is the name of another with a port after it, as the parts of a service have them.
const SERVICE_NAMES: [&str; 4] = ["web", "db", "dns", "web-8202"];

const WAYS: [(usize, Way); 20] = [
    (8, Way::Post),
    (4, Way::Put),
    (6, Way::MergePatch),
    (3, Way::JsonPatch),
    (3, Way::ServerSideApply),
    (8, Way::KubectlApply),
    (8, Way::Expose),
    (4, Way::Form),
    (1, Way::Label),
    (8, Way::Apply),
    (4, Way::Prune),
    (4, Way::Delete),
    (1, Way::Orphan),
    (4, Way::WritePart),
    (2, Way::SetCertificate),
    (1, Way::CreateBinding),
    (5, Way::Rollback),
    (2, Way::Confirm),
    (5, Way::Deadline),
    (2, Way::ApplyExport),
];

/// The choices that a seed fixes for its whole run. Seeds that favour a few ways find long sequences of them (swarm testing).
pub(super) struct Profile {
    pub(super) pools: Pools,
    ways: Vec<(usize, Way)>,
    percent_of_sites: usize,
    percent_forced: usize,
    /// The service that gets the most requests.
    favourite: ServiceName,
    /// Another of its namespace that gets many, so that the two meet.
    second_favourite: ServiceName,
}

/// Composes one request from what its author can see now.
pub(super) struct Generator<'a> {
    pub(super) random: &'a mut Random,
    pub(super) profile: &'a Profile,
    pub(super) cluster: &'a Cluster,
    pub(super) now: &'a Snapshot,
    pub(super) promises: &'a Promises,
}

/// A request with its way in, and the service that it is about.
pub(super) struct Drawn {
    pub(super) way: Way,
    pub(super) service: ServiceName,
    pub(super) request: Request,
}

impl Profile {
    pub(super) fn new(random: &mut Random) -> Profile {
        Profile {
            pools: random.pick(&[Pools::None, Pools::One, Pools::Several, Pools::Several]),
            ways: Vec::from(WAYS.map(|(weight, way)| (weight * random.pick(&[1, 2, 2, 8]), way))),
            percent_of_sites: random.pick(&[10, 50, 90]),
            percent_forced: random.pick(&[0, 10, 40]),
            favourite: ServiceName::new("shop", random.pick(&["web", "web", "db"])),
            second_favourite: ServiceName::new("shop", random.pick(&["web-8202", "web-8202", "dns"])),
        }
    }
}

pub(super) fn all_ways() -> impl Iterator<Item = Way> {
    WAYS.into_iter().map(|(_, way)| way)
}

impl Generator<'_> {
    /// `rival` is the service of a request that this one races.
    pub(super) async fn draw(&mut self, rival: Option<&ServiceName>) -> Drawn {
        let mut way = self.random.weighted(&self.profile.ways);
        let has_nothing_pending = matches!(way, Way::Confirm | Way::Deadline) && self.promises.pending.is_empty();
        if self.now.services.is_empty() || has_nothing_pending {
            way = self.random.pick(&[Way::Post, Way::Apply, Way::Expose]);
        }
        let service = self.service(way, rival);
        let user = self.user(way, &service);
        let mut request = match way {
            Way::Post => self.post(user, &service),
            Way::Put => self.put(user, &service),
            Way::ServerSideApply => self.server_side_apply(user, &service),
            Way::KubectlApply => self.kubectl_apply(user, &service),
            Way::Apply => self.apply(user, &service),
            Way::Prune => self.prune(user, &service),
            Way::MergePatch => self.merge_patch(user, &service),
            Way::JsonPatch => self.json_patch(user, &service),
            Way::Expose => self.expose(user, &service),
            Way::Form => self.form(user, &service),
            Way::Label => self.label(user, &service),
            Way::Delete => operations::delete(user, &service),
            Way::Orphan => operations::delete(user, &service).with("propagationPolicy=Orphan"),
            Way::WritePart => self.write_part(user, &service),
            Way::SetCertificate => self.set_certificate(user, &service),
            Way::CreateBinding => self.create_binding(),
            Way::Rollback => self.rollback(user),
            Way::Confirm => self.confirm(user),
            Way::Deadline => self.deadline(),
            Way::ApplyExport => self.apply_export().await,
        };
        if matches!(request.intent, Intent::Change(_)) && way != Way::KubectlApply {
            request = self.with_safeguards(request);
        }
        Drawn { way, service, request }
    }

    fn service(&mut self, way: Way, rival: Option<&ServiceName>) -> ServiceName {
        let of_namespace = |namespace| SERVICE_NAMES.map(|name| ServiceName::new(namespace, name));
        let mut candidates = Vec::from_iter(NAMESPACES.into_iter().flat_map(of_namespace));
        self.random.shuffle(&mut candidates);
        if self.random.chance(35) {
            candidates.insert(0, self.profile.second_favourite.clone());
        }
        if self.random.chance(45) {
            candidates.insert(0, self.profile.favourite.clone());
        }
        if self.random.chance(70)
            && let Some(rival) = rival
        {
            return rival.clone();
        }
        // Those who use kubectl for a service keep doing so.
        let is_of_kubectl = |service: &&ServiceName| {
            let stored = self.now.services.get(*service);
            stored.is_some_and(|stored| stored.metadata["annotations"][LAST_APPLIED].is_string())
        };
        if way == Way::KubectlApply
            && let Some(service) = candidates.iter().find(is_of_kubectl)
        {
            return service.clone();
        }
        let wants_stored = match way {
            Way::Post => self.random.chance(5),
            Way::Apply | Way::Prune | Way::Expose | Way::ServerSideApply | Way::KubectlApply => self.random.chance(70),
            Way::WritePart => true,
            _ => self.random.chance(97),
        };
        let mut fitting = candidates.iter();
        let found = fitting.find(|service| self.now.services.contains_key(service) == wants_stored);
        found.unwrap_or(&candidates[0]).clone()
    }

    fn user(&mut self, way: Way, service: &ServiceName) -> User {
        let namespace = NAMESPACES.into_iter().find(|name| *name == service.namespace);
        let is_patch = matches!(way, Way::MergePatch | Way::Expose | Way::JsonPatch | Way::WritePart);
        let is_web = *service == ServiceName::new("shop", "web");
        let other_team = User::Editor(self.random.pick(&NAMESPACES));
        self.random.weighted(&[
            (if way == Way::Confirm { 150 } else { 40 }, User::Admin),
            (50, User::Editor(namespace.expect("a namespace"))),
            (3, other_team),
            (if is_patch { 12 } else { 2 }, User::Maintainer),
            (if is_web && is_patch { 15 } else { 1 }, User::WebOwner),
        ])
    }

    fn with_safeguards(&mut self, mut request: Request) -> Request {
        if self.random.chance(self.profile.percent_forced) {
            request = request.with("ignoreProblems=true");
        }
        if !self.random.chance(12) {
            return request;
        }
        if request.path.ends_with("/changesets") {
            request.body["spec"]["confirmWithin"] = json!("10m");
            return request;
        }
        request.with("confirmWithin=10m")
    }
}

fn manifest(service: &ServiceName, spec: &Value) -> Value {
    let metadata = json!({"namespace": service.namespace, "name": service.name});
    json!({"apiVersion": "guideway.dev/v1alpha1", "kind": "ExposedService", "metadata": metadata, "spec": spec})
}
