//! Says whether the sessions of a route survive the loss of their node.

use std::collections::BTreeMap;

use guideway_client::Client;
use guideway_client::nodes::nodes;
use guideway_resources::meta::{Condition, ConditionStatus, ObjectMeta};
use guideway_resources::resource::RouteStatus;
use guideway_status::condition::{ACCEPTED, PROXIED_CONNECTIONS, RESOLVED_REFS, SURVIVES_NODE_LOSS};
use serde::{Deserialize, Serialize};

/// The kinds of routes, and their collections below the Gateway API's path.
pub(super) const ROUTES: [(&str, &str); 3] = [
    ("TCPRoute", "tcproutes"),
    ("UDPRoute", "udproutes"),
    ("TLSRoute", "tlsroutes"),
];

/// The part that all kinds of routes have.
#[derive(Debug, Deserialize)]
pub(super) struct Route {
    pub(super) metadata: ObjectMeta,
    #[serde(default)]
    status: RouteStatus,
}

/// The routes that the text of `guideway status` names for each answer.
const MAX_NAMED: usize = 10;
const NAMED_PER_LINE: usize = 4;

const ONLY_FORWARDED: &str = "only with a forwarding mode other than Proxy, such as Auto";

/// The reason of a route whose sessions are proxied on some of its addresses.
const PARTIAL: &str = "Partial";

/// The answer for one route.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct RouteSurvival {
    /// Kind, namespace and name.
    route: String,
    survives: bool,
    reason: String,
    message: String,
    /// Says how many of its open connections would not survive.
    #[serde(skip)]
    exception: Option<String>,
}

/// `yes (NAT)`, or `no` with the reason.
pub(super) async fn answer(client: &Client, route: &Route) -> String {
    let Some(survival) = RouteSurvival::from_condition("", route) else {
        return ONLY_FORWARDED.to_owned();
    };
    // A tenant may not list the nodes.
    let is_alone = nodes(client)
        .await
        .is_ok_and(|nodes| nodes.iter().filter(|node| node.live).count() < 2);
    match survival.survives && is_alone {
        true => format!("no, because no other node is live; the mode is {}", survival.reason),
        false => survival.answer(),
    }
}

/// The message of the route's `SurvivesNodeLoss` condition, if its status is Unknown.
pub(super) fn pending_step(route: &Route) -> Option<&str> {
    let unknown = route
        .conditions(SURVIVES_NODE_LOSS)
        .find(|found| found.status == ConditionStatus::Unknown)?;
    Some(&unknown.message)
}

/// The answers for the attached routes of a list.
pub(super) fn of_list(kind: &str, routes: &[Route]) -> impl Iterator<Item = RouteSurvival> {
    let attached = routes.iter().filter(|route| route.has(ACCEPTED));
    attached.filter_map(move |route| {
        // Without a valid backendRef a route has no condition, whatever its mode.
        let proxied = || {
            route
                .has(RESOLVED_REFS)
                .then(|| RouteSurvival::new(kind, route, false, "Proxy", ONLY_FORWARDED))
        };
        RouteSurvival::from_condition(kind, route).or_else(proxied)
    })
}

