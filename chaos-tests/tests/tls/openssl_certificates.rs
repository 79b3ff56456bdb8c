//! Promise: certificates and keys from common `openssl` commands work at listeners, endpoints and clients. Where one is
//! refused, a condition names the rule.
//!
//! Needs tools: openssl.

use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::tls_client::is_greeted;
use guideway_chaos_tests::tls_server::{self, TlsServer};
use guideway_chaos_tests::{Cluster, Endpoint, manifest, wait};
use serde_json::json;

const CA: &str = "openssl req -x509 -nodes -newkey rsa:2048 -subj /CN=$N -keyout $N.key -out $N.crt";
const SELF_SIGN: &str = "openssl req -x509 -key $N.key -subj /CN=db.test -out $N.crt";
const REQUEST: &str = "openssl req -new -key $N.key -subj /CN=db.test -out $N.csr";
const SIGN: &str = "openssl x509 -req -in $N.csr -CA ca.crt -CAkey ca.key -CAcreateserial -out $N.crt";
const RSA: &str = "openssl genrsa -out $N.key 2048";
const EC: &str = "openssl ecparam -genkey -name prime256v1 -out $N.key";

/// A certificate and its trust anchor: itself, or the CA.
struct Case {
    name: &'static str,
    certificate: Certificate,
    trusted: Certificate,
}

