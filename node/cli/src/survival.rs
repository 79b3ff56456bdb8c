//! Says whether the sessions of a route survive the loss of their node.

use std::collections::BTreeMap;

use guideway_client::Client;
use guideway_client::nodes::{items, nodes};
use guideway_status::condition::{ACCEPTED, RESOLVED_REFS, SURVIVES_NODE_LOSS};
use serde::Serialize;
use serde_json::Value;

use super::wait::{condition, message};

/// The collections of routes, below the Gateway API's path.
pub(super) const ROUTES: [&str; 3] = ["tcproutes", "udproutes", "tlsroutes"];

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
}

/// `yes (NAT)`, or `no` with the reason.
pub(super) async fn answer(client: &Client, route: &Value) -> String {
    let Some(survival) = RouteSurvival::from_condition(route) else {
        return ONLY_FORWARDED.to_owned();
    };
    // A tenant may not list the nodes.
    let is_alone = nodes(client)
        .await
        .is_ok_and(|nodes| nodes.iter().filter(|node| node.live == Some(true)).count() < 2);
    match survival.survives && is_alone {
        true => format!("no, because no other node is live; the mode is {}", survival.reason),
        false => survival.answer(),
    }
}

/// The message of the route's `SurvivesNodeLoss` condition, if its status is Unknown.
pub(super) fn pending_step(route: &Value) -> Option<&str> {
    let unknown = conditions(route, SURVIVES_NODE_LOSS).find(|found| found["status"] == "Unknown");
    unknown.map(message)
}

/// The answers for the attached routes of a list.
pub(super) fn of_list(list: &Value) -> impl Iterator<Item = RouteSurvival> {
    let has = |route: &Value, name: &'static str| conditions(route, name).any(|found| found["status"] == "True");
    let attached = items(list).filter(move |route| has(route, ACCEPTED));
    attached.filter_map(move |route| {
        // Without a valid backendRef a route has no condition, whatever its mode.
        let proxied = || has(route, RESOLVED_REFS).then(|| RouteSurvival::new(route, false, "Proxy", ONLY_FORWARDED));
        RouteSurvival::from_condition(route).or_else(proxied)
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

fn conditions<'a>(route: &'a Value, name: &'static str) -> impl Iterator<Item = &'a Value> {
    let parents = route["status"]["parents"].as_array().into_iter().flatten();
    parents
        .map(move |parent| condition(parent, name))
        .filter(|found| !found.is_null())
}

impl RouteSurvival {
    fn new(route: &Value, survives: bool, reason: &str, message: &str) -> RouteSurvival {
        let metadata = &route["metadata"];
        let [kind, namespace, name] =
            [&route["kind"], &metadata["namespace"], &metadata["name"]].map(|field| field.as_str().unwrap_or_default());
        RouteSurvival {
            route: format!("{kind} {namespace}/{name}"),
            survives,
            reason: reason.to_owned(),
            message: message.to_owned(),
        }
    }

    /// From the worst of its parents' conditions.
    fn from_condition(route: &Value) -> Option<RouteSurvival> {
        let worst = conditions(route, SURVIVES_NODE_LOSS).min_by_key(|found| found["status"] == "True")?;
        let (survives, reason) = (worst["status"] == "True", worst["reason"].as_str().unwrap_or_default());
        Some(RouteSurvival::new(route, survives, reason, message(worst)))
    }

    fn answer(&self) -> String {
        match self.survives {
            true if self.reason == PARTIAL => format!("yes ({}): {}", self.reason, self.message),
            true => match self.message.split_once("; ") {
                Some((_, exception)) => format!("yes ({}), but {exception}", self.reason),
                None => format!("yes ({})", self.reason),
            },
            false => format!("no ({}): {}", self.reason, self.message),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn route(name: &str, accepted: &str, survival: Option<[&str; 3]>) -> Value {
        let mut conditions = vec![
            json!({"type": ACCEPTED, "status": accepted}),
            json!({"type": RESOLVED_REFS, "status": "True"}),
        ];
        conditions.extend(survival.map(|[status, reason, message]| {
            json!({"type": SURVIVES_NODE_LOSS, "status": status, "reason": reason, "message": message})
        }));
        json!({"kind": "TCPRoute", "metadata": {"namespace": "a", "name": name}, "status": {"parents": [{"conditions": conditions}]}})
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
        let routes: Vec<RouteSurvival> = of_list(&json!({"items": routes})).collect();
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
