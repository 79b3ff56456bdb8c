//! Turns the difference between two states into log lines. No I/O and no clock.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use guideway_resources::object::spec_equal;
use guideway_resources::{Kind, ObjectKey};
use guideway_state::State;
use guideway_state::state::{Change, ChangeKind};

/// Maximum lines of each category for one comparison; the rest are counted in one more line.
const MAX_LINES: usize = 50;

/// Endpoints that are down, by route, each with the reason.
type Down<'a> = BTreeMap<&'a ObjectKey, BTreeMap<SocketAddr, &'a str>>;

/// Remembers the last state that was logged.
pub(super) struct Tracker {
    state: Arc<State>,
    /// Routes of `state` that have no endpoint up.
    unavailable: BTreeSet<ObjectKey>,
}

impl Tracker {
    /// Starts from `state`, about which nothing is logged.
    pub(super) fn new(state: Arc<State>) -> Tracker {
        let kinds = [Kind::TcpRoute, Kind::UdpRoute, Kind::TlsRoute].into_iter();
        let routes = kinds
            .flat_map(|kind| state.list(kind, None, None))
            .map(|route| route.key());
        let unavailable = routes.filter(|route| is_unavailable(&state, route)).collect();
        Tracker { state, unavailable }
    }

    /// The lines for everything that changed up to `state`.
    pub(super) fn advance(&mut self, state: Arc<State>) -> Vec<String> {
        let mut lines = configuration_lines(&self.state, &state);
        let same_health = state.has_health_of(&self.state);
        if !same_health {
            lines.extend(bounded(endpoint_lines(&self.state, &state), "endpoint state changes"));
        }
        if !same_health || !state.has_pools_of(&self.state) {
            // Any other route has the same pool as before, which had an endpoint up, and none that is down.
            let candidates = (state.routes_with_other_pools(&self.state))
                .chain(&self.unavailable)
                .chain(down_endpoints(&state).into_keys());
            let unavailable = candidates
                .filter(|route| is_unavailable(&state, route))
                .cloned()
                .collect();
            let routes = route_lines(&self.unavailable, &unavailable, &state);
            lines.extend(bounded(routes, "route availability changes"));
            self.unavailable = unavailable;
        }
        self.state = state;
        lines
    }
}

fn configuration_lines(before: &State, after: &State) -> Vec<String> {
    let Ok(changes) = after.changes_since(before.revision()) else {
        // The node installed a snapshot, or more changes arrived at once than the state retains.
        return vec![format!(
            "configuration advanced from revision {} to {}; the individual changes are not available",
            before.revision(),
            after.revision()
        )];
    };
    let lines = changes.filter_map(|change| {
        let action = verb(change)?;
        Some(format!("configuration changed: {} {action}", change.object.key()))
    });
    bounded(lines.collect(), "configuration changes")
}

/// `None` for a change that is not configuration: a status update, or a FloatingAddress, which the cluster maintains.
fn verb(change: &Change) -> Option<&'static str> {
    if change.object.kind() == Kind::FloatingAddress {
        return None;
    }
    match change.kind {
        ChangeKind::Added => Some("created"),
        ChangeKind::Deleted => Some("deleted"),
        ChangeKind::Modified => {
            let before = change.before.as_ref()?;
            let (old, new) = (before.meta(), change.object.meta());
            let same_metadata = old.labels == new.labels && old.annotations == new.annotations;
            (!same_metadata || !spec_equal(before, &change.object)).then_some("updated")
        }
    }
}

fn endpoint_lines(before: &State, after: &State) -> Vec<String> {
    let (was_down, is_down) = (down_endpoints(before), down_endpoints(after));
    let routes: BTreeSet<&ObjectKey> = was_down.keys().chain(is_down.keys()).copied().collect();
    let none = BTreeMap::new();
    let mut lines = Vec::new();
    for route in routes {
        let old = was_down.get(route).unwrap_or(&none);
        let new = is_down.get(route).unwrap_or(&none);
        if old.keys().eq(new.keys()) {
            continue;
        }
        let (checked, count) = (checked_endpoints(after, route), count_up(after, route));
        for (endpoint, reason) in new {
            if !old.contains_key(endpoint) {
                lines.push(format!("endpoint {endpoint} of {route} is DOWN: {reason} ({count})"));
            }
        }
        // An endpoint that was removed, or is no longer checked, has not come up.
        for endpoint in old.keys() {
            if !new.contains_key(endpoint) && checked.contains(endpoint) {
                lines.push(format!(
                    "endpoint {endpoint} of {route} is UP: health check passed ({count})"
                ));
            }
        }
    }
    lines
}

fn down_endpoints(state: &State) -> Down<'_> {
    let mut down = Down::new();
    for (watched, verdict) in state.verdicts().filter(|(_, verdict)| verdict.down) {
        for route in state.routes_of_target(watched) {
            let endpoints = down.entry(route).or_default();
            endpoints.insert(watched.endpoint, verdict.reason.as_str());
        }
    }
    down
}

fn route_lines(before: &BTreeSet<ObjectKey>, after: &BTreeSet<ObjectKey>, state: &State) -> Vec<String> {
    let lost = after
        .difference(before)
        .map(|route| format!("{route} has no endpoint available ({})", count_up(state, route)));
    let regained = before
        .difference(after)
        .filter(|route| state.pool_number(route).is_some())
        .map(|route| format!("{route} has an endpoint available again ({})", count_up(state, route)));
    lost.chain(regained).collect()
}

