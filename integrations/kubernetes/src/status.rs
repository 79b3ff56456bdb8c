//! Computes the JSON merge patch that brings an object's status in Kubernetes up to date.
//!
//! Other controllers' conditions and entries keep their content and position, so two controllers never undo each other's writes.

use guideway_resources::meta::Timestamp;
use guideway_resources::resource::CONTROLLER_NAME;
use guideway_resources::{Kind, Object, ObjectKey};
use guideway_status::condition::CLIENT_ADDRESS_PRESERVED;
use serde_json::{Map, Value, json};

use crate::remote::{Remote, items, parent, text};
use crate::selection::Problem;

/// The Gateway API's condition types, which belong to the controller that serves the object.
const STANDARD_TYPES: [&str; 8] = [
    "Accepted",
    "Programmed",
    "ResolvedRefs",
    "Conflicted",
    "OverlappingTLSConfig",
    "InsecureFrontendValidationMode",
    "PartiallyInvalid",
    "SupportedVersion",
];

const LOAD_BALANCER_READY: &str = "guideway.dev/LoadBalancerReady";

/// The outcome of mirroring an object.
pub(crate) enum Verdict<'a> {
    /// This is its current copy.
    Mirrored(&'a Object),
    /// Its current version is not mirrored; an older one may be.
    Rejected(&'a Problem, Option<&'a Object>),
    NotOurs,
    /// It is Guideway's, and its source disconnects.
    Released,
}

/// The fields of `status` to patch; `None` if it is up to date.
pub(crate) fn patch(
    remote: &Remote,
    verdict: &Verdict<'_>,
    is_selected: &dyn Fn(&ObjectKey) -> bool,
    now: Timestamp,
) -> Option<Value> {
    let ours = match verdict {
        Verdict::Mirrored(stored) => status_of(stored),
        Verdict::Rejected(problem, stored) => rejection(remote, problem, *stored, now),
        Verdict::NotOurs | Verdict::Released => Value::Null,
    };
    let (old, kind) = (&remote.status, remote.key.kind);
    let mut patch = Map::new();
    let mut set = |field: &str, value: Value| {
        if !is_same(&old[field], &value) {
            patch.insert(field.to_owned(), value);
        }
    };
    match kind {
        Kind::TcpRoute | Kind::UdpRoute | Kind::TlsRoute => {
            // A parent of another controller may have the name of a local Gateway.
            let is_wanted = |entry: &&Value| {
                parent(&entry["parentRef"], &remote.key.namespace).is_some_and(|key| is_selected(&key))
            };
            let wanted: Vec<Value> = items(&ours["parents"]).iter().filter(is_wanted).cloned().collect();
            set("parents", entries(remote, &old["parents"], &wanted, "parentRef"));
        }
        Kind::BackendTlsPolicy | Kind::ClientTrafficPolicy | Kind::BackendTrafficPolicy => {
            set(
                "ancestors",
                entries(remote, &old["ancestors"], items(&ours["ancestors"]), "ancestorRef"),
            );
        }
        Kind::Service if !remote.links.is_load_balancer => set("conditions", conditions(remote, old, &Value::Null)),
        Kind::Service if has_foreign_address(remote, verdict) => set("conditions", conditions(remote, old, &ours)),
        Kind::Service => {
            set("conditions", conditions(remote, old, &ours));
            let ingress = &ours["loadBalancer"]["ingress"];
            if !is_same(&old["loadBalancer"]["ingress"], ingress) {
                set("loadBalancer", json!({"ingress": ingress}));
            }
        }
        _ if matches!(verdict, Verdict::NotOurs) => {}
        _ => {
            set("conditions", conditions(remote, old, &ours));
            for field in ["addresses", "attachedListenerSets"] {
                set(field, ours[field].clone());
            }
            if feature_names(old) != feature_names(&ours) {
                set("supportedFeatures", ours["supportedFeatures"].clone());
            }
            if kind != Kind::GatewayClass {
                set(
                    "listeners",
                    keyed(remote, &old["listeners"], &listeners(&ours), "name", &|_| true),
                );
            }
        }
    }
    (!patch.is_empty()).then_some(Value::Object(patch))
}

