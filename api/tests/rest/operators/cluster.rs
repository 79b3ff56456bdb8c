//! The real API and state machine on two nodes, with a clock that only the test moves.
//!
//! Requests go straight to a node's router, because a long run would use up the ephemeral ports.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use guideway_api::ports::Cluster as ClusterPort;
use guideway_api::{AuditLog, Limits, Options, router};
use guideway_identity::{ApiToken, CookieKey};
use guideway_resources::meta::UnixMillis;
use guideway_state::Command;
use http_body_util::BodyExt;
use hyper::Method;
use serde_json::{Value, json};
use tower::ServiceExt;

use super::request::{Answer, Intent, Request, User};
use crate::cluster::MemoryCluster;

pub(super) const NAMESPACES: [&str; 3] = ["shop", "blog", "data"];

/// The label in which the test notes the domain of a Secret's certificate.
pub(super) const DOMAIN: &str = "example.com/domain";

/// The year 2096: after the wall clock, which stamps the first commands, and before the certificates expire.
const START: UnixMillis = UnixMillis(4_000_000_000_000);

const CONFIRM_WITHIN_MS: u64 = 10 * 60 * 1000;

const CERTIFICATES: [(&str, &str); 2] = [
    (
        include_str!("../../../../model/testdata/certificates/p256.crt"),
        include_str!("../../../../model/testdata/certificates/p256.pkcs8.key"),
    ),
    (
        include_str!("../../../../model/testdata/certificates/p384.crt"),
        include_str!("../../../../model/testdata/certificates/p384.key"),
    ),
];

pub(super) struct Cluster {
    pub(super) memory: Arc<MemoryCluster>,
    /// A node serializes the patches of one object, so a race needs two.
    nodes: [Router; 2],
    tokens: BTreeMap<User, ApiToken>,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Pools {
    None,
    /// Three IPv4 addresses.
    One,
    /// One with both families, and one without `autoAssign`.
    Several,
}

impl Cluster {
    /// A cluster that has nothing but the users' tokens.
    pub(super) fn empty() -> Cluster {
        let memory = Arc::new(MemoryCluster::new());
        *memory.clock.lock().expect("lock") = Some(START);
        let mut tokens = BTreeMap::new();
        let editors = NAMESPACES.map(User::Editor);
        for user in [User::Admin, User::Maintainer, User::WebOwner]
            .into_iter()
            .chain(editors)
        {
            let token = ApiToken::create().expect("random bytes");
            let groups: &[&str] = if user == User::Admin { &["system:masters"] } else { &[] };
            memory.token(&token, &user.name(), groups, "2999-01-01T00:00:00Z");
            tokens.insert(user, token);
        }
        let node = || {
            let options = Options {
                version: "0.1.0".to_owned(),
                limits: Limits::default(),
                audit: AuditLog::off(),
                cookie_key: CookieKey::from_secret(b"of the cluster"),
                metrics: None,
            };
            router(Arc::clone(&memory) as Arc<dyn ClusterPort>, options)
        };
        let nodes = [node(), node()];
        Cluster { memory, nodes, tokens }
    }

    /// A cluster with namespaces, roles, Secrets and address pools, but no service.
    pub(super) async fn prepared(pools: Pools) -> Cluster {
        let cluster = Cluster::empty();
        let mut objects = Vec::from_iter(NAMESPACES.into_iter().flat_map(namespace));
        objects.extend(address_pools(pools));
        objects.extend(shared_objects());
        let request = Request::apply(
            User::Admin,
            "default",
            json!({ "objects": objects }),
            Intent::ApplyExport,
        );
        let answer = cluster.send(0, &request).await;
        assert!(answer.is_success(), "{}", answer.body);
        cluster
    }

    pub(super) fn advance_clock(&self, milliseconds: u64) {
        self.memory.clock.lock().expect("lock").as_mut().expect("a time").0 += milliseconds;
    }

