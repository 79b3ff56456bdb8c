//! Compares the states before and after a write. The cost is proportional to the routes that the write affects.

use std::collections::BTreeSet;
use std::net::IpAddr;

use guideway_compiler::record;
use guideway_plan::Explanation;
use guideway_plan::diagnosis::Cause;
use guideway_plan::node::BindAddress;
use guideway_resources::kind::Kind;
use guideway_resources::mirror::source_of;
use guideway_resources::name::Name;
use guideway_resources::object::{Object, ObjectKey, spec_equal};
use guideway_resources::settings::ForwardingMode;
use guideway_status::backend_traffic;
use guideway_status::condition::enumerate;
use guideway_status::listener::terminates;
use guideway_status::owner::Owner;
use guideway_status::view::StateView;

use super::affected::affected_routes;
use super::route::has_mode;
use super::{Problem, frontends, leftovers, overrides, removed_frontends, route_problems};
use crate::history::Frontend;
use crate::state::State;

/// The effect of a write on the routes, as far as the configuration decides it.
#[derive(Clone, Debug, Default)]
pub struct ChangeEffect {
    /// One sentence for each thing that it stops.
    pub losses: Vec<String>,
    /// The losses other than the frontends that the write itself removes.
    pub unintended: Vec<String>,
    /// The routes that the configuration keeps down and did not before, including new ones.
    pub stopped: Vec<(ObjectKey, Problem)>,
    /// The frontends that it takes from routes.
    pub lost: Vec<(ObjectKey, Frontend)>,
    /// One sentence for each setting that is overridden, and for each older Drain, Ban or policy that applies to something new.
    pub notes: Vec<String>,
    /// The frontends that it takes from routes which then show no problem themselves.
    pub removed: Vec<(ObjectKey, Frontend)>,
    /// The routes that must serve after it: the affected ones, except those that the configuration kept down before too.
    pub routes: BTreeSet<ObjectKey>,
}

impl ChangeEffect {
    /// `after` must descend from `before`.
    pub fn between(before: &State, after: &State) -> ChangeEffect {
        let mut effect = ChangeEffect::default();
        let affected = affected_routes(before, after);
        for route in &affected {
            effect.add_route(before, after, route);
        }
        effect.add_addresses(before, after, &affected);
        effect.notes = [
            overrides::between(before, after, &affected),
            leftovers::met(before, after),
        ]
        .concat();
        effect
    }

    /// Adds a loss that the write does not ask for.
    fn add_loss(&mut self, loss: String) {
        self.unintended.push(loss.clone());
        self.losses.push(loss);
    }

    fn add_route(&mut self, before: &State, after: &State, route: &ObjectKey) {
        let [old, new] = [before, after].map(|state| configured_problems(state, route));
        let [was_down, is_down] = [&old, &new].map(|problems| problems.iter().any(|problem| problem.is_down));
        if after.get(route).is_some() && (is_written(before, after, route) || !(was_down && is_down)) {
            self.routes.insert(route.clone());
        }
        if !was_down && let Some(problem) = new.iter().find(|problem| problem.is_down) {
            self.stopped.push((route.clone(), problem.clone()));
        }
        if was_down || before.get(route).is_none() {
            return;
        }
        let is_new = |problem: &&Problem| problem.is_down || old.iter().all(|known| known.reason != problem.reason);
        if let Some(problem) = new.iter().find(is_new) {
            let extent = if is_down { "" } else { " some clients" };
            self.add_loss(format!(
                "{} stops serving{extent}: {}",
                before.subject_of(route),
                problem.explanation
            ));
        }
        if !is_down && keeps_only_down_endpoints(before, after, route) {
            self.add_loss(format!(
                "{} stops serving: every endpoint that keeps a weight fails its health check",
                before.subject_of(route)
            ));
        }
        if !is_down || is_unmirrored(after, route) {
            self.add_frontends(before, after, route);
        }
    }

    fn add_frontends(&mut self, before: &State, after: &State, route: &ObjectKey) {
        let mut lost = Vec::from_iter(frontends::of_route(before, route));
        if !is_unmirrored(after, route) {
            let serves =
                |other: &ObjectKey| other == route || configured_problems(after, other).iter().all(|one| !one.is_down);
            lost.retain(|frontend| !frontends::successor(after, route, frontend).is_some_and(serves));
            if lost.is_empty() {
                return;
            }
            let loss = format!("{} stops serving {}", before.subject_of(route), enumerate(&lost, ", "));
            match writes_frontends(before, after, route) {
                true => self.losses.push(loss),
                false => self.add_loss(loss),
            }
            self.lost
                .extend(lost.iter().map(|frontend| (route.clone(), frontend.clone())));
        }
        // Correcting a mistyped port removes a frontend too, but the route's traffic was that of the original.
        let reported = |state| {
            removed_frontends(state, before.time())
                .filter(|one| one.route == *route)
                .count()
        };
        if reported(after) >= reported(before) {
            self.removed
                .extend(lost.into_iter().map(|frontend| (route.clone(), frontend)));
        }
    }

    fn add_addresses(&mut self, before: &State, after: &State, affected: &BTreeSet<ObjectKey>) {
        for address in before
            .api_addresses()
            .filter(|old| after.api_addresses().all(|new| new != *old))
        {
            self.add_loss(format!("the API stops serving {address}"));
        }
        let nat = affected.iter().filter(|route| {
            has_mode(before, route, ForwardingMode::Nat) || has_mode(before, route, ForwardingMode::Auto)
        });
        let nat: Vec<&ObjectKey> = nat.collect();
        if nat.is_empty() {
            return;
        }
        let kept = after.source_addresses();
        let gone = before
            .source_addresses()
            .into_keys()
            .filter(|address| !kept.contains_key(address));
        let gone: Vec<IpAddr> = gone.collect();
        if !gone.is_empty() {
            self.add_loss(format!(
                "open NAT sessions break if they use a removed source address ({}): {}",
                enumerate(&gone, ", "),
                enumerate(&nat, ", ")
            ));
        }
    }
}