/// The Event for a patch with which a Service begins to lose its clients' addresses.
pub(crate) fn event(remote: &Remote, patch: &Value, now: Timestamp) -> Option<Value> {
    let failed = |status: &Value| {
        let mut conditions = items(&status["conditions"]).iter();
        let found = conditions.find(|found| found["type"] == CLIENT_ADDRESS_PRESERVED && found["status"] == "False");
        found.map(|found| found["message"].clone())
    };
    let message = failed(patch).filter(|message| failed(&remote.status).as_ref() != Some(message))?;
    let ObjectKey { namespace, name, .. } = &remote.key;
    Some(json!({
        "apiVersion": "v1", "kind": "Event", "metadata": {"generateName": format!("{name}-"), "namespace": namespace},
        "involvedObject": {"apiVersion": "v1", "kind": "Service", "namespace": namespace, "name": name, "uid": remote.uid},
        "type": "Warning", "reason": "ClientAddressLost", "message": message, "source": {"component": "guideway"},
        "count": 1, "firstTimestamp": now, "lastTimestamp": now,
    }))
}

/// Whether the address of a Service without a class is still that of its previous load balancer.
fn has_foreign_address(remote: &Remote, verdict: &Verdict<'_>) -> bool {
    // Guideway lists the ports of each address, and MetalLB does not.
    let is_ours = !remote.status["loadBalancer"]["ingress"][0]["ports"].is_null()
        && (items(&remote.status["conditions"]).iter()).any(|condition| condition["type"] == LOAD_BALANCER_READY);
    remote.is_adopted
        && match verdict {
            Verdict::Mirrored(_) => false,
            Verdict::Rejected(_, stored) => {
                stored.is_none_or(|stored| status_of(stored)["loadBalancer"]["ingress"].is_null())
            }
            Verdict::NotOurs | Verdict::Released => !is_ours,
        }
}

/// The names in `supportedFeatures`. Gateway API 1.1 has a list of names, and later versions a list of objects.
pub(crate) fn feature_names(status: &Value) -> Vec<&str> {
    let features = items(&status["supportedFeatures"]).iter();
    features
        .map(|feature| feature.as_str().unwrap_or_else(|| text(&feature["name"])))
        .collect()
}

/// The listeners of a status, each with `supportedKinds`, which Gateway API 1.4 and older require.
fn listeners(status: &Value) -> Vec<Value> {
    let mut listeners = items(&status["listeners"]).to_vec();
    for listener in listeners.iter_mut().filter_map(Value::as_object_mut) {
        listener.entry("supportedKinds").or_insert_with(|| json!([]));
    }
    listeners
}

/// Kubernetes omits empty lists.
fn is_same(old: &Value, new: &Value) -> bool {
    let is_empty = |value: &Value| value.is_null() || value.as_array().is_some_and(Vec::is_empty);
    old == new || (is_empty(old) && is_empty(new))
}

fn status_of(stored: &Object) -> Value {
    stored.encode(stored.kind().info().version)["status"].take()
}

/// A status in the shape of every kind; [`patch`] takes the fields that it needs.
fn rejection(remote: &Remote, problem: &Problem, stored: Option<&Object>, now: Timestamp) -> Value {
    let suffix = if stored.is_some() {
        "; the previous version stays in force"
    } else {
        ""
    };
    let types: &[&str] = match remote.key.kind {
        Kind::Service => &[LOAD_BALANCER_READY],
        Kind::Gateway | Kind::ListenerSet => &["Accepted", "Programmed"],
        _ => &["Accepted"],
    };
    let message = format!("{}{suffix}", problem.message);
    let conditions = types.iter().map(|name| {
        json!({"type": name, "status": "False", "reason": problem.reason, "message": message, "lastTransitionTime": now})
    });
    let conditions: Vec<Value> = conditions.collect();
    let entries = |field: &str| -> Vec<Value> {
        let parents = remote.links.parents.iter();
        parents
            .map(
                |(_, reference)| json!({field: reference, "controllerName": CONTROLLER_NAME, "conditions": conditions}),
            )
            .collect()
    };
    let previous = stored.map(status_of).unwrap_or_default();
    json!({
        "conditions": conditions, "parents": entries("parentRef"), "ancestors": entries("ancestorRef"),
        "addresses": previous["addresses"], "loadBalancer": previous["loadBalancer"],
    })
}

