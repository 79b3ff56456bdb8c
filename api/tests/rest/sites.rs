//! Sites share an address and the ports 80 and 443, and the most specific name wins in any order of creation.

mod edge;
mod orders;

use std::collections::BTreeSet;

use guideway_plan::plan::{Entry, TlsHandling};
use serde_json::{Value, json};

use self::edge::{Edge, redirect, site};
use crate::rest::client::Response;

const CERTIFICATES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../model/testdata/certificates");

#[track_caller]
fn assert_refused(response: &Response, status: u16, texts: &[&str]) {
    let message = response.expect(status)["message"].take();
    let message = message.as_str().expect("a message");
    assert!(texts.iter().all(|text| message.contains(text)), "{message}");
}

fn with(mut service: Value, fields: Value) -> Value {
    for (name, value) in fields.as_object().expect("fields") {
        service["spec"][name] = value.clone();
    }
    service
}

#[tokio::test]
async fn a_file_of_sites_gets_one_address_in_any_order() {
    let file = [
        site("rest", "*", &[443]),
        site("previews", "*.example.test", &[443]),
        site("shop", "shop.example.test", &[443]),
        redirect(),
    ];
    for (addresses, first) in [1, 10]
        .into_iter()
        .flat_map(|addresses| (0..4).map(move |first| (addresses, first)))
    {
        let edge = Edge::start(addresses).await;
        let mut file = file.clone();
        file.rotate_left(first);
        edge.apply(&edge.root, "red", &file, "").await.expect(201);
        assert_eq!(edge.addresses().len(), 1);
        let served = ["shop.example.test", "a.example.test", "other.test"].map(|name| edge.service_of(443, name));
        assert_eq!(
            served.map(Option::unwrap_or_default),
            ["red/shop", "red/previews", "red/rest"]
        );
        assert_eq!(edge.service_of(80, "shop.example.test").as_deref(), Some("red/http"));
    }
}

#[tokio::test]
async fn a_site_joins_its_own_namespace_first_and_does_not_choose_among_several() {
    let edge = Edge::start(10).await;
    let at = |name: &str, address: &str| {
        with(
            site(name, &format!("{name}.test"), &[443]),
            json!({"addresses": [address]}),
        )
    };
    edge.apply(&edge.root, "red", &[at("a", "192.0.2.102")], "")
        .await
        .expect(201);
    edge.apply(&edge.root, "blue", &[at("b", "192.0.2.104")], "")
        .await
        .expect(201);
    edge.apply(&edge.root, "blue", &[site("c", "c.test", &[443])], "")
        .await
        .expect(201);
    assert_eq!(edge.address_of("blue", "c"), "192.0.2.104");
    let refused = edge
        .apply(&edge.root, "green", &[site("d", "d.test", &[443])], "")
        .await;
    assert_refused(
        &refused,
        409,
        &["green/d: spec.addresses", "192.0.2.102, 192.0.2.104", "name the one"],
    );

    let mut database = site("db", "db.test", &[5432]);
    database["spec"].as_object_mut().expect("a spec").remove("hostnames");
    edge.apply(&edge.root, "red", &[database], "").await.expect(201);
    assert_eq!(edge.address_of("red", "db"), "192.0.2.100");
}

