//! Promise: after `guideway cluster rotate-keys`, a removed node's keys are useless. Writes, traffic and floating
//! addresses continue meanwhile, and nodes that miss a rotation catch up by themselves.
//!
//! Needs root and the tools: ip, openssl, curl.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::lab::service::{self, Servers};
use guideway_chaos_tests::lab::{Lab, Setup, others};
use guideway_chaos_tests::member::{self, Member};
use guideway_chaos_tests::wait::{self, StopOnDrop};
use guideway_chaos_tests::{Cluster, Endpoint, credentials, http, manifest, process, program, samples};
use rustix::process::Signal;
use serde_json::{Value, json};

const WATCH: &str = "/api/v1/namespaces/default/services?watch=true";

#[test]
fn rotation_invalidates_a_removed_nodes_keys() {
    let cluster = Cluster::start().without_keep_alive();
    let secret = secret(&cluster);
    let before = cluster.api(0).apply(&secret);
    let mut removed = Member::prepare(cluster.directory(), "removed", cluster.addresses().endpoint(20));
    removed.join(&config(&cluster, 0));
    let invitation = member::invited(&config(&cluster, 0));
    let mut watch = http::Watch::open(&cluster.api(1).url(WATCH)).expect("a watch with the old CA's certificate");
    let token = guideway(&cluster, &["token", "create", "jane"]);
    let jar = cluster.directory().join("cookies").display().to_string();
    let sign_in = |arguments: &[&str]| {
        let mut curl = program::command("curl");
        curl.args([
            "-sf",
            "-H",
            "Sec-Fetch-Site: same-origin",
            "-H",
            "X-Guideway-Page: dashboard",
            "-b",
            &jar,
            "-c",
            &jar,
        ]);
        curl.arg("--cacert").arg(cluster.data_dir(0).join("identity/ca.crt"));
        program::run(curl.args(arguments).arg(cluster.api(0).url("/sign-in")))
    };
    let bearer = ["-X", "POST", "-H", &format!("Authorization: Bearer {}", token.trim())];
    wait::until("a cookie", || sign_in(&bearer).and_then(|_| sign_in(&[])));

    guideway(&cluster, &["cluster", "rotate-keys", "--prepare"]);
    guideway(&cluster, &["remove", "4"]);
    let refusal = member::guideway(&config(&cluster, 0), &["cluster", "rotate-keys", "--finish"]);
    assert!(
        refusal
            .expect_err("it may have the keys")
            .contains("start the rotation again")
    );
    guideway(&cluster, &["cluster", "rotate-keys", "--prepare"]);
    assert_eq!(cluster.api(2).read(&secret), before, "the old kubeconfig still works");
    renew_kubeconfig(&cluster);
    while_writing(&cluster, &[0, 1, 2], || {
        drop(guideway(&cluster, &["cluster", "rotate-keys", "--finish"]))
    });

    cluster.api(0).apply(&manifest::service("later", 80));
    watch.event().expect_err("the old certificate's connection is closed");
    sign_in(&[]).expect_err("the cookie was signed with the old key");
    sign_in(&bearer).expect("API tokens stay valid");
    assert_certificate_refused(&cluster, &removed.data_dir().join("admin.kubeconfig"));
    removed = Member::prepare(cluster.directory(), "returning", cluster.addresses().endpoint(21));
    removed
        .guideway(&["join", "--token", &invitation])
        .expect_err("join tokens are revoked");
    removed.join(&config(&cluster, 1));
    removed.start();
    assert_eq!(removed.api().read(&secret)["data"], before["data"]);
    assert_restored_by_the_new_key_alone(&cluster, &before);
}

/// The client trusts the new CA, so that it is the servers that refuse.
fn assert_certificate_refused(cluster: &Cluster, old: &Path) {
    let authority = |text: &str| {
        text.lines()
            .find(|line| line.contains("authority-data"))
            .expect("a CA")
            .to_owned()
    };
    let [old, new] = [old, &kubeconfig(cluster)].map(|path| fs::read_to_string(path).expect("a kubeconfig"));
    let mixed = cluster.directory().join("mixed.kubeconfig");
    fs::write(&mixed, old.replace(&authority(&old), &authority(&new))).expect("it is written");
    for index in 0..3 {
        credentials::show(&mixed, &format!("{}:7443", cluster.node(index).address));
        let error = cluster
            .api(index)
            .get("/api")
            .expect_err("the old CA is retired")
            .to_string();
        assert!(!error.contains("invalid peer certificate"), "{error}");
    }
    credentials::read(&kubeconfig(cluster));
}

fn assert_restored_by_the_new_key_alone(cluster: &Cluster, secret: &Value) {
    let path = |name: &str| cluster.directory().join(name).display().to_string();
    guideway(cluster, &["backup", "--to", &path("backup")]);
    program::must(
        program::command("cp")
            .arg("-r")
            .arg(cluster.data_dir(2).join("identity"))
            .arg(path("kept")),
    );
    let keys = fs::read_to_string(path("kept/sealing.key")).expect("the keys");
    fs::write(path("kept/sealing.key"), keys.lines().next().expect("the active key")).expect("it is written");
    let mut restored = Member::prepare(cluster.directory(), "restored", cluster.addresses().endpoint(22));
    let restore =
        |identity: &str| restored.guideway(&["restore", "--from", &path("backup"), "--identity", &path(identity)]);
    let refusal = restore("removed/data/identity").expect_err("the old key");
    assert!(refusal.contains("before a key rotation"), "{refusal}");
    restore("kept").expect("the new key");
    restored.start();
    assert_eq!(restored.api().read(secret)["data"], secret["data"]);
}

