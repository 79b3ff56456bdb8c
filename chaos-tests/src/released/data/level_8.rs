//! The kinds, fields and cluster state that level 8 added.
//!
//! The data is opened outside network namespaces, so nothing here makes a node announce an address or contact a server. The pools
//! have no address in use, the Backends and forwarding policies have no route, the ACMEIssuers and the Kubernetes source lack their
//! Secrets, and nobody signs in. The resolver answers for names under `.invalid` itself (RFC 6761).

use std::net::SocketAddr;

use serde_json::{Value, json};

use super::pem;
use crate::member::Member;
use crate::{manifest, wait};

/// Creates the objects, a last good version of a Secret, and a confirmed revision.
pub(super) fn configure(node: &Member, endpoint: SocketAddr) {
    let (api, acme) = (node.api(), acme());
    api.apply_all(&acme);
    api.apply_all(&kinds());
    for objects in [addresses_and_tenancy(), backends(endpoint), policies()] {
        api.apply_together(&objects);
    }
    for issuer in acme.iter().filter(|object| object["kind"] == "ACMEIssuer") {
        api.wait_condition(issuer, "Ready", "False");
    }
    api.apply(&manifest::tls_secret("tls", &pem("p256.crt"), &pem("other.key")));
    finish_rebalance(node);

    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, manifest::stream(&[manifest::config_map("confirmed", "yes")])).expect("written");
    let path = file.path().to_str().expect("UTF-8");
    node.guideway(&["apply", "-f", path, "--confirm-within", "10m"])
        .expect("a pending revision");
    node.guideway(&["confirm"]).expect("a confirmation");
}

/// A running one would steer the route's flows.
fn finish_rebalance(node: &Member) {
    let spec = json!({
        "targetRef": {"kind": "TCPRoute", "name": "tcp"}, "tolerancePercent": 20, "pace": {"sessionsPerSecond": 5},
        "maxErrorPercent": 30, "reconnectTimeout": "45s",
    });
    let (api, rebalance) = (
        node.api(),
        in_namespace(manifest::NAMESPACE, object("Rebalance", "tcp", spec)),
    );
    api.apply(&rebalance);
    wait::until("the end of the Rebalance", || {
        let status = api.read(&rebalance)["status"].take();
        status["finishedAt"].is_string().then_some(()).ok_or(status.to_string())
    });
}

pub(super) fn object(kind: &str, name: &str, spec: Value) -> Value {
    let mut object = json!({"apiVersion": "guideway.dev/v1alpha1", "kind": kind, "metadata": {"name": name}});
    object["spec"] = spec;
    object
}

fn in_namespace(namespace: &str, mut object: Value) -> Value {
    object["metadata"]["namespace"] = namespace.into();
    object
}

fn acme() -> Vec<Value> {
    let issuer = |name, solver: Value| {
        let spec = json!({
            "server": "https://acme.invalid/directory", "termsOfServiceAgreed": true, "email": "ops@shop.test",
            "caBundle": pem("p256.crt"), "profile": "shortlived", "solver": solver, "initialBackoff": "1h",
            "externalAccountBinding": {"keyID": "shop", "secretName": "missing"},
            "secretNamespace": "shop", "trustedNamespaces": ["shop"],
        });
        object("ACMEIssuer", name, spec)
    };
    let rfc2136 = json!({
        "server": "192.0.2.53:53", "tsigKeyName": "guideway", "tsigAlgorithm": "hmac-sha384", "secretName": "missing",
    });
    let dns = json!({"type": "DNS-01", "rfc2136": rfc2136, "nameservers": ["192.0.2.53:53"], "propagationDelay": "5s"});
    let certificate = json!({
        "dnsNames": ["db.shop.test", "*.shop.test"], "secretName": "issued", "issuerName": "dns", "renewAt": "2099-01-01T00:00:00Z",
    });
    vec![
        issuer("dns", dns),
        issuer("hook", json!({"type": "DNS-01", "hook": "provider"})),
        issuer("http", json!({"type": "HTTP-01", "port": 15_088})),
        in_namespace("shop", object("ACMECertificate", "shop", certificate)),
    ]
}

fn kinds() -> Vec<Value> {
    let provider = json!({
        "issuerURL": "https://login.invalid/staff", "certificateAuthority": pem("p256.crt"), "displayName": "Staff",
        "clientID": "guideway", "clientSecretRef": {"namespace": "shop", "name": "missing"}, "cliClientID": "guideway-cli",
        "audiences": ["kubectl"], "scopes": ["email", "groups"], "usernameClaim": "email", "usernamePrefix": "staff:",
        "groupsClaim": "roles", "groupsPrefix": "staff:", "requiredClaims": {"tenant": "shop"}, "sessionLifetime": "2h",
    });
    let ban = json!({
        "cidrs": ["203.0.113.7", "2001:db8:bad::/48"], "until": "2099-01-01T00:00:00Z", "closeSessions": true,
        "gateways": [{"namespace": manifest::NAMESPACE, "name": "edge"}],
    });
    vec![
        object("OIDCProvider", "staff", provider),
        manifest::ban("scanners", &ban),
    ]
}