#[tokio::test]
async fn a_name_under_the_wildcard_of_another_namespace_needs_a_permission() {
    let edge = Edge::start(1).await;
    let wide = [site("rest", "*", &[443]), site("previews", "*.example.test", &[443])];
    edge.apply(&edge.root, "red", &wide, "").await.expect(201);
    let jane = edge.admin_of("blue").await;
    edge.apply(&jane, "blue", &[site("own", "own.test", &[443])], "")
        .await
        .expect(201);

    let shop = [site("shop", "shop.example.test", &[443])];
    for query in ["", "&dryRun=All", "&ignoreProblems=true"] {
        let refused = edge.apply(&jane, "blue", &shop, query).await;
        assert_refused(
            &refused,
            403,
            &["blue/shop: spec.hostnames: shop.example.test", "ExposurePolicy"],
        );
    }
    let gateway = json!({
        "apiVersion": "gateway.networking.k8s.io/v1", "kind": "Gateway",
        "metadata": {"name": "plain", "labels": {"guideway.dev/expose": "plain"}},
        "spec": {"gatewayClassName": "guideway", "addresses": [{"value": "192.0.2.100"}], "listeners": [
            {"name": "tls", "protocol": "TLS", "port": 443, "hostname": "shop.example.test", "tls": {"mode": "Passthrough"}}]},
    });
    edge.apply(&jane, "blue", &[gateway], "").await.expect(201);
    assert_eq!(
        edge.service_of(443, "shop.example.test").as_deref(),
        Some("red/previews")
    );

    let policy = json!({
        "apiVersion": "guideway.dev/v1alpha1", "kind": "ExposurePolicy", "metadata": {"name": "names"},
        "spec": {"hostnames": ["shop.example.test"]},
    });
    edge.apply(&edge.root, "blue", &[policy], "").await.expect(201);
    edge.apply(&jane, "blue", &shop, "").await.expect(201);
    assert_eq!(edge.service_of(443, "shop.example.test").as_deref(), Some("blue/shop"));
}

#[tokio::test]
async fn a_site_never_imposes_a_setting_on_its_port() {
    let cases = [
        (
            "proxyProtocol",
            json!({"proxyProtocol": {"trustedCIDRs": ["198.51.100.0/24"]}}),
        ),
        (
            "connection.acceptLimits",
            json!({"connection": {"acceptLimits": [{"name": "web", "connections": 10}]}}),
        ),
        ("tls.startTLS", json!({"tls": {"startTLS": "PostgreSQL"}})),
    ];
    for (path, policy) in cases {
        let edge = Edge::start(1).await;
        let sites = ["a", "b", "c"].map(|name| site(name, &format!("{name}.test"), &[443]));
        edge.apply(&edge.root, "red", &sites, "").await.expect(201);
        let changed = sites.clone().map(|site| with(site, json!({"clientPolicy": policy})));
        let refused = edge.apply(&edge.root, "red", &changed[..1], "").await;
        assert_refused(
            &refused,
            409,
            &["red/a: spec.clientPolicy", path, "in one `guideway apply`"],
        );

        edge.apply(&edge.root, "red", &changed[..1], "&ignoreProblems=true")
            .await
            .expect(201);
        let unchanged = |edge: &Edge| {
            edge.port(443)
                .listeners
                .iter()
                .map(|one| *one.settings == Default::default())
                .collect::<Vec<_>>()
        };
        assert_eq!(unchanged(&edge), [true, true], "{path}");

        edge.apply(&edge.root, "red", &changed, "").await.expect(201);
        assert_eq!(unchanged(&edge), [false, false, false], "{path}");
        let newcomer = site("d", "d.test", &[443]);
        assert_refused(
            &edge
                .apply(&edge.root, "blue", std::slice::from_ref(&newcomer), "")
                .await,
            409,
            &[path],
        );
        let agreeing = with(newcomer, json!({"clientPolicy": policy}));
        edge.apply(&edge.root, "blue", &[agreeing], "").await.expect(201);
    }
}

#[tokio::test]
async fn a_port_is_either_of_tls_or_of_plain_http() {
    let edge = Edge::start(1).await;
    edge.apply(&edge.root, "red", &[site("a", "a.test", &[80, 443])], "")
        .await
        .expect(201);
    let tls = with(site("b", "b.test", &[80]), json!({"httpPorts": []}));
    assert_refused(
        &edge.apply(&edge.root, "red", &[tls], "").await,
        409,
        &["red/b: spec.ports"],
    );
    let explicit = with(site("b", "b.test", &[80, 443]), json!({"endpoints": ["10.0.0.1:8443"]}));
    let refused = edge.apply(&edge.root, "red", &[explicit], "").await;
    assert_refused(&refused, 422, &["spec.endpoints", "a second service"]);
}

