//! Promise: behind `expose --single-writer` with its own check, only a database's primary gets connections.
//!
//! Needs PostgreSQL, MariaDB and Redis.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use guideway_chaos_tests::command_line::CommandLine;
use guideway_chaos_tests::mariadb::MariaDb;
use guideway_chaos_tests::postgres::Postgres;
use guideway_chaos_tests::redis::{self, Redis};
use guideway_chaos_tests::{Cluster, healths, manifest, namespace, wait};
use rustix::process::Signal;
use serde_json::{Value, json};

const STALL: Duration = Duration::from_millis(2500);

/// Returns the listener. The replica is listed first.
fn expose(cluster: &Cluster, check: &str, login: &Value, [primary, replica]: [SocketAddr; 2]) -> SocketAddr {
    let port = cluster.free_port();
    cluster.api(0).apply(&manifest::check_secret("login", login));
    let flags = format!("--single-writer --check {check} --check-secret login");
    CommandLine::new(cluster.kubeconfig()).must(&format!(
        "expose db --port {port} --to {replica} --to {primary} {flags}"
    ));
    wait_for_writer(cluster, Some(primary));
    cluster.listener(0, port)
}

fn writer(cluster: &Cluster) -> Value {
    let backend = cluster.api(0).get(&namespace::path("backends/db")).expect("an answer");
    backend.json()["status"]["writer"].clone()
}

fn wait_for_writer(cluster: &Cluster, wanted: Option<SocketAddr>) {
    wait::until_equal("the writer", &json!(wanted), || writer(cluster)["endpoint"].clone());
}

fn wait_for_reason(cluster: &Cluster, route: &str, endpoint: SocketAddr, reason: &str) {
    wait::until(reason, || {
        let status = healths::of(cluster, 0, route, endpoint)?["status"].to_string();
        status.contains(reason).then_some(()).ok_or(status)
    });
}

#[test]
fn writes_reach_only_the_postgresql_primary() {
    let cluster = Cluster::start();
    let mut primary = Postgres::start(cluster.addresses().endpoint(0));
    let setup = "create role monitor login password 'sec ret'; create table writes (n int)";
    primary.psql(primary.address(), setup).expect("a role and a table");
    let standby = primary.start_standby(cluster.addresses().endpoint(1));
    let login = json!({"username": "monitor\r\n", "password": "sec ret\n"});
    let listener = expose(&cluster, "postgresql", &login, [primary.address(), standby.address()]);
    let write = || {
        assert_eq!(
            standby.psql(listener, "insert into writes values (1)").as_deref(),
            Ok("")
        )
    };
    write();

    primary.end(Signal::INT);
    wait_for_writer(&cluster, None);
    CommandLine::new(cluster.kubeconfig())
        .exits(1, "status --check")
        .expect("a problem");
    primary.start_again();
    wait_for_writer(&cluster, Some(primary.address()));
    write();

    let (mut session, epoch) = (standby.psql_session(listener), writer(&cluster)["epoch"].clone());
    session.send("insert into writes values (2);");
    wait::until_equal("the session writes", &Ok("1".to_owned()), || {
        standby.psql(listener, "select count(*) from writes where n = 2")
    });
    primary.signal(Signal::STOP);
    let stalled = Instant::now();
    wait::until_equal("the stall is over", &true, || stalled.elapsed() >= STALL);
    primary.signal(Signal::CONT);
    write();
    session.send("select 'still open';");
    assert_eq!(session.finish().as_deref(), Ok("still open"));
    assert_eq!(writer(&cluster)["epoch"], epoch);

    primary.end(Signal::INT);
    standby.promote();
    wait_for_writer(&cluster, Some(standby.address()));
    write();
    assert_eq!(
        standby.psql(listener, "select count(*) from writes").as_deref(),
        Ok("5")
    );
}

#[test]
fn a_full_postgresql_stays_the_writer_and_keeps_its_transactions() {
    const TRANSACTIONS: usize = 30;
    let cluster = Cluster::start();
    let primary = Postgres::start(cluster.addresses().endpoint(0));
    let address = primary.address();
    let setup = "create role monitor login password 'secret'; create table writes (n int)";
    primary.psql(address, setup).expect("a role and a table");
    let standby = primary.start_standby(cluster.addresses().endpoint(1));
    let login = json!({"username": "monitor", "password": "secret"});
    let listener = expose(&cluster, "postgresql", &login, [address, standby.address()]);
    let epoch = writer(&cluster)["epoch"].clone();
    let mut sessions = Vec::from_iter((0..TRANSACTIONS).map(|_| primary.psql_session(listener)));
    for session in &mut sessions {
        session.send("begin; insert into writes values (1);");
    }
    wait::until_equal("the open transactions", &Ok(TRANSACTIONS.to_string()), || {
        primary.psql(address, "select count(backend_xid) from pg_stat_activity")
    });

    let mut pool = Vec::from_iter((TRANSACTIONS..100).map(|_| primary.occupy_slot()));
    let answers = |node| cluster.sample(&[node], "guideway_health_checks_total", &[("result", "full")]);
    wait::until("each node has been refused more often than takes a server down", || {
        let counts = [0, 1, 2].map(answers);
        counts
            .iter()
            .all(|count| *count > 3.5)
            .then_some(())
            .ok_or(format!("{counts:?}"))
    });
    let cli = CommandLine::new(cluster.kubeconfig());
    let status = cli.must("status --check").out;
    assert!(status.contains("EndpointFull"), "{status}");
    // The new check has never passed, and must not count as failing.
    cluster.api(0).apply(&manifest::check_secret("other", &login));
    cli.must("expose db --check-secret other --no-wait");
    wait::until("each node finds it full with the new check", || {
        let nodes = healths::of(&cluster, 0, "db", address)?["status"]["nodes"].to_string();
        (nodes.matches("is full").count() == 3).then_some(()).ok_or(nodes)
    });

    for mut session in sessions {
        session.send("commit;");
        assert_eq!(session.finish().as_deref(), Ok(""));
    }
    pool.clear();
    wait::until("the problem ends", || {
        let status = cli.must("status").out;
        (!status.contains("EndpointFull")).then_some(()).ok_or(status)
    });
    assert_eq!(
        primary.psql(listener, "select count(*) from writes"),
        Ok(TRANSACTIONS.to_string())
    );
    assert_eq!(writer(&cluster)["epoch"], epoch);
}

