//! Plausible wrong edits: a typo in any field, a lost field, a deletion, or a setting that does not suit the service.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::lab::route::Mode;
use guideway_chaos_tests::lab::site::Site;
use guideway_chaos_tests::random::Random;
use guideway_chaos_tests::workload::preamble::TLS_NAME;
use serde_json::{Value, json};

use super::service::{Service, Shape};

const SHAPES: [Shape; 7] = [
    Shape::Tcp(Mode::Proxy),
    Shape::Tcp(Mode::Nat),
    Shape::Tcp(Mode::DirectReturn),
    Shape::Udp(Mode::Proxy),
    Shape::Udp(Mode::Nat),
    Shape::Tls,
    Shape::Kubernetes,
];

/// A kind and fields of its spec. The object is created if the service has none. `NAME` and `ENDPOINT` stand for the service's.
const SETTINGS: &str = r#"Backend {"healthCheck": {"active": {"type": "HTTP"}, "panicThreshold": 0}}
Backend {"healthCheck": {"active": {"type": "TCP", "overrides": {"port": 9}}, "panicThreshold": 0}}
BackendTrafficPolicy {"forwarding": {"mode": "NAT"}}
BackendTrafficPolicy {"forwarding": {"mode": "DirectReturn"}}
BackendTrafficPolicy {"tcpKeepalive": {"probes": 3}}
BackendTrafficPolicy {"udp": {"mode": "OneWay"}}
BackendTLSPolicy {"targetRefs": [{"group": "guideway.dev", "kind": "Backend", "name": "NAME"}], "validation": {"hostname": "db.test", "wellKnownCACertificates": "System"}}
ClientTrafficPolicy {"proxyProtocol": {"trustedCIDRs": ["0.0.0.0/0"]}}
ClientTrafficPolicy {"clientCertificate": {"caCertificateRefs": [{"group": "", "kind": "ConfigMap", "name": "ca"}]}}
ClientTrafficPolicy {"connection": {"rateLimit": {"listener": {"connections": 1, "unit": "Hour"}}}}
ClientTrafficPolicy {"udp": {"maxFlows": 1}}
IPAddressPool {"announce": "None"}
IPAddressPool {"interface": "eth9"}
IPAddressPool {"namespaceSelector": {"matchLabels": {"team": "other"}}}
ExposurePolicy {"endpointAddresses": ["203.0.113.0/24"]}
ExposurePolicy {"addresses": ["203.0.113.0/24"]}
ResourceQuota {"hard": {"guideway.dev/flows": "0"}}
Drain {"target": {"endpoint": ENDPOINT}}
Ban {"cidrs": ["0.0.0.0/0"], "gateways": [{"namespace": "NAME", "name": "NAME"}]}"#;

/// Fields are named by kind and JSON pointer.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Edit {
    Typo(String, String),
    Omit(String, String),
    Delete(String),
    Set(&'static str, &'static str),
    /// A valid certificate and key, for another hostname.
    OtherCertificate,
}

/// Every setting for every shape, and every other edit for one shape that has the field.
pub(super) fn shuffled(site: &Site, random: &mut Random) -> Vec<(Shape, Edit)> {
    let mut cases = vec![(Shape::Tls, Edit::OtherCertificate)];
    for shape in SHAPES {
        let settings = SETTINGS.lines().filter_map(|line| line.split_once(' '));
        let mut edits = Vec::from_iter(settings.map(|(kind, spec)| Edit::Set(kind, spec)));
        for object in &Service::new(site, 0, shape).objects {
            let kind = object["kind"].as_str().expect("a kind");
            edits.push(Edit::Delete(kind.to_owned()));
            add_fields(kind, "", object, &mut edits);
        }
        cases.extend(edits.into_iter().map(|edit| (shape, edit)));
    }
    for last in (1..cases.len()).rev() {
        cases.swap(last, random.below(last + 1));
    }
    let mut seen = BTreeSet::new();
    cases.retain(|(_, edit)| matches!(edit, Edit::Set(..)) || seen.insert(edit.clone()));
    cases
}

