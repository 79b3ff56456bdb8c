//! DNS-01 by RFC 2136 and by a hook, the loss of the leader, and tenants.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use guideway_chaos_tests::api::Api;
use guideway_chaos_tests::named::{self, TSIG_KEY, TSIG_KEY_NAME};
use guideway_chaos_tests::pebble::{Pebble, shared_key};
use guideway_chaos_tests::{Cluster, manifest, wait};
use serde_json::{Value, json};

use super::{certificate, issued_after, pebble_for, request_renewal, status_when, wait_served};

#[test]
fn new_leader_resumes_an_order() {
    let folder = tempfile::tempdir().expect("a directory");
    let (hook, gate) = (folder.path().join("hook"), folder.path().join("gate"));
    let mut cluster = Cluster::start_with(&[&format!("acme.hooks={{ bind = \"{}\" }}", hook.display())]);
    let (pebble, leader) = (pebble_for(&cluster), cluster.leader(&[0, 1, 2]));
    write_hook(&hook, &gate, &pebble);
    let survivors = [(leader + 1) % 3, (leader + 2) % 3];
    let (api, port) = (cluster.api(survivors[0]), cluster.free_port());
    let solver = json!({"type": "DNS-01", "hook": "bind", "nameservers": [pebble.named.address()]});
    let mqtt = certificate("mqtt", "hook", &["mqtt.example.test"]);
    api.apply_all(&[
        pebble.issuer("hook", &solver),
        manifest::gateway_with("mqtt", json!([manifest::terminating_listener("tls", port, "mqtt-tls")])),
        manifest::backend("mqtt", &[pebble.named.address()]),
        manifest::tcp_route_to_backend("mqtt", "mqtt", "tls", "mqtt"),
        mqtt.clone(),
    ]);
    let status = status_when(&api, &mqtt, "a challenge", |status| {
        status["order"]["challenges"].is_array()
    });
    wait::until_equal("TXT records", &1, || records(&pebble, "mqtt"));

    cluster.kill(leader);
    cluster.leader(&survivors);
    assert_eq!(api.read(&mqtt)["status"]["order"], status["order"]);
    std::fs::write(&gate, "").expect("written");
    let serial = issued_after(&api, &mqtt, "");
    assert_eq!(pebble.logged("Added order"), 1);
    assert_eq!(records(&pebble, "mqtt"), 0);
    cluster.restart(leader);
    for node in 0..3 {
        wait_served(&pebble, cluster.listener(node, port), "mqtt.example.test", &serial);
    }

    let missing = certificate("missing", "missing", &["missing.example.test"]);
    let issuer = pebble.issuer("missing", &json!({"type": "DNS-01", "hook": "other"}));
    api.apply_all(&[issuer, missing.clone()]);
    let failed = api.wait_condition(&missing, "Renewable", "False");
    assert!(failed.message.contains("acme.hooks of node"), "{failed:?}");
}