#[test]
fn a_node_that_misses_rotations_catches_up() {
    let mut cluster = Cluster::start().without_keep_alive();
    let (secret, port) = (secret(&cluster), cluster.free_port());
    let endpoint = Endpoint::start("web", cluster.addresses().endpoint(0));
    let tls = json!({"mode": "Terminate", "certificateRefs": [{"name": "web"}]});
    let gateway = manifest::gateway_with(
        "web",
        json!([{"name": "main", "protocol": "TLS", "port": port, "tls": tls}]),
    );
    let mut route = manifest::route_to_backend("TLSRoute", "web", "web", "main", "web");
    route["spec"]["hostnames"] = json!(["web.test"]);
    cluster.api(0).apply_all(&[
        secret.clone(),
        manifest::backend("web", &[endpoint.address()]),
        gateway.clone(),
        route,
    ]);
    cluster.api(0).wait_condition(&gateway, "Programmed", "True");

    for is_restarted in [false, true] {
        match is_restarted {
            true => cluster.kill(2),
            false => process::signal(cluster.node(2).pid, Signal::STOP),
        }
        for _ in 0..=usize::from(is_restarted) {
            let said = wait::until("a rotation", || {
                member::guideway(&config(&cluster, 0), &["cluster", "rotate-keys"])
            });
            assert!(said.contains("until they reach another member: node-3"), "{said}");
        }
        renew_kubeconfig(&cluster);
        match is_restarted {
            true => cluster.restart(2),
            false => process::signal(cluster.node(2).pid, Signal::CONT),
        }
        assert_eq!(
            cluster.api(2).read(&secret)["data"],
            cluster.api(0).read(&secret)["data"]
        );
        let mut handshake = program::command("openssl");
        handshake.args([
            "s_client",
            "-servername",
            "web.test",
            "-connect",
            &cluster.listener(2, port).to_string(),
        ]);
        wait::until("TLS with the re-encrypted Secret", || program::run(&mut handshake));
    }
    let output = cluster.output();
    assert!(!output.contains("failed to decrypt a Secret"), "{output}");
    assert!(!output.contains("failed to decrypt Secret"), "{output}");
}

#[test]
fn floating_addresses_stay_and_still_fail_over() {
    let mut lab = Lab::start(&Setup::Plain);
    let (servers, address, api) = (Servers::start(&lab), lab.v4(100), lab.v4(110));
    lab.add_pool();
    servers.expose(&lab, "web", json!([{"value": address}]));
    lab.api(1).apply(&manifest::address_pool(
        "api",
        &[api.to_string()],
        json!({"apiAddress": api}),
    ));
    lab.settled(api);
    let (owner, before) = lab.settled(address);
    let mut session = service::connect(&lab, address);

    lab.guideway(2, "cluster rotate-keys").expect("a rotation");
    (1..=3).for_each(|node| credentials::read(&lab.kubeconfig(node)));
    session.echo("still here").expect("the connection lives");
    assert_eq!(
        lab.settled(address).1["epoch"].as_u64().expect("an epoch"),
        before["epoch"]
    );
    for node in 1..=3 {
        let page = lab.api(node).get("/metrics").expect("metrics").text();
        let rejected = samples::sum(&page, "guideway_vip_heartbeats_total", &[("result", "rejected")]);
        assert!(rejected < 1.0, "box {node} rejected {rejected} heartbeats");
    }
    credentials::show(&lab.kubeconfig(1), &format!("{api}:7443"));
    assert_eq!(
        http::get(&format!("https://{api}:7443/api"))
            .expect("the certificate names the address")
            .status,
        200
    );

    // A restarted node has the new key alone, so the others must have changed theirs too.
    lab.end(owner, Signal::KILL);
    lab.sole_owner(address, &others(owner));
    lab.run(owner);
    lab.settled(address);
}

/// Runs `work` while Secrets are written through each of these nodes. No write may fail.
fn while_writing(cluster: &Cluster, nodes: &[usize], work: impl FnOnce()) {
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for (number, index) in nodes
                .iter()
                .cycle()
                .enumerate()
                .take_while(|_| !stop.load(Ordering::Relaxed))
            {
                let secret = json!({
                    "apiVersion": "v1", "kind": "Secret", "stringData": {"key": "value"},
                    "metadata": {"name": format!("during-{number}"), "namespace": "default"},
                });
                let created = cluster.api(*index).create(&secret).expect("a connection");
                assert_eq!(created.status, 201, "{}", created.text());
                wait::pause();
            }
        });
        let _stop = StopOnDrop(&stop);
        work();
    });
}

fn secret(cluster: &Cluster) -> Value {
    let made = Certificate::make(cluster.directory(), "web.test");
    let [certificate, key] = [made.certificate, made.key].map(|path| fs::read_to_string(path).expect("PEM"));
    let mut secret = manifest::tls_secret("web", &certificate, &key);
    secret["immutable"] = true.into();
    secret
}

fn config(cluster: &Cluster, index: usize) -> PathBuf {
    cluster.data_dir(index).with_file_name("guideway.toml")
}

fn kubeconfig(cluster: &Cluster) -> PathBuf {
    cluster.data_dir(0).join("admin.kubeconfig")
}

fn guideway(cluster: &Cluster, arguments: &[&str]) -> String {
    member::guideway(&config(cluster, 0), arguments).unwrap_or_else(|error| panic!("{error}\n{}", cluster.output()))
}

fn renew_kubeconfig(cluster: &Cluster) {
    guideway(cluster, &["kubeconfig"]);
    credentials::read(&kubeconfig(cluster));
}