/// Whether a route has a pool, but no endpoint up in it.
fn is_unavailable(state: &State, route: &ObjectKey) -> bool {
    state.pool_number(route).is_some() && matches!(state.endpoints_up(route), Some((0, _)))
}

fn checked_endpoints(state: &State, route: &ObjectKey) -> BTreeSet<SocketAddr> {
    let checks = state.check_targets_of(route);
    checks.iter().map(|watched| watched.endpoint).collect()
}

/// `2 of 3 endpoints up`
fn count_up(state: &State, route: &ObjectKey) -> String {
    let (up, total) = state.endpoints_up(route).unwrap_or_default();
    // That total omits an endpoint that has recovered and waits for the next table change.
    let total = total.max(checked_endpoints(state, route).len());
    format!("{up} of {total} endpoints up")
}

fn bounded(mut lines: Vec<String>, what: &str) -> Vec<String> {
    if lines.len() > MAX_LINES {
        let omitted = lines.len() - MAX_LINES;
        lines.truncate(MAX_LINES);
        lines.push(format!("{omitted} more {what} not logged"));
    }
    lines
}

#[cfg(test)]
mod tests {
    use guideway_plan::health::LocalHealth;
    use guideway_plan::{Incarnation, NodeId};
    use guideway_state::Command;
    use serde_json::json;

    use super::*;
    use crate::fixture::{NOW, apply, bring_up, create, facts, founded_by};

    fn cluster() -> State {
        let mut state = founded_by(facts("one"));
        bring_up(&mut state, NOW, &["one"]);
        state
    }

    /// Creates a Backend with two checked endpoints, a Gateway and a TCPRoute, all named `db`.
    fn configure(state: &mut State) {
        let backend = json!({
            "endpoints": [{"ip": "10.0.0.1", "port": 5432}, {"ip": "10.0.0.2", "port": 5432}],
            "healthCheck": {"active": {"interval": "100ms", "timeout": "2s"}}
        });
        let gateway = json!({
            "gatewayClassName": "guideway",
            "listeners": [{"name": "db", "protocol": "TCP", "port": 5432}]
        });
        let route = json!({
            "parentRefs": [{"name": "db"}],
            "rules": [{"backendRefs": [{"group": "guideway.dev", "kind": "Backend", "name": "db"}]}]
        });
        create(state, Kind::Backend, "db", &backend);
        create(state, Kind::Gateway, "db", &gateway);
        create(state, Kind::TcpRoute, "db", &route);
    }

    fn vote(state: &mut State, index: usize, up: bool) {
        let watched = state
            .check_targets()
            .nth(index)
            .expect("the endpoint is checked")
            .clone();
        let reason = if up { "" } else { "connection refused" }.to_owned();
        let report = Command::ReportHealth {
            node: NodeId(1),
            incarnation: Incarnation(1),
            changes: vec![(watched, Some(LocalHealth::new(up, reason)))],
        };
        apply(state, NOW, report);
    }

    #[test]
    fn only_configuration_changes_are_logged() {
        let mut state = cluster();
        let mut tracker = Tracker::new(Arc::new(state.clone()));
        // Attaching the route also updates the status of the Gateway.
        configure(&mut state);
        assert_eq!(
            tracker.advance(Arc::new(state.clone())),
            [
                "configuration changed: Backend default/db created",
                "configuration changed: Gateway default/db created",
                "configuration changed: TCPRoute default/db created",
            ]
        );
        assert!(tracker.advance(Arc::new(state)).is_empty());
    }

    #[test]
    fn large_change_is_summarized() {
        let mut state = cluster();
        let mut tracker = Tracker::new(Arc::new(state.clone()));
        let spec = json!({"endpoints": [{"ip": "10.0.0.1", "port": 80}]});
        for number in 0..MAX_LINES + 7 {
            create(&mut state, Kind::Backend, &format!("b{number}"), &spec);
        }
        let lines = tracker.advance(Arc::new(state));
        assert_eq!(lines[MAX_LINES..], ["7 more configuration changes not logged"]);
    }

    #[test]
    fn availability_transitions_are_logged() {
        let mut state = cluster();
        configure(&mut state);
        let mut tracker = Tracker::new(Arc::new(state.clone()));
        let mut step = |index: usize, up: bool| {
            vote(&mut state, index, up);
            tracker.advance(Arc::new(state.clone()))
        };
        assert_eq!(
            step(0, false),
            ["endpoint 10.0.0.1:5432 of TCPRoute default/db is DOWN: connection refused (1 of 2 endpoints up)"]
        );
        assert_eq!(
            step(1, false),
            [
                "endpoint 10.0.0.2:5432 of TCPRoute default/db is DOWN: connection refused (0 of 2 endpoints up)",
                "TCPRoute default/db has no endpoint available (0 of 2 endpoints up)",
            ]
        );
        assert_eq!(
            step(0, true),
            [
                "endpoint 10.0.0.1:5432 of TCPRoute default/db is UP: health check passed (1 of 2 endpoints up)",
                "TCPRoute default/db has an endpoint available again (1 of 2 endpoints up)",
            ]
        );
    }
}