#[tokio::test]
async fn each_port_of_a_site_gets_a_check_that_it_can_pass() {
    for (check, expected) in [
        ("https:/healthz", [(80, "TCP"), (443, "HTTPS")]),
        ("http:/healthz", [(80, "HTTP"), (80, "HTTP")]),
    ] {
        let edge = Edge::start(1).await;
        let shop = with(site("shop", "shop.test", &[80, 443]), json!({"check": check}));
        edge.apply(&edge.root, "red", &[shop], "").await.expect(201);
        let probed = [80, 443].map(|port| {
            let listeners = edge.port(port).listeners;
            let Entry::Endpoint { address, upstream, .. } = &listeners[0].routes[0].1.pool.entries[0] else {
                panic!("no endpoint");
            };
            assert_eq!(address.port(), port);
            let check = upstream.check.as_ref().expect("a check");
            (check.port.unwrap_or(port), check.type_name())
        });
        assert_eq!(probed, expected);
    }
}

fn secret(name: &str, certificate: &str, key: &str) -> Value {
    let read = |file: &str| std::fs::read_to_string(format!("{CERTIFICATES}/{file}")).expect("a file");
    json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "type": "kubernetes.io/tls",
        "stringData": {"tls.crt": read(certificate), "tls.key": read(key)},
    })
}

#[tokio::test]
async fn a_site_that_changes_to_acme_keeps_its_certificate_until_it_has_the_new_one() {
    let edge = Edge::start(1).await;
    let shop = site("shop", "a.p256.example.com", &[443]);
    let own = with(shop.clone(), json!({"certificate": "own"}));
    edge.apply(
        &edge.root,
        "red",
        &[secret("own", "p256.crt", "p256.sec1.key"), own],
        "",
    )
    .await
    .expect(201);
    let served = |edge: &Edge| match &edge.port(443).listeners[0].handling {
        TlsHandling::Terminate { certificates } => Vec::from_iter(certificates.iter().map(|one| one.origin.clone())),
        _ => Vec::new(),
    };
    for fields in [
        json!({"acme": true}),
        json!({"acme": true, "idleTimeout": "5m", "allow": ["any"]}),
    ] {
        edge.apply(&edge.root, "red", &[with(shop.clone(), fields)], "")
            .await
            .expect(201);
        assert_eq!(served(&edge), ["red/own"]);
    }
    edge.apply(&edge.root, "red", &[secret("shop-tls", "inside.crt", "other.key")], "")
        .await
        .expect(201);
    assert_eq!(served(&edge), ["red/shop-tls"]);
}

#[tokio::test]
async fn only_http2_with_a_certificate_for_another_site_is_a_problem() {
    let edge = Edge::start(1).await;
    let terminated = |name: &str, secret: &str, protocols: Value| {
        let fields = json!({"certificate": secret, "clientPolicy": {"tls": {"alpnProtocols": protocols}}});
        with(site(name, &format!("{name}.p256.example.com"), &[443]), fields)
    };
    let secrets = [
        secret("wildcard", "p256.crt", "p256.sec1.key"),
        secret("own", "inside.crt", "other.key"),
    ];
    edge.apply(&edge.root, "red", &secrets, "").await.expect(201);
    let (h1, h2) = (json!(["http/1.1"]), json!(["h2", "http/1.1"]));
    let same_servers = with(
        terminated("bb", "wildcard", h2.clone()),
        json!({"endpoints": site("a", "", &[])["spec"]["endpoints"]}),
    );
    let cases: [(_, &[&str]); 4] = [
        (
            [
                terminated("a", "wildcard", h2.clone()),
                terminated("bb", "wildcard", h2.clone()),
            ],
            &["a", "bb"],
        ),
        (
            [
                terminated("a", "wildcard", h1.clone()),
                terminated("bb", "wildcard", h1.clone()),
            ],
            &[],
        ),
        (
            [terminated("a", "own", h2.clone()), terminated("bb", "wildcard", h1)],
            &[],
        ),
        ([terminated("a", "wildcard", h2), same_servers], &[]),
    ];
    for (sites, expected) in cases {
        let file = [&sites[..], &[site("rest", "*", &[443])]].concat();
        edge.apply(&edge.root, "red", &file, "").await.expect(201);
        assert_eq!(
            edge.routes_with("ConnectionCoalescing"),
            BTreeSet::from_iter(expected.iter().map(ToString::to_string))
        );
    }
}