    pub(super) async fn send(&self, node: usize, request: &Request) -> Answer {
        if let Intent::Deadline(revision) = request.intent {
            // The leader proposes this when the time has come.
            self.advance_clock(CONFIRM_WITHIN_MS);
            self.memory.apply(Command::RollBack { revision });
            let body = Value::Null;
            return Answer { status: 200, body };
        }
        let body = match &request.body {
            Value::Null => Body::empty(),
            body => Body::from(body.to_string()),
        };
        let sent = hyper::Request::builder()
            .method(request.method.clone())
            .uri(request.uri())
            .header("host", "localhost")
            .header("content-type", request.content_type)
            .header("authorization", format!("Bearer {}", self.tokens[&request.user].text()))
            .body(body);
        let response = self.nodes[node].clone().oneshot(sent.expect("a request")).await;
        let (head, body) = response.expect("a response").into_parts();
        let body = body.collect().await.expect("a body").to_bytes();
        Answer {
            status: head.status.as_u16(),
            body: serde_json::from_slice(&body).expect("JSON"),
        }
    }

    /// The objects of a collection, as an administrator sees them.
    pub(super) async fn list(&self, path: &str) -> Vec<Value> {
        let request = Request::new(
            User::Admin,
            Method::GET,
            path.to_owned(),
            Value::Null,
            Intent::ApplyExport,
        );
        let mut answer = self.send(1, &request).await;
        match answer.body["items"].take() {
            Value::Array(items) => items,
            _ => panic!("{path}: {answer}"),
        }
    }
}

/// A Secret with the certificate for the domain at this index of `reach::DOMAINS`.
pub(super) fn certificate(namespace: &str, name: &str, index: usize) -> Value {
    let (chain, key) = CERTIFICATES[index];
    let labels = json!({ DOMAIN: super::reach::DOMAINS[index] });
    json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"namespace": namespace, "name": name, "labels": labels},
        "type": "kubernetes.io/tls", "stringData": {"tls.crt": chain, "tls.key": key},
    })
}

fn namespace(name: &'static str) -> [Value; 6] {
    [
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}),
        binding(name, User::Editor(name), "ClusterRole", "edit"),
        certificate(name, "first", 0),
        certificate(name, "second", 1),
        json!({
            "apiVersion": "v1", "kind": "Secret", "metadata": {"namespace": name, "name": "login"},
            "type": "guideway.dev/health-check", "stringData": {"username": "probe", "password": "probe"},
        }),
        json!({
            "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"namespace": name, "name": "ca"},
            "data": {"ca.crt": CERTIFICATES[0].0},
        }),
    ]
}

fn shared_objects() -> [Value; 4] {
    let rule = json!({
        "apiGroups": ["guideway.dev"], "resources": ["exposedservices"], "resourceNames": ["web"], "verbs": ["get", "patch", "update"],
    });
    [
        json!({
            "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role", "metadata": {"namespace": "shop", "name": "web"},
            "rules": [rule],
        }),
        binding("shop", User::WebOwner, "Role", "web"),
        binding("", User::Maintainer, "ClusterRole", "maintainer"),
        json!({
            "apiVersion": "guideway.dev/v1alpha1", "kind": "ACMEIssuer", "metadata": {"name": "default"},
            "spec": {"server": "https://acme.example.com/directory", "termsOfServiceAgreed": true},
        }),
    ]
}

/// Without a namespace it is a ClusterRoleBinding.
fn binding(namespace: &str, user: User, role_kind: &str, role: &str) -> Value {
    let kind = if namespace.is_empty() {
        "ClusterRoleBinding"
    } else {
        "RoleBinding"
    };
    json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": kind, "metadata": {"namespace": namespace, "name": user.name()},
        "subjects": [{"kind": "User", "name": user.name()}], "roleRef": {"kind": role_kind, "name": role},
    })
}

fn address_pools(pools: Pools) -> Vec<Value> {
    let pool = |name: &str, addresses: &[&str], auto_assign: bool| {
        json!({
            "apiVersion": "guideway.dev/v1alpha1", "kind": "IPAddressPool", "metadata": {"name": name},
            "spec": {"addresses": addresses, "announce": "None", "autoAssign": auto_assign},
        })
    };
    match pools {
        Pools::None => Vec::new(),
        Pools::One => vec![pool("public", &["192.0.2.100-192.0.2.102"], true)],
        Pools::Several => vec![
            pool("public", &["192.0.2.100-192.0.2.105", "2001:db8::100/127"], true),
            pool("internal", &["192.0.2.200-192.0.2.201"], false),
        ],
    }
}
