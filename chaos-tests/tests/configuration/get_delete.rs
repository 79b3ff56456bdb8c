//! Promise: `guideway get` shows every served type as kubectl does, and `guideway delete` deletes only what was
//! selected.
//!
//! Needs kubectl.

use std::collections::BTreeSet;

use guideway_chaos_tests::command_line::CommandLine;
use guideway_chaos_tests::kubectl::Kubectl;
use guideway_chaos_tests::workload::traffic::Session;
use guideway_chaos_tests::{Cluster, Endpoint, manifest, wait};
use serde_json::{Value, json};

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

#[test]
fn every_served_type_can_be_listed() {
    let cluster = Cluster::start_single();
    let (cli, kubectl) = (
        CommandLine::new(cluster.kubeconfig()),
        Kubectl::new(cluster.kubeconfig()),
    );
    let endpoint = Endpoint::start("red", cluster.addresses().endpoint(0));
    cli.must(&format!(
        "expose db --port {} --to {}",
        cluster.free_port(),
        endpoint.address()
    ));

    let served = kubectl.must(&["api-resources", "--verbs=list", "-o", "name"]);
    let plurals: BTreeSet<&str> = served.lines().filter_map(|name| name.split('.').next()).collect();
    let types = cli.must("get --no-headers").out;
    let listed: BTreeSet<&str> = types.lines().map(|line| words(line)[0]).collect();
    assert_eq!(listed, plurals);
    for name in served.lines() {
        let table = cli.must(&format!("get {name} -A -o wide")).out;
        let list = cli.json(&format!("{name} -A"));
        assert!(list["items"].is_array(), "{name}: {list}");
        assert_ne!(table.lines().count(), 1, "{name} has a header without rows:\n{table}");
        cli.must(&format!("get {name} -A -o yaml"));
    }

    for arguments in [
        "gtw",
        "Backend db",
        "nodes -o wide",
        "pools -A",
        "eph",
        "clusterrole/view",
    ] {
        let ours = cli.must(&format!("get {arguments}")).out;
        let theirs = kubectl.must(&words(&format!("get {arguments}")));
        let shape = |table: &str| {
            (
                words(table.lines().next().unwrap_or_default()).join(" "),
                table.lines().count(),
            )
        };
        assert_eq!(shape(&ours), shape(&theirs), "{arguments}:\n{ours}\n{theirs}");
    }
    cli.fails(2, "get gatways", "no resource type \"gatways\"");
    cli.fails(2, "get changesets", "do not support list");
    cli.fails(6, "get gateway nothing", "not found");
}

#[test]
fn long_lists_are_read_in_pages() {
    let cluster = Cluster::start_single();
    let cli = CommandLine::new(cluster.kubeconfig());
    let maps: Vec<Value> = (0..510)
        .map(|number| manifest::config_map(&format!("map-{number:03}"), "x"))
        .collect();
    for part in maps.chunks(102) {
        cluster.api(0).apply_together(part);
    }

    let expected: Vec<String> = (0..510).map(|number| format!("configmap/map-{number:03}")).collect();
    assert_eq!(cli.names("cm"), expected);
    assert_eq!(cli.must("get cm").out.lines().count(), 511);
    let limited = cli.must("get cm --limit 3 --no-headers");
    assert_eq!(limited.out.lines().count(), 3, "{limited:?}");
    assert!(limited.err.contains("only the first 3 configmaps"), "{limited:?}");
}

#[test]
fn only_the_selected_objects_are_deleted() {
    let cluster = Cluster::start_single();
    let (cli, api) = (CommandLine::new(cluster.kubeconfig()), cluster.api(0));
    api.apply(&manifest::namespace("shop"));
    for (namespace, name, app) in [
        ("default", "a", "x"),
        ("default", "b", "x"),
        ("default", "c", "y"),
        ("shop", "a", "x"),
    ] {
        let mut map = manifest::config_map(name, "\u{1b}[2J: no");
        map["metadata"] = json!({"namespace": namespace, "name": name, "labels": {"app": app}});
        api.apply(&map);
    }

    // What `get` prints can be applied again.
    let file = cluster.directory().join("a.yaml");
    let before = cli.json("cm a")["data"].clone();
    std::fs::write(&file, cli.must("get cm a -o yaml").out).expect("a file");
    cli.must(&format!("apply -f {}", file.display()));
    assert_eq!(cli.json("cm a")["data"], before);

    for (line, message) in [
        ("delete cm", "specify what to delete"),
        ("delete cm/", "is not TYPE/NAME"),
        ("delete cm ", "must not be empty"),
        ("delete cm --selector=", "must not be empty"),
        ("delete cm a --all", "names cannot be combined"),
        ("delete cm/a nothing/b", "no resource type"),
        ("delete nodes node-1", "do not support delete"),
    ] {
        cli.fails(2, line, message);
    }
    let tried = cli.must("delete cm --all --dry-run").out;
    assert_eq!(tried.matches("(server dry run)").count(), 3, "{tried}");
    assert_eq!(cli.names("cm -A").len(), 4);

    cli.fails(6, "delete cm nothing b", "\"nothing\" not found");
    assert_eq!(cli.names("cm"), ["configmap/a", "configmap/c"]);
    cli.must("delete cm b --ignore-not-found");
    assert_eq!(cli.must("delete cm -l app=x").out, "configmap/a deleted\n");
    assert_eq!(cli.names("cm -n shop"), ["configmap/a"]);
    cli.must("delete cm -A -l app=x");
    assert_eq!(cli.names("cm -A"), ["configmap/c"]);
}

pub(crate) fn a_session_is_shown_and_closed(cluster: &Cluster) {
    let cli = CommandLine::new(cluster.kubeconfig());
    let endpoint = Endpoint::start("red", cluster.addresses().endpoint(0));
    let (port, to) = (cluster.free_port(), endpoint.address());
    cli.must(&format!("expose db --port {port} --to {to}"));
    let mut session = Session::open(cluster.listener(1, port), cluster.addresses().client(0)).expect("a session");

    let selection = format!("sessions -A --field-selector spec.endpoint={to}");
    let name = wait::until("the session is listed", || {
        cli.names(&selection).pop().ok_or_else(String::new)
    });
    cli.must(&format!("delete {name} --dry-run"));
    session.echo("still open").expect("a dry run closes nothing");
    cli.must(&format!("delete {name}"));
    wait::until("the session is closed", || {
        session.echo("closed").err().ok_or_else(String::new)
    });
}
