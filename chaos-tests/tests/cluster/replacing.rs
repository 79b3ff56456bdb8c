//! Promise: a machine is replaced, and a node gets another address, by the commands of docs/operations/cluster.md, and neither
//! stops the cluster.

use std::path::{Path, PathBuf};

use guideway_chaos_tests::member::{Member, guideway};
use guideway_chaos_tests::{Api, Cluster, manifest, wait};
use serde_json::Value;

#[test]
fn a_lost_machine_is_replaced_under_its_own_name() {
    let mut cluster = Cluster::start();
    let config = config(&cluster.data_dir(0));
    let number = number_of(&cluster.api(0), "node-3");
    cluster.kill(2);
    let mut member = Member::prepare(cluster.directory(), "replacement", cluster.addresses().endpoint(20));
    member.rename("node-3");
    let token = guideway_chaos_tests::member::invited(&config);
    let refused = member
        .guideway(&["join", "--token", &token])
        .expect_err("the name is taken");
    assert!(refused.contains("remove the old node first"), "{refused}");
    guideway(&config, &["remove", &number.to_string()]).expect("it is removed");
    member
        .guideway(&["join", "--token", &token])
        .expect("the token is still good");
    member.start();
    for api in [cluster.api(0), member.api()] {
        wait::until("three voters", || api.voters(3));
    }
    let now = number_of(&member.api(), "node-3");
    assert!(now > number, "node IDs are never reused: {number}, {now}");
    guideway(&config, &["certs", "rotate"]).expect("another key");
    let lines = membership_audit(&cluster.data_dir(0));
    let of = |verb: &str, outcome: &str| {
        let is_it = |line: &&Value| line["verb"] == verb && line["outcome"] == outcome;
        lines
            .iter()
            .rfind(is_it)
            .unwrap_or_else(|| panic!("{verb} {outcome}: {lines:?}"))
    };
    let invited = of("invite", "done");
    assert_eq!(invited["user"], "system:node:node-1", "{invited}");
    assert!(invited["joinToken"].is_string(), "{invited}");
    for outcome in ["failed", "done"] {
        let joined = of("join", outcome);
        assert_eq!(joined["user"], "system:node:node-3", "{joined}");
        assert_eq!(joined["joinToken"], invited["joinToken"], "{joined}");
    }
    let removed = of("remove", "done");
    assert_eq!(removed["number"], number, "{removed}");
    assert!(removed["index"].as_u64() > invited["index"].as_u64(), "{removed}");
    of("rotate-key", "done");
    // With another one lost, the replacement is needed for a majority.
    cluster.kill(1);
    wait::until("two agree on a write", || write(&cluster.api(0), "after-replacing"));
    // The old kubeconfig is not needed; it may be lost or expired.
    std::fs::remove_file(cluster.data_dir(0).join("admin.kubeconfig")).expect("the file exists");
    let contexts = guideway(&config, &["kubeconfig", "--print"]).expect("a kubeconfig");
    let named = |name: &str| contexts.contains(&format!("- name: \"{name}\"\n  context:"));
    assert!(["node-1", "node-2", "node-3"].into_iter().all(named), "{contexts}");
    assert!(contexts.contains(&member.api().url("")), "{contexts}");
}

#[test]
fn node_can_change_its_address() {
    let mut cluster = Cluster::start();
    let config = config(&cluster.data_dir(0));
    let mut member = Member::prepare(cluster.directory(), "mover", cluster.addresses().endpoint(20));
    member.join(&config);
    member.start();
    wait::until("four voters", || cluster.api(0).voters(4));
    member.stop();
    let there = cluster.addresses().endpoint(21);
    member.readdress(there);
    member.start();
    wait::until("the others know its address", || {
        let nodes = cluster.api(0).nodes()?;
        let found = nodes.iter().find(|node| node.name == "mover").ok_or("not a member")?;
        let address = &found.object["status"]["peerAddress"];
        if address == &format!("{there}:7444") && found.applied_index.is_some() {
            Ok(())
        } else {
            Err(found.object.to_string())
        }
    });
    let shown = member.guideway(&["certs", "show"]).expect("shown");
    for part in ["mover", &there.to_string(), "encryption   key", "CA           key"] {
        assert!(shown.contains(part), "{part} in {shown}");
    }
    // A quorum of three out of four now needs the moved node.
    cluster.kill(1);
    wait::until("three of four agree on a write", || {
        write(&member.api(), "after-moving")
    });
}

/// The membership entries of a node's audit log.
fn membership_audit(data_dir: &Path) -> Vec<Value> {
    let is_of_members = |line: &Value| line["event"] == "membership";
    wait::until("the audit log has the rotation", || {
        let text = std::fs::read_to_string(data_dir.join("audit.log")).map_err(|error| error.to_string())?;
        let lines = text.lines().filter_map(|line| serde_json::from_str(line).ok());
        let lines: Vec<Value> = lines.filter(is_of_members).collect();
        let has_last = lines.iter().any(|line| line["verb"] == "rotate-key");
        if has_last { Ok(lines) } else { Err(text) }
    })
}

fn write(api: &Api, name: &str) -> Result<(), String> {
    let answer = api
        .create(&manifest::service(name, 80))
        .map_err(|error| error.to_string())?;
    match answer.status {
        201 | 409 => Ok(()),
        status => Err(format!("{status}: {}", answer.text())),
    }
}

fn number_of(api: &Api, name: &str) -> u64 {
    wait::until(&format!("the number of {name}"), || {
        let nodes = api.nodes()?;
        let node = nodes.iter().find(|node| node.name == name).ok_or("not a member")?;
        let number = node.object["spec"]["id"]
            .as_u64()
            .or_else(|| node.object["status"]["id"].as_u64());
        number.ok_or_else(|| node.object.to_string())
    })
}

fn config(data_dir: &Path) -> PathBuf {
    data_dir.parent().expect("a node has a directory").join("guideway.toml")
}
