//! The request of `guideway expose`, and its errors in terms of flags.

use guideway_client::addresses::GROUP;
use guideway_client::change_set::Applied;
use guideway_client::{Client, RequestError};
use guideway_expose::{Error, Naming};
use guideway_resources::object::FieldValidation;
use guideway_resources::resource::{ExposedService, ExposedServiceSpec};
use guideway_resources::{Kind, Object};
use guideway_wire::exposed_service::ServiceBody;
use guideway_wire::object_head::ObjectHead;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{ExposeArgs, ExposeError};

/// The result of a write or a dry run.
pub(super) struct Written {
    pub(super) applied: Applied,
    pub(super) removed_endpoints: Vec<String>,
    pub(super) advice: Vec<String>,
    /// Where clients connect.
    pub(super) addresses: Vec<String>,
    /// The manifests of the service's parts.
    pub(super) manifests: Vec<Value>,
}

impl Written {
    /// The first part of a kind.
    pub(super) fn object(&self, kind: &str) -> Option<&Value> {
        self.manifests.iter().find(|part| part["kind"] == kind)
    }

    /// What the write did to the service: `created`, `configured` or `unchanged`.
    pub(super) fn result(&self) -> &'static str {
        // A node of 0.7.0 lists the parts in place of the service.
        let stands_for_service = |object: &Value| object["kind"] == "ExposedService" || object["kind"] == "Gateway";
        let mut results = self.applied.objects();
        if results.any(|(result, object)| result == "created" && stands_for_service(object)) {
            return "created";
        }
        let is_changed = self.applied.objects().any(|(result, _)| result != "unchanged");
        match is_changed || self.applied.status.revision.is_some() {
            true => "configured",
            false => "unchanged",
        }
    }

    /// The name of the first route.
    pub(super) fn route_name(&self) -> String {
        let route = self.object(self.route_kind());
        route
            .map(|route| ObjectHead::of(route).metadata.name)
            .unwrap_or_default()
    }

    pub(super) fn route_kind(&self) -> &'static str {
        let mut kinds = ["UDPRoute", "TLSRoute"].into_iter();
        kinds.find(|kind| self.object(kind).is_some()).unwrap_or("TCPRoute")
    }
}

/// The flags that are given, as `spec` of an ExposedService.
fn spec(args: &ExposeArgs) -> Value {
    let args = args.clone();
    let mut spec = json!(ExposedServiceSpec {
        ports: args.ports,
        protocol: args.udp.then(|| "UDP".to_owned()),
        endpoints: args.endpoints,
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
        affinity: args.affinity.then_some(true),
        affinity_group: args.affinity_group,
        idle_timeout: args.idle_timeout,
        proxy_protocol: args.proxy_protocol,
        certificate: args.certificate,
        redirect_to_https: args.redirect_to_https,
        client_policy: args.client_policy.unwrap_or_default(),
        backend_policy: args.backend_policy.unwrap_or_default(),
        ..ExposedServiceSpec::default()
    });
    for (directive, endpoints) in [("addEndpoints", args.added), ("removeEndpoints", args.removed)] {
        if !endpoints.is_empty() {
            spec[directive] = json!(endpoints);
        }
    }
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
    let parameters = [(dry_run, "&dryRun=All"), (args.force, "&ignoreProblems=true")];
    let query = String::from_iter(
        parameters
            .into_iter()
            .filter_map(|(is_set, text)| is_set.then_some(text)),
    );
    let path = format!(
        "{GROUP}/namespaces/{}/exposedservices/{}?nameFlags=true{query}",
        args.namespace, args.name
    );
    let response = client.merge_patch(&path, &json!({ "spec": spec(args) })).await;
    let (service, warnings) = response.map_err(refusal)?;
    let ServiceBody { status, .. } = ServiceBody::deserialize(&service).map_err(RequestError::from)?;
    let stored = ExposedService::deserialize(&service).map_err(RequestError::from)?;
    Ok(Written {
        applied: Applied {
            status: status.change.unwrap_or_default(),
            warnings,
        },
        removed_endpoints: status.removed_endpoints,
        advice: status.advice,
        addresses: status.addresses,
        manifests: parts(&stored)?,
    })
}

/// The manifests of the parts of a new service.
pub(super) fn manifests(args: &ExposeArgs) -> Result<Vec<Value>, ExposeError> {
    let nothing = ExposedServiceSpec::default();
    let spec = guideway_expose::patch(&args.name, &nothing, &spec(args), Naming::Flags).map_err(invalid)?;
    let metadata = json!({"name": args.name, "namespace": args.namespace});
    let manifest = crate::manifest::object("guideway.dev/v1alpha1", "ExposedService", &metadata, &spec);
    let decoded = Object::decode(Kind::ExposedService, manifest, FieldValidation::Strict);
    let Object::ExposedService(service) = decoded.map_err(Error::InvalidParts).map_err(invalid)?.object else {
        return Ok(Vec::new());
    };
    let manifests = parts(&service)?;
    guideway_expose::admit(&service, None, Naming::Flags).map_err(invalid)?;
    Ok(manifests)
}

fn parts(service: &ExposedService) -> Result<Vec<Value>, ExposeError> {
    let expansion = guideway_expose::expand(service, Naming::Flags).map_err(invalid)?;
    Ok(expansion.parts.iter().map(guideway_expose::manifest).collect())
}

fn invalid(error: Error) -> ExposeError {
    let causes = error.into_causes();
    ExposeError::Usage(in_flags(causes.iter().map(|cause| (&cause.field, &cause.message))))
}

fn refusal(error: RequestError) -> ExposeError {
    let message = error.message();
    match (&error, error.causes().first()) {
        (RequestError::Refused { details, .. }, Some(first)) if details.kind == "ExposedService" => {
            let problem = in_flags(error.causes().iter().map(|cause| (&cause.field, &cause.message)));
            // The other reasons come from the rules of the parts, or from other objects.
            match ["FieldValueInvalid", "FieldValueRequired"].contains(&first.reason.as_str()) {
                true => ExposeError::Usage(problem),
                false => ExposeError::Rejected { problem },
            }
        }
        _ if error.is_conflict() => ExposeError::Rejected { problem: message },
        _ => ExposeError::Request(error),
    }
}

/// One line for each invalid field and its rule, under the name of its flag.
fn in_flags<'a>(causes: impl Iterator<Item = (&'a String, &'a String)>) -> String {
    let lines = causes.map(|(path, rule)| match path.strip_prefix("spec.") {
        Some(field) => format!("{} {rule}", Naming::Flags.of(field)),
        None => format!("{path}: {rule}"),
    });
    Vec::from_iter(lines).join("\n")
}