fn is_written(before: &State, after: &State, key: &ObjectKey) -> bool {
    let versions = before.get(key).zip(after.get(key));
    versions.is_none_or(|(old, new)| !spec_equal(old, new))
}

/// Whether the write changes or deletes a route or the owner of one of its listeners, and so says where the route is reached.
fn writes_frontends(before: &State, after: &State, route: &ObjectKey) -> bool {
    let points = before.index().attachments_of(route);
    is_written(before, after, route) || points.iter().any(|(point, _)| is_written(before, after, &point.owner))
}

/// The problems that follow from the configuration, including some that otherwise show only once the nodes have acted on it.
fn configured_problems(state: &State, route: &ObjectKey) -> Vec<Problem> {
    let mut problems = route_problems(state, route);
    problems.retain(|problem| !problem.is_observed);
    problems.extend(unforwardable_listener(state, route));
    problems.extend(missing_source_addresses(state, route));
    if is_unmirrored(state, route) {
        problems.push(Problem::down(
            "NotMirrored",
            Explanation::new("its namespace is not in spec.namespaces of its KubernetesSource", ""),
        ));
    }
    problems.sort_by_key(|problem| !problem.is_down);
    problems
}

fn unforwardable_listener(state: &State, route: &ObjectKey) -> Option<Problem> {
    if !has_mode(state, route, ForwardingMode::Nat) && !has_mode(state, route, ForwardingMode::DirectReturn) {
        return None;
    }
    let reason = Cause::ForwardingNotSupported.reason();
    if let Some(message) = tls_obstacle(state, route) {
        return Some(Problem::down(reason, message));
    }
    let has_address = |frontend: &Frontend| match frontend.socket.address {
        BindAddress::Exactly(address) => !address.is_loopback() && !address.is_unspecified(),
        BindAddress::NodeDefault => false,
    };
    let frontends = frontends::of_route(state, route);
    let message = Explanation::new(
        "kernel forwarding needs a Gateway with its own address",
        "give it one from an IPAddressPool",
    );
    (!frontends.iter().all(has_address)).then(|| Problem {
        is_down: !frontends.iter().any(has_address),
        ..Problem::degraded(reason, message)
    })
}

/// Only NAT takes over a connection that began in the proxy, and only if its TLS is passed through.
fn tls_obstacle(state: &State, route: &ObjectKey) -> Option<Explanation> {
    if route.kind != Kind::TlsRoute {
        return None;
    }
    let points = state.index().attachments_of(route);
    let is_terminated = points.iter().all(|(point, _)| {
        let listeners = Owner::of(state, &point.owner).map_or(&[][..], |owner| owner.listeners);
        (listeners.iter()).any(|listener| listener.name == point.listener && terminates(listener))
    });
    if is_terminated {
        return Some(Explanation::new(
            "a listener that terminates TLS needs the proxy",
            "set forwarding.mode to Proxy",
        ));
    }
    has_mode(state, route, ForwardingMode::DirectReturn).then(|| {
        Explanation::new(
            "DirectReturn cannot serve a TLS or QUIC listener",
            "set forwarding.mode to NAT or Proxy",
        )
    })
}

fn missing_source_addresses(state: &State, route: &ObjectKey) -> Option<Problem> {
    if !has_mode(state, route, ForwardingMode::Nat)
        || backend_traffic::preserves_client_address(state, &state.route(route)?)
    {
        return None;
    }
    let (sources, nodes) = (state.source_addresses(), state.serving_nodes().count());
    frontends::of_route(state, route).iter().find_map(|frontend| {
        let BindAddress::Exactly(address) = frontend.socket.address else {
            return None;
        };
        let found = sources
            .keys()
            .filter(|source| source.is_ipv4() == address.is_ipv4())
            .count();
        let message = Explanation::new(
            format!("NAT on {address} needs a source address for each of the {nodes} nodes, and there are {found}"),
            "add them to an IPAddressPool with purpose Source",
        );
        let is_own_source = found == 0 && state.is_announced(address);
        (found < nodes && !is_own_source).then(|| Problem {
            is_down: found == 0,
            ..Problem::degraded("PortNotBound", message)
        })
    })
}

/// Whether the route's KubernetesSource is about to delete it.
fn is_unmirrored(state: &State, route: &ObjectKey) -> bool {
    let name = state.get(route).and_then(|object| source_of(object.meta()));
    match name.and_then(|name| state.get(&Name::new("", name).key(Kind::KubernetesSource))) {
        Some(Object::KubernetesSource(source)) => {
            !source.spec.namespaces.is_empty() && !source.spec.namespaces.contains(&route.namespace)
        }
        _ => false,
    }
}

/// Whether a write takes the last healthy endpoint from a route, as the promotion of a canary that is down does.
fn keeps_only_down_endpoints(before: &State, after: &State, route: &ObjectKey) -> bool {
    let down = before.down_endpoints(route);
    // The list may have no down endpoint at all, since it leaves them out unless the Backend fails open.
    let has_healthy = |state: &State| {
        let targets = state.pool(route).map_or(&[][..], |pool| pool.wanted());
        record::endpoints(targets).any(|endpoint| !down.contains(&endpoint))
    };
    !down.is_empty() && !after.down_endpoints(route).is_empty() && has_healthy(before) && !has_healthy(after)
}