#[test]
fn tenant_orders_only_its_own_names() {
    let cluster = Cluster::start_single();
    let (api, pebble) = (cluster.api(0), pebble_for(&cluster));
    let server = pebble.named.address();
    pebble
        .named
        .update("update add *.shop.example.test 60 CNAME lb.example.net.");
    let rfc2136 = json!({"server": server, "tsigKeyName": TSIG_KEY_NAME, "secretName": "tsig"});
    let solver = json!({"type": "DNS-01", "rfc2136": rfc2136, "nameservers": [server]});
    let in_shop = |mut object: Value| {
        object["metadata"]["namespace"] = json!("shop");
        object
    };
    let shop = in_shop(certificate(
        "shop",
        "dns",
        &["*.shop.example.test", "shop.example.test"],
    ));
    api.apply_all(&[
        manifest::namespace("shop"),
        shared_key("tsig", "d3Jvbmc="),
        pebble.issuer("dns", &solver),
        shop.clone(),
    ]);
    wait_reason(&api, &shop, "HostnameNotAllowed", "no ExposurePolicy grants hostnames");
    assert_eq!(pebble.logged("Added order"), 0);

    let policy = |hostnames: &[&str]| {
        in_shop(json!({
            "apiVersion": "guideway.dev/v1alpha1", "kind": "ExposurePolicy",
            "metadata": {"name": "names"}, "spec": {"hostnames": hostnames},
        }))
    };
    api.apply(&policy(&["*.shop.example.test", "shop.example.test"]));
    let refused = api
        .create(&in_shop(certificate("bank", "dns", &["bank.example.test"])))
        .expect("a response");
    assert_eq!(refused.status, 403, "{}", refused.text());
    wait_reason(&api, &shop, "OrderFailed", "check the TSIG key");
    // Correcting the key ends the back-off.
    api.apply(&shared_key("tsig", TSIG_KEY));
    let serial = issued_after(&api, &shop, "");
    assert_eq!(records(&pebble, "shop"), 0);

    api.apply(&policy(&["shop.example.test"]));
    request_renewal(&api, &shop);
    wait_reason(&api, &shop, "HostnameNotAllowed", "does not allow *.shop.example.test");
    assert_eq!(api.read(&shop)["status"]["serialNumber"], serial);

    let taken = certificate("taken", "dns", &["taken.example.test"]);
    api.apply_all(&[shared_key("taken-tls", "a user's own"), taken.clone()]);
    wait_reason(&api, &taken, "SecretExists", "is not from ACME");
    let wildcard = certificate("wildcard", "unbound", &["*.example.test"]);
    let mut unbound = pebble.issuer("unbound", &json!({"port": pebble.tls_port}));
    unbound["spec"]["externalAccountBinding"] = Value::Null;
    api.apply_all(&[unbound.clone(), wildcard.clone()]);
    wait_reason(&api, &wildcard, "WildcardNeedsDNS01", "name another issuer");
    let failed = api.wait_condition(&unbound, "Ready", "False");
    assert!(failed.message.contains("set spec.externalAccountBinding"), "{failed:?}");
    assert_eq!(pebble.logged("Added order"), 2);
}

fn wait_reason(api: &Api, certificate: &Value, reason: &str, text: &str) {
    let status = status_when(api, certificate, reason, |status| {
        status["conditions"][1]["reason"] == reason
    });
    let renewable = &status["conditions"][1];
    assert_eq!(
        (&renewable["type"], &renewable["status"]),
        (&json!("Renewable"), &json!("False"))
    );
    assert!(
        renewable["message"].as_str().is_some_and(|own| own.contains(text)),
        "{status}"
    );
}

/// The number of challenge records of a host.
fn records(pebble: &Pebble, host: &str) -> usize {
    let name = format!("_acme-challenge.{host}.example.test");
    let (Ok(printed) | Err(printed)) = named::dig(pebble.named.address(), &[&name, "TXT", "+tcp"]);
    assert!(printed.contains("status: N"), "{printed}");
    // A wildcard's CNAME has this name too.
    let is_record = |line: &&str| line.starts_with(&name) && line.split_whitespace().any(|word| word == "TXT");
    printed.lines().filter(is_record).count()
}

/// A hook that publishes a record at once, but returns only when the file `gate` exists. The dead leader's call ends with the test.
fn write_hook(path: &Path, gate: &Path, pebble: &Pebble) {
    let (ip, port) = (pebble.named.address().ip(), pebble.named.address().port());
    let script = format!(
        "#!/bin/sh\nset -eu\n\
         if [ \"$1\" = present ]; then change=add; else change=delete; fi\n\
         printf 'server {ip} {port}\\nupdate %s %s 10 TXT \"%s\"\\nsend\\n' $change \"$2\" \"$3\" |\n\
         nsupdate -v -y hmac-sha256:{TSIG_KEY_NAME}:{TSIG_KEY}\n\
         while [ -e \"$0\" ] && [ ! -e {} ]; do sleep 0.1; done\n",
        gate.display()
    );
    std::fs::write(path, script).expect("written");
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755)).expect("executable");
}
