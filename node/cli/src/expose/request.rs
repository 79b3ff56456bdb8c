//! The request of `guideway expose`, and its errors in terms of flags.

use guideway_client::addresses::GROUP;
use guideway_client::change_set::Applied;
use guideway_client::{Client, RequestError};
use guideway_expose::{Error, LABEL, Plan};
use serde_json::{Map, Value, json};

use super::{ExposeArgs, ExposeError};

/// The fields whose flags have other names.
const FLAGS: [(&str, &str); 7] = [
    ("ports", "port"),
    ("endpoints", "to"),
    ("addEndpoints", "add"),
    ("removeEndpoints", "remove"),
    ("weights", "weight"),
    ("hostnames", "sni"),
    ("addresses", "address"),
];

/// The result of a write or a dry run.
pub(super) struct Written {
    pub(super) applied: Applied,
    pub(super) removed_endpoints: Vec<String>,
    pub(super) advice: Vec<String>,
    /// Only of a dry run.
    pub(super) manifests: Vec<Value>,
}

impl Written {
    /// The first object of a kind that the service has.
    pub(super) fn object(&self, kind: &str) -> Option<&Value> {
        let kept = self.applied.objects.iter().filter(|(result, _)| result != "deleted");
        kept.map(|(_, object)| object).find(|object| object["kind"] == kind)
    }

    pub(super) fn route_kind(&self) -> &'static str {
        let mut kinds = ["UDPRoute", "TLSRoute"].into_iter();
        kinds.find(|kind| self.object(kind).is_some()).unwrap_or("TCPRoute")
    }
}

/// The flags that are given, as `spec` of an ExposedService.
fn spec(args: &ExposeArgs) -> Value {
    let mut spec = json!({
        "ports": args.ports,
        "protocol": args.udp.then_some("UDP"),
        "endpoints": args.endpoints,
        "addEndpoints": args.added,
        "removeEndpoints": args.removed,
        "weights": Map::from_iter(args.weights.iter().map(|(host, weight)| (host.clone(), json!(weight)))),
        "standby": args.standbys,
        "singleWriter": args.single_writer,
        "hostnames": args.sni,
        "acme": args.acme,
        "issuer": args.issuer,
        "quic": args.quic,
        "addresses": args.addresses,
        "allow": args.allow,
        "check": args.check,
        "checkInterval": args.check_interval,
        "checkSecret": args.check_secret,
        "closeOnDown": args.close_on_down,
        "forwarding": args.forwarding,
        "preserveClientAddress": args.preserve_client_address,
        "affinity": args.affinity,
        "affinityGroup": args.affinity_group,
        "idleTimeout": args.idle_timeout,
        "reset": args.reset,
    });
    if let Some(fields) = spec.as_object_mut() {
        fields.retain(|_, value| ![Value::Null, json!(false), json!([]), json!({})].contains(value));
    }
    spec
}

/// Whether the cluster answers, and has the service.
pub(super) async fn exists(client: &Client, args: &ExposeArgs) -> bool {
    let path = format!(
        "{GROUP}/namespaces/{}/backends/{}?resourceVersion=0",
        args.namespace, args.name
    );
    (client.get(&path).await).is_ok_and(|backend| backend["metadata"]["labels"][LABEL] == args.name.as_str())
}

/// Creates or changes the service.
pub(super) async fn send(client: &Client, args: &ExposeArgs, dry_run: bool) -> Result<Written, ExposeError> {
    let query = if dry_run { "&dryRun=All" } else { "" };
    let path = format!(
        "{GROUP}/namespaces/{}/exposedservices/{}?force={}{query}",
        args.namespace, args.name, args.force_conflicts
    );
    let response = client.merge_patch(&path, &json!({ "spec": spec(args) })).await;
    let (service, warnings) = response.map_err(refusal)?;
    let status = &service["status"];
    let texts = |field: &str| serde_json::from_value(status[field].clone()).unwrap_or_default();
    Ok(Written {
        applied: Applied::of(&status["change"], warnings),
        removed_endpoints: texts("removedEndpoints"),
        advice: texts("advice"),
        manifests: status["manifests"].as_array().cloned().unwrap_or_default(),
    })
}

/// The objects of a new service.
pub(super) fn plan(args: &ExposeArgs) -> Result<Plan, ExposeError> {
    guideway_expose::plan(&args.namespace, &args.name, &spec(args), &[]).map_err(|error| match error {
        Error::Invalid { .. } => ExposeError::Usage(with_flags(&error.to_string())),
        other => ExposeError::Rejected {
            problem: other.to_string(),
        },
    })
}

fn refusal(error: RequestError) -> ExposeError {
    let message = error.message();
    match message
        .strip_prefix("ExposedService")
        .and_then(|rest| rest.split_once(" is invalid: "))
    {
        Some((_, rule)) => ExposeError::Usage(with_flags(rule)),
        None if error.is_conflict() && message.contains("Apply failed with") => ExposeError::Conflict { message },
        None if error.is_conflict() => ExposeError::Rejected { problem: message },
        None => ExposeError::Request(error),
    }
}

/// Replaces each `spec.someField` with its flag.
fn with_flags(message: &str) -> String {
    let mut parts = message.split("spec.");
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (field, rest) = part.split_at(part.find(|c: char| !c.is_ascii_alphabetic()).unwrap_or(part.len()));
        let flag = FLAGS
            .iter()
            .find(|(name, _)| *name == field)
            .map_or(field, |(_, flag)| flag);
        text += "--";
        for letter in flag.chars() {
            text.extend(
                letter
                    .is_ascii_uppercase()
                    .then_some('-')
                    .into_iter()
                    .chain([letter.to_ascii_lowercase()]),
            );
        }
        text += rest.strip_prefix(':').unwrap_or(rest);
    }
    text
}