/// The section of `guideway status`: one line for each answer, with its routes below it.
pub(super) fn summary(routes: &[RouteSurvival], live_nodes: usize) -> String {
    if routes.is_empty() {
        return String::new();
    }
    if live_nodes < 2 {
        return "\nNo session survives the loss of its node, because no other node is live.\n".to_owned();
    }
    let mut groups: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for route in routes {
        groups.entry(route.answer()).or_default().push(&route.route);
    }
    let surviving = routes
        .iter()
        .filter(|route| route.survives && route.reason != PARTIAL)
        .count();
    let mut text = format!(
        "\nRoutes whose sessions survive the loss of a node: {surviving} of {}.\n",
        routes.len()
    );
    for (answer, mut names) in groups {
        let more = match names.len().saturating_sub(MAX_NAMED) {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        names.truncate(MAX_NAMED);
        let names = Vec::from_iter(
            names
                .chunks(NAMED_PER_LINE)
                .map(|line| format!("    {}", line.join(", "))),
        );
        let names = names
            .iter()
            .enumerate()
            .map(|(index, line)| format!("{line}{}", if index + 1 < names.len() { "," } else { &more }));
        for line in std::iter::once(format!("  {answer}")).chain(names) {
            text += &(line.replace(char::is_control, " ") + "\n");
        }
    }
    text
}

impl Route {
    fn conditions(&self, name: &'static str) -> impl Iterator<Item = &Condition> {
        let all = self.status.parents.iter().flat_map(|parent| &parent.conditions);
        all.filter(move |condition| condition.condition_type == name)
    }

    fn has(&self, name: &'static str) -> bool {
        self.conditions(name).any(|found| found.status == ConditionStatus::True)
    }
}

impl RouteSurvival {
    fn new(kind: &str, route: &Route, survives: bool, reason: &str, message: &str) -> RouteSurvival {
        RouteSurvival {
            route: format!("{kind} {}/{}", route.metadata.namespace, route.metadata.name),
            survives,
            reason: reason.to_owned(),
            message: message.to_owned(),
            exception: route
                .conditions(PROXIED_CONNECTIONS)
                .next()
                .map(|found| found.message.clone()),
        }
    }

    /// From the worst of its parents' conditions.
    fn from_condition(kind: &str, route: &Route) -> Option<RouteSurvival> {
        let worst = route
            .conditions(SURVIVES_NODE_LOSS)
            .min_by_key(|found| found.status == ConditionStatus::True)?;
        let survives = worst.status == ConditionStatus::True;
        Some(RouteSurvival::new(kind, route, survives, &worst.reason, &worst.message))
    }

    fn answer(&self) -> String {
        match (self.survives, &self.exception) {
            (true, _) if self.reason == PARTIAL => format!("yes ({}): {}", self.reason, self.message),
            (true, Some(exception)) => format!("yes ({}), but {exception}", self.reason),
            (true, None) => format!("yes ({})", self.reason),
            (false, _) => format!("no ({}): {}", self.reason, self.message),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn route(name: &str, accepted: &str, survival: Option<[&str; 3]>) -> Route {
        let condition = |kind: &str, [status, reason, message]: [&str; 3]| json!({"type": kind, "status": status, "reason": reason, "message": message, "lastTransitionTime": "2026-01-01T00:00:00Z"});
        let mut conditions = vec![
            condition(ACCEPTED, [accepted, "", ""]),
            condition(RESOLVED_REFS, ["True", "", ""]),
        ];
        conditions.extend(survival.map(|survival| condition(SURVIVES_NODE_LOSS, survival)));
        conditions.extend((name == "early").then(|| condition(PROXIED_CONNECTIONS, ["True", "Open", "2 are proxied"])));
        let parent =
            json!({"parentRef": {"name": "g"}, "controllerName": "guideway.dev/test", "conditions": conditions});
        let route = json!({"metadata": {"namespace": "a", "name": name}, "status": {"parents": [parent]}});
        serde_json::from_value(route).expect("a route")
    }

    #[test]
    fn summary_groups_attached_routes_by_answer() {
        let mut routes = vec![
            route("nat", "True", Some(["True", "NAT", "forwarded"])),
            route("fallback", "True", Some(["False", "Proxy", "LRO\nis on"])),
            route("early", "True", Some(["True", "NAT", "forwarded; 2 are proxied"])),
            route("ipv4", "True", Some(["True", PARTIAL, "IPv6 is proxied"])),
            route("unattached", "False", None),
        ];
        routes.extend((0..12).map(|number| route(&format!("p{number}"), "True", None)));
        let routes: Vec<RouteSurvival> = of_list("TCPRoute", &routes).collect();
        let text = summary(&routes, 3);
        for part in [
            "loss of a node: 2 of 16.\n",
            "  yes (NAT), but 2 are proxied\n    TCPRoute a/early\n",
            "  yes (NAT)\n    TCPRoute a/nat\n",
            "  no (Proxy): LRO is on\n    TCPRoute a/fallback\n",
            "such as Auto\n    TCPRoute a/p0, ",
            "TCPRoute a/p9 and 2 more\n",
        ] {
            assert!(text.contains(part), "no {part:?} in {text}");
        }
        assert!(summary(&routes, 1).contains("no other node is live"));
    }
}
