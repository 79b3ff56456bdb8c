//! Renewal by the clock and by renewal information, and failures.

use guideway_chaos_tests::{Api, Cluster, manifest, program, wait};
use serde_json::{Value, json};

use super::{certificate, issued_after, pebble_for, request_renewal, status_when, stored, wait_served};

const NAME: &str = "mail.example.test";
const RENEWABLE: &str = "guideway_cluster_acme_certificate_renewable";

#[test]
fn failures_back_off_and_keep_the_certificate() {
    let mut cluster = Cluster::start_single();
    let (api, pebble, port) = (cluster.api(0), pebble_for(&cluster), cluster.free_port());
    let point = |name: &str, address: &str| {
        (pebble.named).update(&format!("update delete {name} A\nupdate add {name} 1 A {address}"));
    };
    let own = cluster.node(0).address.to_string();
    point(NAME, &own);
    let mut issuer = pebble.issuer("default", &json!({"port": pebble.tls_port}));
    issuer["spec"]["initialBackoff"] = json!("1h");
    let mail = certificate("mail", "default", &[NAME]);
    api.apply_all(&[
        issuer.clone(),
        manifest::gateway_with("mail", json!([manifest::terminating_listener("tls", port, "mail-tls")])),
        manifest::backend("mail", &[pebble.named.address()]),
        manifest::tcp_route_to_backend("mail", "mail", "tls", "mail"),
        mail.clone(),
    ]);
    let first = issued_after(&api, &mail, "");

    // Nothing listens where the name now points, and the new account has no valid authorization to reuse.
    register_again(&api, &issuer);
    point(NAME, &cluster.addresses().endpoint(1).to_string());
    request_renewal(&api, &mail);
    let failed = api.wait_condition(&mail, "Renewable", "False");
    assert!(
        failed.message.contains(&format!("validation of {NAME} failed")),
        "{failed:?}"
    );
    api.wait_condition(&mail, "Ready", "True");
    let labels = [("certificate", "default/mail")];
    let samples =
        [RENEWABLE, "guideway_cluster_acme_certificate_failures"].map(|name| cluster.sample(&[0], name, &labels));
    assert_eq!(samples, [0.0, 1.0]);
    assert!(cluster.sample(&[0], "guideway_cluster_acme_certificate_lifetime_left_ratio", &labels) > 0.9);
    assert!(cluster.sample(&[0], "guideway_cluster_problem", &[("reason", "ACMERenewalFailing")]) > 0.5);
    let backoff = api.read(&mail)["status"]["backoff"].clone();

    let day = |days: &str| {
        program::must(program::command("date").args(["-u", "-d", days, "+%FT%TZ"]))
            .trim()
            .to_owned()
    };
    let window = json!({"start": day("10 days"), "end": day("11 days")});
    pebble.suggest(&stored(&api, &mail, "tls.crt"), &window);
    cluster.kill(0);
    cluster.restart(0);
    wait_served(&pebble, cluster.listener(0, port), NAME, &first);

    // A certificate of 15 seconds renews itself. Meanwhile the restarted node has not tried the other one again.
    point("short.example.test", &own);
    let mut short_lived = pebble.issuer("short", &json!({"port": pebble.tls_port}));
    (short_lived["spec"]["profile"], short_lived["spec"]["initialBackoff"]) = (json!("short"), json!("1s"));
    let short = certificate("short", "short", &["short.example.test"]);
    api.apply_all(&[short_lived, short.clone()]);
    let serial = issued_after(&api, &short, "");
    issued_after(&api, &short, &serial);
    api.delete(&short);
    assert_eq!(api.read(&mail)["status"]["backoff"], backoff);

    // Without the request the certificate is not due, and follows the server's window.
    api.apply(&mail);
    let status = status_when(&api, &mail, "the new window", |status| {
        status["renewalWindow"] == window
    });
    let [start, time, end] = [&window["start"], &status["renewalTime"], &window["end"]].map(|time| time.as_str());
    assert!(start <= time && time < end, "{status}");
    cluster.wait_sample(&[0], RENEWABLE, &labels, |value| value > 0.5);

    // Attempts repeat by themselves until the cause is gone.
    issuer["spec"]["initialBackoff"] = json!("1s");
    api.apply(&issuer);
    request_renewal(&api, &mail);
    status_when(&api, &mail, "a second failure", |status| {
        status["backoff"]["failures"].as_u64() >= Some(2)
    });
    point(NAME, &own);
    let second = issued_after(&api, &mail, &first);
    wait_served(&pebble, cluster.listener(0, port), NAME, &second);
    api.wait_condition(&mail, "Renewable", "True");
}

/// Deletes the account of the issuer `default`, and waits for its next one.
fn register_again(api: &Api, issuer: &Value) {
    let account = || api.read(issuer)["status"]["accountURL"].as_str().map(str::to_owned);
    let old = account().expect("an account");
    let metadata = json!({"name": "acme-account-default", "namespace": manifest::NAMESPACE});
    api.delete(&json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata}));
    wait::until("a new account", || {
        account().filter(|new| *new != old).ok_or_else(|| old.clone())
    });
}
