//! Promise: a server is drained by its name with one request, by its own team, on all of its ports and addresses, and only in that team's routes.

use guideway_chaos_tests::command_line::CommandLine;
use guideway_chaos_tests::http::Watch;
use guideway_chaos_tests::workload::traffic::{self, Answer, Session};
use guideway_chaos_tests::{Cluster, Endpoint, manifest, wait};
use serde_json::json;

use crate::security::token_roles::with_token;

const GROUP: &str = "/apis/guideway.dev/v1alpha1";

/// The command line with a token that has a role in the namespace `shop`.
fn with_role(cluster: &Cluster, cli: &CommandLine, role: &str) -> CommandLine {
    let token = cli.must(&format!("token create {role} --role {role} -n shop")).out;
    with_token(cluster, role, &token)
}

fn session_to(cluster: &Cluster, node: usize, port: u16, label: &str) -> Session {
    wait::until(&format!("a session to {label}"), || {
        let session = Session::open(cluster.listener(node, port), cluster.addresses().client(0))
            .map_err(|error| error.to_string())?;
        (session.label() == label)
            .then_some(session)
            .ok_or_else(|| "another endpoint".to_owned())
    })
}

#[test]
fn a_team_drains_its_server_by_name() {
    let mut cluster = Cluster::start();
    let cli = CommandLine::new(cluster.kubeconfig());
    cluster
        .api(0)
        .apply_all(&[manifest::namespace("shop"), manifest::any_endpoint_policy("shop")]);
    // web-1 has two addresses.
    let endpoints = [(0, "one"), (1, "one"), (2, "two")]
        .map(|(number, label)| Endpoint::start(label, cluster.addresses().endpoint(number)));
    let [first, second, other] = endpoints.each_ref().map(Endpoint::address);
    let [web, admin, foreign] = [(); 3].map(|()| cluster.free_port());
    let team = with_role(&cluster, &cli, "edit");
    wait::until("the token is accepted", || team.exits(0, "get servers -n shop"));
    team.must(&format!(
        "expose web -n shop --port {web} --to web-1={first} --to web-2={other} --check none"
    ));
    team.must(&format!(
        "expose admin -n shop --port {admin} --to web-1={second} --to web-2={other} --check none"
    ));
    cli.must(&format!("expose foreign --port {foreign} --to {first} --check none"));
    assert_eq!(team.names("servers -n shop"), ["server/web-1", "server/web-2"]);
    names_are_shown_and_selected(&cluster, &team, web);

    let leader = cluster.leader(&[0, 1, 2]);
    let [node, third] = [1, 2].map(|offset| (leader + offset) % 3);
    let (api, drain) = (
        cluster.api(node),
        format!("{GROUP}/namespaces/shop/servers/web-1/drain"),
    );
    let session = session_to(&cluster, node, admin, "one");
    let mut watch = Watch::open(&api.url(&format!("{GROUP}/namespaces/shop/servers?watch=true"))).expect("a watch");
    assert_eq!(api.send("PUT", &drain, &json!({})).expect("a response").status, 202);
    while watch.event().expect("an event")["object"]["status"]["drain"].is_null() {}
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| api.send("PUT", &format!("{drain}?wait=80s"), &json!({})));
        cluster.kill(leader);
        cluster.leader(&[node, third]);
        assert!(!waiting.is_finished());
        session.end().expect("an orderly end");
        let response = waiting.join().expect("no panic").expect("a response");
        assert_eq!(response.status, 200, "{}", response.text());
    });
    cluster.start_again(leader);
    assert_eq!(cli.names("drains").len(), 1);
    let answer = |port| traffic::ask(cluster.listener(node, port), cluster.addresses().client(0)).expect("an answer");
    for _ in 0..20 {
        assert_eq!(
            [web, admin, foreign].map(answer),
            ["two", "two", "one"].map(|label| Answer::Label(label.to_owned()))
        );
    }
    team.fails(6, "drain web-2 -n shop", "--force");
    team.must("undrain web-1 -n shop");
    session_to(&cluster, node, admin, "one");

    // As after the promotion of a canary.
    with_role_changes_weight(&cluster, &cli);
    team.must(&format!("drain {} -n shop", first.ip()));
    team.must("undrain web-1 -n shop");
    assert_eq!(cli.names("drains"), [""; 0]);
    let unknown = api.send(
        "PUT",
        &format!("{GROUP}/namespaces/shop/servers/web-9/drain"),
        &json!({}),
    );
    assert_eq!(unknown.expect("a response").status, 404);
    assert!(team.exits(0, &format!("drain {} -n default", first.ip())).is_err());
}