/// Edits that `--wait` detects in a way that few others exercise.
pub(super) fn is_always_tried(case: &(Shape, Edit)) -> bool {
    match case {
        (Shape::Tls, Edit::Set(_, spec)) => spec.contains("clientCertificate"),
        (Shape::Udp(Mode::Proxy), Edit::Set(_, spec)) => spec.contains("DirectReturn"),
        _ => false,
    }
}

fn add_fields(kind: &str, pointer: &str, value: &Value, edits: &mut Vec<Edit>) {
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                let pointer = format!("{pointer}/{}", name.replace('/', "~1"));
                if !["/apiVersion", "/kind", "/metadata/name", "/metadata/namespace"].contains(&pointer.as_str()) {
                    let is_whole = ["/metadata", "/spec"].contains(&pointer.as_str());
                    edits.extend((!is_whole).then(|| Edit::Omit(kind.to_owned(), pointer.clone())));
                    add_fields(kind, &pointer, value, edits);
                }
            }
        }
        Value::Array(items) => add_fields(kind, &format!("{pointer}/0"), &items[0], edits),
        _ => edits.push(Edit::Typo(kind.to_owned(), pointer.to_owned())),
    }
}

impl Edit {
    /// The CLI command, and the object in its file.
    pub(super) fn command(&self, service: &Service) -> (&'static str, Value) {
        let find = |kind: &str| service.objects.iter().find(|object| object["kind"] == kind).cloned();
        let mut object = match self {
            Edit::Typo(kind, _) | Edit::Omit(kind, _) | Edit::Delete(kind) => find(kind).expect("an object"),
            Edit::Set(kind, _) => find(kind).unwrap_or_else(|| service.manifest(api_version(kind), kind, &json!({}))),
            Edit::OtherCertificate => Certificate::make(service.directory.path(), "other.test").secret(TLS_NAME),
        };
        match self {
            Edit::Delete(_) => return ("delete", object),
            Edit::Typo(_, pointer) => mistype(object.pointer_mut(pointer).expect("a field")),
            Edit::Omit(_, pointer) => {
                let (parent, name) = pointer.rsplit_once('/').expect("a pointer");
                let fields = object.pointer_mut(parent).and_then(Value::as_object_mut);
                fields.expect("an object").remove(&name.replace("~1", "/"));
            }
            Edit::Set(_, spec) => {
                let endpoint = json!({"ip": service.endpoint.ip(), "port": service.endpoint.port()});
                let spec = spec
                    .replace("NAME", &service.name)
                    .replace("ENDPOINT", &endpoint.to_string());
                let fields: serde_json::Map<String, Value> = serde_json::from_str(&spec).expect("JSON");
                object["spec"].as_object_mut().expect("a spec").extend(fields);
            }
            Edit::OtherCertificate => object["metadata"]["namespace"] = json!(service.name),
        }
        ("apply --wait", object)
    }
}

fn api_version(kind: &str) -> &'static str {
    match kind {
        "ResourceQuota" => "v1",
        "BackendTLSPolicy" => "gateway.networking.k8s.io/v1",
        _ => "guideway.dev/v1alpha1",
    }
}

/// Prefers a value that is still valid.
fn mistype(value: &mut Value) {
    *value = match &*value {
        Value::Bool(flag) => json!(!flag),
        Value::String(text) => json!(
            match (text.as_str(), text.trim_end_matches("/32").parse::<Ipv4Addr>()) {
                (_, Ok(address)) => text.replace(
                    &address.to_string(),
                    &Ipv4Addr::from_bits(address.to_bits() + 21).to_string()
                ),
                ("TCP", _) => "UDP".to_owned(),
                ("UDP" | "TLS", _) => "TCP".to_owned(),
                ("Allow", _) => "Deny".to_owned(),
                ("Same", _) => "None".to_owned(),
                ("Terminate", _) => "Passthrough".to_owned(),
                _ if text.len() > 100 => text[..100].to_owned(),
                _ => format!("{text}x"),
            }
        ),
        number if *number == 1 => json!(0),
        number => json!(number.as_u64().expect("a number") + 1),
    };
}