#[test]
fn the_postgresql_check_uses_tls_and_names_a_missing_or_wrong_login() {
    let cluster = Cluster::start_single();
    let (server, cli) = (
        Postgres::start_with_tls(cluster.addresses().endpoint(0)),
        CommandLine::new(cluster.kubeconfig()),
    );
    let (port, address) = (cluster.free_port(), server.address());
    cli.must(&format!(
        "expose db --port {port} --to {address} --single-writer --check postgresql --no-wait"
    ));
    wait_for_reason(&cluster, "db", address, "give a login with --check-secret");
    let set_password = |password: &str| {
        cluster.api(0).apply(&manifest::check_secret(
            "login",
            &json!({"username": "postgres", "password": password}),
        ))
    };
    set_password("wrong");
    cli.must("expose db --check-secret login --no-wait");
    wait_for_reason(&cluster, "db", address, "password authentication failed");
    set_password("guideway");
    wait_for_writer(&cluster, Some(address));
}

#[test]
fn writes_reach_only_the_redis_primary() {
    let cluster = Cluster::start_single();
    let (port, hosts) = (
        cluster.free_port(),
        [0, 1].map(|number| cluster.addresses().endpoint(number)),
    );
    let [mut primary, replica] = hosts.map(|host| Redis::start(host, port));
    let on_replica = |command: &str| redis::ask(replica.address(), &Vec::from_iter(command.split(' '))).expect(command);
    on_replica(&format!("config set masterauth {}", redis::PASSWORD));
    on_replica(&format!("replicaof {} {port}", hosts[0]));
    let listener = expose(
        &cluster,
        "redis",
        &json!({"password": redis::PASSWORD}),
        [primary.address(), replica.address()],
    );
    let write = || redis::ask(listener, &["incr", "writes"]).expect("a write");
    write();

    primary.end(Signal::KILL);
    wait_for_writer(&cluster, None);
    wait_for_reason(&cluster, "db", replica.address(), "read-only replica");
    primary = Redis::start(hosts[0], port);
    wait_for_writer(&cluster, Some(primary.address()));
    write();

    primary.end(Signal::KILL);
    on_replica("replicaof no one");
    wait_for_writer(&cluster, Some(replica.address()));
    write();
}

#[test]
fn writes_reach_only_the_mariadb_primary_and_no_probe_blocks_a_node() {
    let cluster = Cluster::start_single();
    let port = cluster.free_port();
    let [primary, replica] = [0, 1].map(|number| MariaDb::start(cluster.addresses().endpoint(number), port));
    let ed25519 = "identified via ed25519 using password('secret')";
    let accounts =
        format!("install soname 'auth_ed25519'; create user monitor@'%' {ed25519}; create user guideway@'%' {ed25519}");
    primary.sql(&accounts).expect("accounts");
    let follow = format!(
        "change master to master_host = '{}', master_port = {port}",
        primary.address().ip()
    );
    replica
        .sql(&format!(
            "create user monitor@'%' identified by 'secret'; {follow}; set global read_only = on"
        ))
        .expect("a replica");
    let login = json!({"username": "monitor", "password": "secret", "database": "information_schema"});
    expose(&cluster, "mysql", &login, [primary.address(), replica.address()]);
    wait_for_reason(&cluster, "db", replica.address(), "read-only replica");

    let anonymous = format!(
        "expose plain --port {} --to {} --check mysql --check-interval 20ms",
        cluster.free_port(),
        primary.address()
    );
    CommandLine::new(cluster.kubeconfig()).must(&anonymous);
    let count = |name: &str| {
        let query =
            format!("select variable_value from information_schema.global_status where variable_name = '{name}'");
        primary
            .sql(&query)
            .expect("a count")
            .trim()
            .parse::<u32>()
            .expect("a number")
    };
    wait::until_equal("many logins are denied", &true, || count("access_denied_errors") > 20);
    healths::wait(&cluster, &[0], "plain", primary.address(), "Up");

    primary.sql("set global read_only = on").expect("a demotion");
    wait_for_writer(&cluster, None);
    replica
        .sql("reset slave all; set global read_only = off")
        .expect("a promotion");
    wait_for_writer(&cluster, Some(replica.address()));
}