fn cases(cluster: &Cluster, recipes: &[(&'static str, &[&str])]) -> Vec<Case> {
    let ca = Certificate::by_commands(cluster.directory(), "ca", CA);
    let cases = recipes.iter().map(|(name, commands)| {
        let commands = commands.join("\n");
        let certificate = Certificate::by_commands(cluster.directory(), name, &commands);
        let trusted = if commands.contains("ca.crt") { &ca } else { &certificate }.clone();
        Case {
            name,
            certificate,
            trusted,
        }
    });
    cases.collect()
}

/// Serves the certificate behind a TCPRoute of the case's name; gives the listener's port.
fn behind_tcp_route(cluster: &Cluster, case: &Case, arguments: &[&str]) -> (TlsServer, u16) {
    let (name, port) = (case.name, cluster.free_port());
    let server = TlsServer::start_with(
        cluster.addresses().endpoint(0),
        cluster.free_port(),
        &case.certificate,
        arguments,
    );
    let mut objects = manifest::service_with(name, 443, &[server.address()]);
    objects.extend([
        case.trusted.ca_config_map(name),
        manifest::backend_tls_policy(name, "db.test", name),
        manifest::gateway(name, &[("tcp", port)]),
        manifest::tcp_route(name, name, "tcp", &[(name, 443, 1)]),
    ]);
    cluster.api(0).apply_together(&objects);
    (server, port)
}

#[test]
#[expect(clippy::too_many_lines, reason = "one test scenario")]
fn common_certificates_work_on_every_side() {
    let cluster = Cluster::start_single();
    let api = cluster.api(0);
    let endpoint = Endpoint::start("plain", cluster.addresses().endpoint(1));
    api.apply(&manifest::backend("plain", &[endpoint.address()]));
    let with_name = format!("{SELF_SIGN} -addext subjectAltName=DNS:db.test");
    let by_ca = format!("{SELF_SIGN} -CA ca.crt -CAkey ca.key");
    let recipes: &[(&str, &[&str])] = &[
        ("self-signed", &[RSA, SELF_SIGN]),
        (
            "with-san",
            &["openssl genrsa -traditional -out $N.key 3072", &with_name],
        ),
        ("ec-parameters", &[EC, SELF_SIGN]),
        (
            "p384",
            &[
                "openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-384 -out $N.key",
                SELF_SIGN,
            ],
        ),
        (
            "ed25519",
            &["openssl genpkey -algorithm ed25519 -out $N.key", SELF_SIGN],
        ),
        ("version-1", &[EC, REQUEST, SIGN]),
        (
            "version-1-self",
            &[RSA, REQUEST, "openssl x509 -req -in $N.csr -signkey $N.key -out $N.crt"],
        ),
        ("marked-as-ca", &[EC, &by_ca]),
        (
            "with-text",
            &[
                EC,
                REQUEST,
                &format!("{SIGN} -text"),
                "cat ca.crt >>$N.crt",
                "sed -i 's/$/\\r/' $N.crt $N.key",
            ],
        ),
    ];
    for (number, case) in cases(&cluster, recipes).iter().enumerate() {
        let version = ["-tls1_3", "-tls1_2"][number % 2];
        let (_server, port) = behind_tcp_route(&cluster, case, &[version]);
        wait::until(&format!("{} at an endpoint", case.name), || {
            tls_server::page(cluster.listener(0, port), "")
        });

        let (name, port) = (format!("{}-front", case.name), cluster.free_port());
        let mut gateway =
            manifest::gateway_with(&name, json!([manifest::terminating_listener("tls", port, case.name)]));
        let references = json!([{"group": "", "kind": "ConfigMap", "name": case.name}]);
        gateway["spec"]["tls"] = json!({"frontend": {"default": {"validation": {"caCertificateRefs": references}}}});
        let route = manifest::tcp_route_to_backend(&name, &name, "tls", "plain");
        api.apply_together(&[case.certificate.secret(case.name), gateway, route]);
        let trusted = case.trusted.certificate.display().to_string();
        let verifying = [
            version,
            "-verify_return_error",
            "-verify_hostname",
            "db.test",
            "-CAfile",
            &trusted,
        ];
        let greets = |shown| is_greeted(cluster.listener(0, port), "plain", &verifying, shown);
        wait::until(&format!("{} at a listener and a client", case.name), || {
            greets(Some(&case.certificate))
                .then_some(())
                .ok_or_else(|| "refused".to_owned())
        });
        assert!(!greets(None), "{}", case.name);
    }
}

#[test]
fn a_key_that_a_listener_cannot_use_is_explained() {
    let cluster = Cluster::start_single();
    let encrypt = "openssl pkey -in $N.key -aes256 -passout pass:secret -out $N.new; mv $N.new $N.key";
    let recipes: &[(&str, &[&str])] = &[
        ("rsa-1024", &["openssl genrsa -out $N.key 1024", SELF_SIGN]),
        (
            "secp256k1",
            &["openssl ecparam -genkey -name secp256k1 -out $N.key", SELF_SIGN],
        ),
        ("ed448", &["openssl genpkey -algorithm ed448 -out $N.key", SELF_SIGN]),
        ("encrypted", &[EC, SELF_SIGN, encrypt]),
        (
            "ca-first",
            &[EC, REQUEST, SIGN, "cat ca.crt $N.crt >$N.new; mv $N.new $N.crt"],
        ),
    ];
    let rules = [
        "it must have 2048 to 8192",
        "use ECDSA on P-256",
        "use ECDSA on P-256",
        "passphrase",
        "first certificate",
    ];
    for (case, rule) in cases(&cluster, recipes).iter().zip(rules) {
        let listener = manifest::terminating_listener("tls", cluster.free_port(), case.name);
        let gateway = manifest::gateway_with(case.name, json!([listener]));
        cluster
            .api(0)
            .apply_together(&[case.certificate.secret(case.name), gateway.clone()]);
        let status = cluster.api(0).read(&gateway)["status"].to_string();
        assert!(status.contains(rule), "{}: {status}", case.name);
    }
}

#[test]
fn an_endpoint_certificate_that_is_refused_is_explained() {
    let cluster = Cluster::start_single();
    let recipes: &[(&str, &[&str])] = &[
        ("sha-1", &[EC, REQUEST, &format!("{SIGN} -sha1")]),
        ("rsa-1024", &["openssl genrsa -out $N.key 1024", SELF_SIGN]),
        ("expired", &[EC, REQUEST, &format!("{SIGN} -days -1")]),
        ("other-name", &[EC, &SELF_SIGN.replace("db.test", "other.test")]),
        (
            "for-clients",
            &[EC, &format!("{SELF_SIGN} -addext extendedKeyUsage=clientAuth")],
        ),
    ];
    let rules = [
        "SHA-1",
        "shorter than 2048 bits",
        "expired",
        "another hostname",
        "extendedKeyUsage",
    ];
    let cases = cases(&cluster, recipes);
    let served: Vec<_> = cases
        .iter()
        .map(|case| behind_tcp_route(&cluster, case, &["-cipher", "DEFAULT@SECLEVEL=0"]))
        .collect();
    for (case, rule) in cases.iter().zip(rules) {
        wait::until(&format!("the rule that {} breaks", case.name), || {
            for (_, port) in &served {
                assert!(tls_server::page(cluster.listener(0, *port), "").is_err(), "port {port}");
            }
            let status = cluster.api(0).read(&manifest::tcp_route(case.name, "", "", &[]))["status"].to_string();
            (status.contains("EndpointHandshakeFailed") && status.contains(rule))
                .then_some(())
                .ok_or(status)
        });
    }
}
