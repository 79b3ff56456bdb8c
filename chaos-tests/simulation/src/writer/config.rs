//! The objects of a database, and the edits that operators make to them. Any two of its Backends share a server.

use guideway_resources::meta::Uid;
use guideway_resources::{Kind, ObjectKey};
use guideway_state::Command;
use guideway_state::command::SwitchoverStep;
use serde_json::{Value, json};

use super::SERVERS;
use super::log::Log;
use crate::manifests;

/// The path of the check that only a primary passes. Under [`REPLICA`] only replicas pass, and under any other all servers.
pub(super) const PRIMARY: &str = "/primary";
pub(super) const REPLICA: &str = "/replica";

/// Each Backend has a route of the same name.
#[derive(Debug, Default)]
pub(super) struct Config {
    /// The oldest first.
    backends: Vec<String>,
    /// The routes that have a policy with a check of their own.
    extra_routes: Vec<String>,
    serial: u64,
}

impl Config {
    /// Deletes everything, and creates one Backend. Its check comes last, in a policy.
    pub(super) fn restore(&mut self) -> Command {
        let mut commands = Vec::from_iter((self.serial == 0).then(|| manifests::create(gateway())));
        commands.extend(self.delete_all());
        let name = self.next_name();
        let mut unchecked = backend(&name, 3, None);
        unchecked["spec"]["healthCheck"].take();
        commands.extend([unchecked, route(&name, &name), policy(&name, PRIMARY)].map(|json| self.create(json)));
        self.extra_routes.push(name.clone());
        self.backends.push(name);
        Command::Together(commands)
    }

    /// The commands of `apply --prune` for a new name.
    pub(super) fn rename(&mut self) -> Vec<Command> {
        let deletions = self.delete_all();
        [self.add_backend(3, None), deletions].concat()
    }

    /// A route to the first Backend, whose policy has a check of this path.
    pub(super) fn add_route(&mut self, path: &str) -> Vec<Command> {
        let (name, Some(backend)) = (self.next_name(), self.backends.first().cloned()) else {
            return Vec::new();
        };
        self.extra_routes.push(name.clone());
        Vec::from([route(&name, &backend), policy(&name, path)].map(|json| self.create(json)))
    }

    pub(super) fn add_backend(&mut self, lease_seconds: u64, omitted: Option<usize>) -> Vec<Command> {
        let name = self.next_name();
        self.backends.push(name.clone());
        Vec::from([backend(&name, lease_seconds, omitted), route(&name, &name)].map(|json| self.create(json)))
    }

    /// Its commands are applied as one change, or one at a time.
    pub(super) fn random_edit(&mut self, log: &mut Log) -> Vec<Command> {
        let (seconds, omitted) = (1 + log.below(5), Some(log.index_below(2 * SERVERS)));
        let chosen = self.backends[log.index_below(self.backends.len())].clone();
        let edited = backend(&chosen, seconds, omitted);
        let commands = match log.below(7) {
            _ if self.backends.len() + self.extra_routes.len() > 4 => self.rename(),
            0 => self.rename(),
            1 => [self.delete_all(), self.add_backend(seconds, omitted)].concat(),
            2 => self.add_backend(seconds, omitted),
            3 => self.add_route([PRIMARY, REPLICA, "/health"][log.index_below(3)]),
            4 => {
                let mut plain = edited.clone();
                plain["spec"]["singleWriter"].take();
                vec![manifests::replace(plain), manifests::replace(edited)]
            }
            5 => vec![delete(Kind::Backend, &chosen), self.create(edited)],
            _ => vec![manifests::replace(edited)],
        };
        match log.below(2) {
            0 => vec![Command::Together(commands)],
            _ => commands,
        }
    }

    /// A step for the newest Backend.
    pub(super) fn switchover(&self, name: &str, step: SwitchoverStep) -> Command {
        Command::Switchover {
            backend: key(Kind::Backend, self.backends.last().map_or("", String::as_str)),
            name: name.to_owned(),
            step,
        }
    }

    fn delete_all(&mut self) -> Vec<Command> {
        let (backends, extra) = (
            std::mem::take(&mut self.backends),
            std::mem::take(&mut self.extra_routes),
        );
        let routes = backends
            .iter()
            .chain(extra.iter().filter(|name| !backends.contains(name)));
        let routes = routes.map(|name| delete(Kind::TcpRoute, name));
        let policies = extra.iter().map(|name| delete(Kind::BackendTrafficPolicy, name));
        (routes
            .chain(policies)
            .chain(backends.iter().map(|name| delete(Kind::Backend, name))))
        .collect()
    }

    /// Later names sort later, so that they count as younger within one second too.
    fn next_name(&mut self) -> String {
        self.serial += 1;
        format!("db{:04}", self.serial)
    }

    fn create(&mut self, json: Value) -> Command {
        Command::Create {
            object: manifests::object(json),
            uid: Uid(self.next_name()),
        }
    }
}

fn key(kind: Kind, name: &str) -> ObjectKey {
    ObjectKey {
        kind,
        namespace: "default".to_owned(),
        name: name.to_owned(),
    }
}

fn delete(kind: Kind, name: &str) -> Command {
    Command::Delete {
        key: key(kind, name),
        expected: None,
        uid: None,
    }
}

/// The simulation has no pings, so its check is as quick as those are.
fn check(path: &str) -> Value {
    json!({"active": {"type": "HTTP", "http": {"path": path}, "interval": "500ms", "timeout": "500ms"}})
}

fn backend(name: &str, lease_seconds: u64, omitted: Option<usize>) -> Value {
    let weights = (0..SERVERS)
        .filter(|number| Some(*number) != omitted)
        .map(|number| (number, 1));
    let mut backend = manifests::backend(&weights.collect());
    backend["metadata"]["name"] = name.into();
    backend["spec"]["healthCheck"] = check(PRIMARY);
    backend["spec"]["singleWriter"] = json!({"leaseDuration": format!("{lease_seconds}s")});
    backend
}

fn gateway() -> Value {
    json!({
        "kind": "Gateway",
        "metadata": {"name": "g", "namespace": "default"},
        "spec": {"gatewayClassName": "guideway", "listeners": [{"name": "sql", "port": 5432, "protocol": "TCP"}]},
    })
}

fn route(name: &str, backend: &str) -> Value {
    let backend = json!({"group": "guideway.dev", "kind": "Backend", "name": backend});
    json!({
        "kind": "TCPRoute",
        "metadata": {"name": name, "namespace": "default"},
        "spec": {"parentRefs": [{"name": "g"}], "rules": [{"backendRefs": [backend]}]},
    })
}

fn policy(route: &str, path: &str) -> Value {
    let target = json!({"group": "gateway.networking.k8s.io", "kind": "TCPRoute", "name": route});
    json!({
        "kind": "BackendTrafficPolicy",
        "metadata": {"name": route, "namespace": "default"},
        "spec": {"targetRefs": [target], "healthCheck": check(path)},
    })
}
