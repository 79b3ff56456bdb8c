//! The request of `guideway expose`, and its errors in terms of flags.

use guideway_client::addresses::GROUP;
use guideway_client::change_set::Applied;
use guideway_client::{Client, RequestError};
use guideway_expose::{Error, Plan, Spec};
use guideway_wire::exposed_service::ServiceBody;
use serde_json::{Value, json};

use super::{ExposeArgs, ExposeError};

/// The fields whose flags have other names.
const FLAGS: [(&str, &str); 8] = [
    ("redirectToHTTPS", "redirect-to-https"),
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
        let kept = self.applied.objects().filter(|(result, _)| result != "deleted");
        kept.map(|(_, object)| object).find(|object| object["kind"] == kind)
    }

    pub(super) fn route_kind(&self) -> &'static str {
        let mut kinds = ["UDPRoute", "TLSRoute"].into_iter();
        kinds.find(|kind| self.object(kind).is_some()).unwrap_or("TCPRoute")
    }
}

/// The flags that are given, as `spec` of an ExposedService.
fn spec(args: &ExposeArgs) -> Value {
    let args = args.clone();
    let mut spec = json!(Spec {
        ports: args.ports,
        protocol: args.udp.then(|| "UDP".to_owned()),
        endpoints: args.endpoints,
        add_endpoints: args.added,
        remove_endpoints: args.removed,
        weights: args.weights.into_iter().collect(),
        standby: args.standbys,
        single_writer: args.single_writer,
        hostnames: args.sni,
        acme: args.acme,
        issuer: args.issuer,
        quic: args.quic,
        addresses: args.addresses,
        allow: args.allow,
        check: args.check,
        check_interval: args.check_interval,
        check_secret: args.check_secret,
        close_on_down: args.close_on_down,
        forwarding: args.forwarding.map(Into::into),
        preserve_client_address: args.preserve_client_address,
        affinity: args.affinity,
        affinity_group: args.affinity_group,
        idle_timeout: args.idle_timeout,
        proxy_protocol: args.proxy_protocol,
        certificate: args.certificate,
        redirect_to_https: args.redirect_to_https,
        client_policy: args.client_policy.unwrap_or_default(),
        backend_policy: args.backend_policy.unwrap_or_default(),
        reset: Vec::new(),
    });
    // The values of --reset are named after the flags, and serialize as the fields.
    if !args.reset.is_empty() {
        spec["reset"] = json!(args.reset);
    }
    spec
}

/// Whether the cluster answers, and has the service.
pub(super) async fn exists(client: &Client, args: &ExposeArgs) -> bool {
    let path = format!(
        "{GROUP}/namespaces/{}/exposedservices/{}?resourceVersion=0",
        args.namespace, args.name
    );
    client.get(&path).await.is_ok()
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
    let ServiceBody { status, .. } = serde_json::from_value(service).map_err(RequestError::from)?;
    Ok(Written {
        applied: Applied {
            status: status.change.unwrap_or_default(),
            warnings,
        },
        removed_endpoints: status.removed_endpoints,
        advice: status.advice,
        manifests: status.manifests.into_iter().map(|object| object.0).collect(),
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
    match (&error, error.causes().first()) {
        (RequestError::Refused { details, .. }, Some(cause)) if details.kind == "ExposedService" => {
            ExposeError::Usage(with_flags(&format!("{}: {}", cause.field, cause.message)))
        }
        _ if error.is_field_conflict() => ExposeError::Conflict { message },
        _ if error.is_conflict() => ExposeError::Rejected { problem: message },
        _ => ExposeError::Request(error),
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