/// The `parents` of a route or the `ancestors` of a policy.
fn entries(remote: &Remote, old: &Value, ours: &[Value], key: &str) -> Value {
    keyed(remote, old, ours, key, &|entry| {
        entry["controllerName"] == CONTROLLER_NAME
    })
}

/// Merges a list of entries that have conditions.
fn keyed(remote: &Remote, old: &Value, ours: &[Value], key: &str, is_ours: &dyn Fn(&Value) -> bool) -> Value {
    merge(items(old), ours, key, is_ours, &|before, entry| {
        let mut merged = entry.clone();
        merged["conditions"] = conditions(remote, before, entry);
        merged
    })
}

/// Merges the field `conditions` of two objects.
fn conditions(remote: &Remote, old: &Value, ours: &Value) -> Value {
    let is_ours = |condition: &Value| {
        let name = text(&condition["type"]);
        name.starts_with("guideway.dev/") || (remote.key.kind != Kind::Service && STANDARD_TYPES.contains(&name))
    };
    merge(
        items(&old["conditions"]),
        items(&ours["conditions"]),
        "type",
        &is_ours,
        &|before, condition| {
            let mut fields = condition.as_object().cloned().unwrap_or_default();
            fields.remove("observedGeneration");
            fields.extend(
                remote
                    .generation
                    .map(|generation| ("observedGeneration".to_owned(), Value::from(generation))),
            );
            if before["status"] == condition["status"] {
                fields.insert("lastTransitionTime".to_owned(), before["lastTransitionTime"].clone());
            }
            Value::Object(fields)
        },
    )
}

/// Updates or removes our entries of `old` in place, and appends new ones. `update` gets the old entry, or null, and the new one.
fn merge(
    old: &[Value],
    ours: &[Value],
    key: &str,
    is_ours: &dyn Fn(&Value) -> bool,
    update: &dyn Fn(&Value, &Value) -> Value,
) -> Value {
    let mut remaining: Vec<&Value> = ours.iter().collect();
    let mut merged = Vec::new();
    for entry in old {
        if !is_ours(entry) {
            merged.push(entry.clone());
        } else if let Some(place) = remaining.iter().position(|new| new[key] == entry[key]) {
            merged.push(update(entry, remaining.remove(place)));
        }
    }
    merged.extend(remaining.into_iter().map(|new| update(&Value::Null, new)));
    Value::Array(merged)
}

#[cfg(test)]
mod tests {
    use guideway_resources::resource::KubernetesSource;

    use super::*;

    fn route(parents: &Value) -> Remote {
        let json = json!({
            "metadata": {"name": "r", "namespace": "default", "generation": 7},
            "spec": {"parentRefs": [{"name": "ours"}, {"name": "theirs"}]},
            "status": {"parents": parents},
        });
        Remote::read(&KubernetesSource::default(), Kind::TcpRoute, "v1", json)
    }

    #[test]
    fn status_patch_preserves_other_controllers() {
        let theirs = json!({"parentRef": {"name": "theirs"}, "controllerName": "example.test/other", "conditions": []});
        let problem = Problem {
            reason: "Invalid",
            message: "m".to_owned(),
        };
        let run = |parents: &Value, verdict: &Verdict<'_>, unix_seconds| {
            patch(
                &route(parents),
                verdict,
                &|key| key.name == "ours",
                Timestamp { unix_seconds },
            )
        };
        let rejected = Verdict::Rejected(&problem, None);
        let written = run(&json!([theirs]), &rejected, 1).expect("a patch")["parents"].take();
        assert_eq!((items(&written).len(), &written[0]), (2, &theirs));
        assert_eq!(written[1]["conditions"][0]["observedGeneration"], 7);
        assert_eq!(run(&written, &rejected, 2), None);
        assert_eq!(run(&json!([written[1], written[0]]), &rejected, 2), None);
        assert_eq!(run(&written, &Verdict::NotOurs, 3), Some(json!({"parents": [theirs]})));
    }
}