fn addresses_and_tenancy() -> Vec<Value> {
    let pool = |name, addresses: &str, mut fields: Value| {
        fields["autoAssign"] = json!(false);
        manifest::address_pool(name, &[addresses.to_owned()], fields)
    };
    let placement = json!({"spread": true, "preferredNodes": [super::NODE], "failbackAfter": "90s"});
    let exposure = json!({
        "endpointAddresses": ["10.20.0.0/16"], "allowNodeEndpoints": true, "forwardingModes": ["Proxy", "NAT"],
    });
    let source = json!({
        "kubeconfigSecretRef": {"namespace": "shop", "name": "missing"}, "servicesWithoutClass": true, "disconnect": true,
    });
    vec![
        pool(
            "placed",
            "192.0.2.112/30",
            json!({"placement": placement, "priority": 5, "sharing": "SameNamespace"}),
        ),
        pool(
            "rented",
            "192.0.2.116/32",
            json!({"announce": "Hook", "hook": "provider", "defaultForwardingMode": "Auto"}),
        ),
        pool(
            "routed",
            "192.0.2.120/30",
            json!({"announce": "BGP", "withdrawWhenDown": true}),
        ),
        in_namespace("shop", object("ExposurePolicy", "isolated", exposure)),
        json!({
            "apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "isolated", "namespace": "shop"},
            "spec": {"hard": {"guideway.dev/addresses": "2", "guideway.dev/flows": "4096"}},
        }),
        object("KubernetesSource", "west", source),
    ]
}

fn backends(endpoint: SocketAddr) -> Vec<Value> {
    let checked = |name, active: Value| {
        let mut backend = manifest::backend(name, &[endpoint]);
        backend["spec"]["healthCheck"] = json!({"active": active});
        backend
    };
    let secret = json!({"name": "missing", "key": "password"});
    let http = json!({
        "method": "POST", "path": "/ready", "expectedStatusRanges": [{"min": 200, "max": 299}], "body": {"text": "ping"},
        "headers": [{"name": "x-check", "value": "1"}, {"name": "authorization", "secretKeyRef": secret}],
        "expect": [{"regex": "^ok"}, {"text": "degraded", "invert": true}], "expectedMD5": "444bcb3a3fcf8389296c49467f27e1d6",
    });
    let mut https = checked(
        "https",
        json!({
            "type": "HTTP", "http": http, "tls": {"clientCertificateRef": {"name": "missing"}},
            "retryInterval": "1s", "unhealthyInterval": "30s", "initialState": "Down", "proxyProtocol": "V2",
        }),
    );
    https["spec"]["healthCheck"]["agent"] =
        json!({"port": 9000, "ip": endpoint.ip(), "interval": "5s", "send": "state\n"});
    https["spec"]["endpoints"][0]["healthCheck"] =
        json!({"port": 8443, "ip": endpoint.ip(), "tlsHostname": "shop.test", "agentPort": 9001});
    let steps = json!([
        {"connect": {"port": 6379, "tls": true}}, {"send": {"binary": "AAE="}}, {"send": {"secretKeyRef": secret}},
        {"expect": {"binary": "AAI="}},
    ]);
    let mut writer = manifest::backend("writer", &[endpoint, SocketAddr::new(endpoint.ip(), 1)]);
    writer["spec"]["endpoints"][0]["quorum"] = json!({"backend": "steps", "minUp": 1});
    writer["spec"]["endpoints"][1]["backup"] = json!(true);
    writer["spec"]["endpoints"][1]["healthCheck"] = json!({"disabled": true});
    writer["spec"]["standby"] = json!({"overflow": true});
    let srv = json!({"endpoints": [{"srv": {"name": "_sql._tcp.shop.invalid", "priority": "Ignore"}}]});
    vec![
        https,
        checked("steps", json!({"type": "TCP", "tcp": {"steps": steps}})),
        checked(
            "grpc",
            json!({"type": "GRPC", "grpc": {"service": "shop", "authority": "shop.test"}}),
        ),
        checked("quic", json!({"type": "QUIC"})),
        writer,
        in_namespace(manifest::NAMESPACE, object("Backend", "srv", srv)),
    ]
}

fn policies() -> Vec<Value> {
    let policy = |name, fields| manifest::backend_traffic_policy(name, "TCPRoute", name, fields);
    let listeners = json!([
        {"name": "quic", "protocol": "guideway.dev/QUIC", "port": 15_444},
        {"name": "mixed", "protocol": "TLS", "port": 15_444, "tls": {"mode": "Passthrough"}},
    ]);
    let client = json!({
        "connection": {
            "connectionLimit": {"perClient": 20, "scope": "Cluster"},
            "rateLimit": {"listener": {"connections": 500}, "scope": "Cluster"},
        },
        "proxyProtocol": {"trustedCIDRs": ["192.0.2.0/24"], "ignoreUntrusted": true},
        "tls": {"plaintextHostname": "ssh.shop.test"},
    });
    let limits = json!({
        "circuitBreaker": {"perEndpoint": {"maxConnections": 100}, "scope": "Cluster"},
        "loadBalancer": {"type": "LeastConnections", "scope": "Cluster"},
    });
    let one_key = json!({"type": "ClientIP", "clientIP": {"ipv4PrefixLength": 0, "ipv6PrefixLength": 0}});
    let quic = json!({"affinity": {"type": "QUIC", "quic": {"serverIDLength": 4}}});
    vec![
        manifest::gateway_with("shared", listeners),
        manifest::client_traffic_policy("shared", "mixed", client),
        manifest::backend_traffic_policy("quic", "TLSRoute", "quic", quic),
        policy("limited", limits),
        policy("one-key", json!({"affinity": one_key})),
        policy(
            "auto",
            json!({"forwarding": {"mode": "Auto", "preserveClientAddress": true}}),
        ),
        policy("proxy", json!({"forwarding": {"mode": "Proxy"}})),
    ]
}
