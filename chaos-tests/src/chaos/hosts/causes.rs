//! The causes that a node names: what `guideway status`, the conditions and the alerts are made of.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::api::Api;

const LISTS: [&str; 6] = [
    "guideway.dev/v1alpha1/nodes",
    "guideway.dev/v1alpha1/floatingaddresses",
    "gateway.networking.k8s.io/v1/gateways",
    "gateway.networking.k8s.io/v1/tcproutes",
    "gateway.networking.k8s.io/v1/tlsroutes",
    "gateway.networking.k8s.io/v1/udproutes",
];

/// The condition of a route's diagnosis. It stays for two minutes on a node that gets no more traffic.
pub(super) const DIAGNOSIS: &str = "guideway.dev/Healthy";

/// Conditions that are `True` while all is well.
const CONDITIONS: [&str; 4] = ["Announced", "FailoverReady", "Programmed", DIAGNOSIS];

/// Each cause as object and reason. Reads the node's local state, which needs no quorum.
pub(super) fn read(api: &Api) -> Result<BTreeSet<String>, String> {
    let mut causes = BTreeSet::new();
    for list in LISTS {
        let response = api.get(&format!("/apis/{list}?resourceVersion=0"));
        let response = response.map_err(|error| error.to_string())?;
        if !response.is_success() {
            return Err(response.text());
        }
        for object in elements(&response.json()["items"]) {
            let (name, status) = (&object["metadata"]["name"], &object["status"]);
            let parents = elements(&status["parents"]).flat_map(|parent| elements(&parent["conditions"]));
            let failed = parents.chain(elements(&status["conditions"])).filter(|condition| {
                condition["status"] == "False" && CONDITIONS.iter().any(|kind| condition["type"] == *kind)
            });
            let problems = failed.chain(elements(&status["hostProblems"]));
            causes.extend(problems.map(|problem| {
                let kind = problem["type"].as_str().unwrap_or("host problem");
                format!("{kind} of {name}: {}", problem["reason"])
            }));
            causes.extend((status["live"] == false).then(|| format!("{name}: not live")));
        }
    }
    Ok(causes)
}

fn elements(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
