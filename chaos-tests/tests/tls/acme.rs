//! Promise: certificates from ACME are served by every node and renew themselves, also across the loss of the leader. A failure keeps
//! the old certificate and backs off, and a tenant orders only its own hostnames.
//!
//! Needs BIND, Go and the tools: certbot, curl and openssl.

mod api;
mod dns;
mod http;
mod renewal;
pub(crate) mod tls_alpn;

use std::net::{IpAddr, SocketAddr};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use guideway_chaos_tests::api::{Api, condition_of, path_of};
use guideway_chaos_tests::pebble::Pebble;
use guideway_chaos_tests::{Cluster, manifest, program, wait};
use serde_json::{Value, json};

/// Starts Pebble, and stores the key of its external account.
fn pebble_for(cluster: &Cluster) -> Pebble {
    cluster.api(0).apply(&Pebble::binding_secret());
    Pebble::start(cluster.addresses())
}

/// An ACMECertificate with the Secret `NAME-tls`.
fn certificate(name: &str, issuer: &str, dns_names: &[&str]) -> Value {
    json!({
        "apiVersion": "guideway.dev/v1alpha1", "kind": "ACMECertificate",
        "metadata": {"name": name, "namespace": manifest::NAMESPACE},
        "spec": {"dnsNames": dns_names, "secretName": format!("{name}-tls"), "issuerName": issuer},
    })
}

/// Waits until the status of a certificate's newest generation satisfies `wanted`, and returns it.
fn status_when(api: &Api, certificate: &Value, what: &str, wanted: impl Fn(&Value) -> bool) -> Value {
    wait::until(what, || {
        let stored = api.read(certificate);
        let status = &stored["status"];
        let is_current = condition_of(&status["conditions"], "Ready", &stored["metadata"]["generation"]).is_some();
        (is_current && wanted(status))
            .then(|| status.clone())
            .ok_or_else(|| status.to_string())
    })
}

/// Waits for a certificate other than the one with this serial number, and returns its own.
fn issued_after(api: &Api, certificate: &Value, serial: &str) -> String {
    let is_new = |status: &Value| status["serialNumber"].as_str().is_some_and(|own| own != serial);
    let status = status_when(api, certificate, "a new certificate", is_new);
    status["serialNumber"].as_str().expect("a serial number").to_owned()
}

/// Sets `renewAt` to a time after the last order.
fn request_renewal(api: &Api, certificate: &Value) {
    let soon = program::must(program::command("date").args(["-u", "-d", "1 second", "+%FT%TZ"]));
    let (path, patch) = (
        path_of(certificate),
        json!({"spec": {"renewAt": soon.trim()}}).to_string(),
    );
    wait::until("the renewal is requested", || {
        let response = api.send_as("PATCH", &path, "application/merge-patch+json", patch.as_bytes());
        let response = response.map_err(|error| error.to_string())?;
        response.is_success().then_some(()).ok_or_else(|| response.text())
    });
}

/// A PEM file in a certificate's Secret.
fn stored(api: &Api, certificate: &Value, key: &str) -> String {
    let metadata =
        json!({"name": certificate["spec"]["secretName"], "namespace": certificate["metadata"]["namespace"]});
    let secret = api.read(&json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata}));
    let bytes = STANDARD.decode(secret["data"][key].as_str().expect("the key is set"));
    String::from_utf8(bytes.expect("base64")).expect("PEM")
}

/// Waits until a listener presents this certificate, and openssl verifies it for `name` against Pebble's root.
fn wait_served(pebble: &Pebble, listener: SocketAddr, name: &str, serial: &str) {
    wait::until(&format!("{listener} serves {serial}"), || {
        let mut client = program::command("openssl");
        client.args(["s_client", "-verify_return_error", "-connect", &listener.to_string()]);
        client.args(["-servername", name, "-verify_hostname", name, "-CAfile"]);
        let output = program::run(client.arg(pebble.root()))?;
        let found = program::run_with(program::command("openssl").args(["x509", "-noout", "-serial"]), &output)?;
        (found.trim().to_lowercase() == format!("serial={serial}"))
            .then_some(())
            .ok_or(found)
    });
}

/// A ClientTrafficPolicy that lets only one client in.
fn only_from(gateway: &str, listener: &str, client: impl Into<IpAddr>) -> Value {
    let rule = json!({"action": "Allow", "principal": {"clientCIDRs": [format!("{}/32", client.into())]}});
    let fields = json!({"authorization": {"defaultAction": "Deny", "rules": [rule]}});
    manifest::client_traffic_policy(gateway, listener, fields)
}