#[test]
fn undrain_waits_for_a_server_that_is_still_starting() {
    let cluster = Cluster::start();
    let cli = CommandLine::new(cluster.kubeconfig());
    let [restarted, other] = [0, 1].map(|number| Endpoint::start("web", cluster.addresses().endpoint(number)));
    let (address, port) = (restarted.address(), cluster.free_port());
    // No regular probe notices the stop during this test.
    cli.must(&format!(
        "expose web --port {port} --to web-1={address} --to web-2={} --check-interval 10m",
        other.address()
    ));
    assert!(cli.must("get servers").out.contains("web-1"));
    let undrain = |server: &str| {
        let drain = format!("{GROUP}/namespaces/default/servers/{server}/drain?wait=1s");
        cluster.api(0).send("DELETE", &drain, &json!({})).expect("a response")
    };
    for name in cli.names("endpointhealths") {
        wait::until("every node has probed the servers once", || {
            // The first probes are spread over the interval, and these requests bring them forward.
            undrain("web-1");
            undrain("web-2");
            let health = cli.exits(0, &format!("get {name} -o json"))?.out;
            (health.matches("\"lastProbe\"").count() == 3)
                .then_some(())
                .ok_or(health)
        });
    }
    cli.must("drain web-1 -n default");
    drop(restarted);
    let response = undrain("web-1");
    assert_eq!(response.status, 202, "{}", response.text());
    assert_eq!(cli.names("drains"), [""; 0]);

    let _restarted = Endpoint::start_at("web", address);
    wait::until("the server is back", || {
        let response = undrain("web-1");
        (response.status == 200).then_some(()).ok_or_else(|| response.text())
    });
}

fn with_role_changes_weight(cluster: &Cluster, cli: &CommandLine) {
    let maintainer = with_role(cluster, cli, "maintainer");
    wait::until("a maintainer sets a weight", || {
        maintainer.exits(0, "expose web -n shop --weight web-1=0")
    });
    assert!(maintainer.exits(0, "expose web -n shop --allow 10.0.0.0/8").is_err());
}

fn names_are_shown_and_selected(cluster: &Cluster, team: &CommandLine, port: u16) {
    let session = session_to(cluster, 0, port, "one");
    let shows = |command: &str, text: &str| {
        wait::until(command, || {
            let printed = team.exits(0, command)?.out;
            printed.contains(text).then_some(()).ok_or(printed)
        });
    };
    shows("stats -n shop", "web-1=");
    shows("sessions list -n shop --endpoint web-1", "web-1");
    session.end().expect("an orderly end");
    shows(
        "get closedsessions -n shop --since 10m -o wide --field-selector spec.endpoint=web-1",
        "web-1",
    );
    let old = team.must("get closedsessions -n shop --since 2h --until 1h");
    assert!(
        !old.out.contains("shop/web") && old.err.contains("go back to") && old.err.contains("access log"),
        "{}",
        old.err
    );
    team.fails(
        6,
        "get closedsessions -n shop --since 10:32",
        "such as 2026-01-31T10:32:00+01:00",
    );
    team.fails(6, "sessions list -n shop --endpoint web-9", "guideway get servers");
}
