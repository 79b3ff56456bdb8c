//! `guideway switchover` keeps the old writer closed for as long as it, or its command, is at work.

use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use guideway_chaos_tests::command_line::CommandLine;
use guideway_chaos_tests::{Cluster, Endpoint, manifest, namespace, process, wait};
use rustix::process::Signal;
use serde_json::{Value, json};

/// Only its first server runs. Returns that, and the address of the second.
fn database(cluster: &Cluster, number: u8) -> (Endpoint, SocketAddr) {
    let old = Endpoint::start("old", cluster.addresses().endpoint(number));
    let next = SocketAddr::from((cluster.addresses().endpoint(number + 1), old.address().port()));
    let mut backend = manifest::backend("db", &[old.address(), next]);
    backend["spec"]["singleWriter"] = json!({});
    backend["spec"]["healthCheck"] = json!({"active": {"type": "TCP", "timeout": "5s"}});
    let gateway = manifest::gateway("db", &[("main", cluster.free_port())]);
    let route = manifest::tcp_route_to_backend("db", "db", "main", "db");
    cluster.api(0).apply_together(&[backend, gateway, route]);
    wait::until_equal("the writer", &json!(old.address()), || {
        writer(cluster)["endpoint"].take()
    });
    (old, next)
}

fn writer(cluster: &Cluster) -> Value {
    cluster.api(0).read(&manifest::backend("db", &[]))["status"]["writer"].take()
}

/// Waits for more renewals than an abandoned switchover would last seconds.
fn assert_stays_closed(cluster: &Cluster, phase: &str) {
    wait::until_equal("the phase", &json!(phase), || {
        writer(cluster)["switchover"]["phase"].take()
    });
    let mut last = Value::Null;
    for _ in 0..8 {
        last = wait::until("a renewal", || {
            let mut writer = writer(cluster);
            assert!(writer["endpoint"].is_null(), "{writer}");
            let expires = writer["switchover"]["expires"].take();
            (expires != last).then_some(expires).ok_or_else(|| writer.to_string())
        });
    }
}

fn start(cluster: &Cluster, command: &Path) -> process::Process {
    let (cli, namespace) = (CommandLine::new(cluster.kubeconfig()), namespace::current());
    cli.start(&format!(
        "switchover backend/db --namespace={namespace} -- {}",
        command.display()
    ))
}

pub(crate) fn it_waits_for_a_slow_check(cluster: &Cluster) {
    let (_old, next) = database(cluster, 0);
    let mut switchover = start(cluster, Path::new("true"));
    assert_stays_closed(cluster, "Selecting");
    let _next = Endpoint::start_at("next", next);
    assert!(switchover.wait().success(), "{}", switchover.tail());
    assert_eq!(writer(cluster)["endpoint"], json!(next));
}

pub(crate) fn a_signal_ends_the_command_before_the_writer_returns(cluster: &Cluster) {
    interrupt(cluster, Signal::TERM);
}

pub(crate) fn the_command_ends_with_a_killed_switchover(cluster: &Cluster) {
    interrupt(cluster, Signal::KILL);
}

/// The script has a child that outlives it and ignores SIGTERM.
fn interrupt(cluster: &Cluster, signal: Signal) {
    let ((old, _), folder) = (database(cluster, 2), tempfile::tempdir().expect("a directory"));
    let script = folder.path().join("promote");
    let text = "#!/bin/sh\nsh -c 'trap \"\" TERM; echo child $$; exec sleep 600' &\nwait\n";
    std::fs::write(&script, text).expect("a new file");
    std::fs::set_permissions(&script, PermissionsExt::from_mode(0o755)).expect("an own file");
    let mut switchover = start(cluster, &script);
    let child: u32 = wait::until("the command runs", || {
        let mut lines = switchover.output().into_iter();
        (lines.find_map(|line| line.strip_prefix("child ")?.parse().ok())).ok_or_else(|| switchover.tail())
    });
    switchover.signal(signal);
    wait::until("the old writer returns", || {
        let writer = writer(cluster);
        (writer["endpoint"] == json!(old.address()))
            .then_some(())
            .ok_or_else(|| writer.to_string())
    });
    assert!(!process::is_running(child));
    assert!(!switchover.wait().success(), "{}", switchover.tail());
}
