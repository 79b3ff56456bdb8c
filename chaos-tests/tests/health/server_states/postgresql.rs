//! PostgreSQL and PgBouncer.

use std::net::TcpStream;
use std::path::Path;

use guideway_chaos_tests::pgbouncer::PgBouncer;
use guideway_chaos_tests::postgres::Postgres;
use guideway_chaos_tests::{Cluster, program, unprivileged, wait};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{Check, free_address};

/// The password `secret` as a server stores it with `scram_iterations = 600000`. Debian's PostgreSQL lacks that setting, but takes the result.
const SLOW_VERIFIER: &str = "SCRAM-SHA-256$600000:Z3VpZGV3YXktc2FsdC0xNg==$5b3DIlEfhG0nrjBWOWom1DLGC9Q644VPjAIpG7UdhaU=:9URjff6+sUwqDPxCuy/wP6uDgBhLJLHM1Zl1RXAWcng=";

fn primary() -> Value {
    json!({"type": "PostgreSQL", "role": "Primary"})
}

fn sql(server: &Postgres, statement: &str) -> String {
    server.psql(server.address(), statement).expect(statement)
}

fn start(cluster: &Cluster) -> Postgres {
    let server = Postgres::start(cluster.addresses().endpoint(0));
    sql(&server, "create role monitor login password 'secret'");
    server
}

#[test]
fn full_postgresql() {
    let cluster = Cluster::start_single();
    let server = start(&cluster);
    let check = Check::with_login(&cluster, "db", server.address(), primary(), "secret");
    check.passes();

    sql(&server, "alter role monitor connection limit 0");
    check.stays_up_while_full("too many connections for role", || {});
    sql(&server, "alter role monitor connection limit -1");
    check.passes();

    let mut pool = Vec::from_iter((0..97).map(|_| server.occupy_slot()));
    check.stays_up_while_full("remaining connection slots", || {});
    pool.extend((0..3).map(|_| server.occupy_slot()));
    check.stays_up_while_full("too many clients", || pool.push(server.occupy_slot()));
    Check::start(&cluster, "new", server.address(), json!({"type": "PostgreSQL"}))
        .wait("has no verdict", |health, node| {
            health == "Down" && node["vote"] == "Unknown" && node["reason"].is_string()
        });
    pool.clear();
    check.passes();

    let mut limit = program::command("setpriv");
    limit.args(unprivileged::arguments(Path::new("/")));
    program::must(limit.args(["prlimit", "--nproc=1", "--pid", &server.pid().to_string()]));
    check.stays_up_while_full("could not fork new process", || {});
}

#[test]
fn postgresql_that_refuses_is_read_only_stops_and_starts() {
    let cluster = Cluster::start_single();
    let mut server = start(&cluster);
    let address = server.address();
    let check = Check::with_login(&cluster, "db", address, primary(), "secret");
    let anonymous = Check::start(&cluster, "anonymous", address, json!({"type": "PostgreSQL"}));
    check.passes();
    anonymous.passes();
    Check::with_login(&cluster, "wrong", address, primary(), "wrong").fails("password authentication failed");

    let standby = server.start_standby(cluster.addresses().endpoint(1));
    let with_role = |name, role| {
        let active = json!({"type": "PostgreSQL", "role": role});
        Check::with_login(&cluster, name, standby.address(), active, "secret")
    };
    with_role("primary", "Primary").fails("read-only replica");
    with_role("replica", "Replica").passes();
    with_role("any", "Any").passes();

    // Without hot standby, a server in recovery never gets past its start.
    sql(&server, "alter system set hot_standby = off");
    let data = sql(&server, "show data_directory");
    let mut session = server.psql_session(address);
    session.send("begin; select txid_current();");
    wait::until_equal("the open transactions", &"1".to_owned(), || {
        sql(&server, "select count(backend_xid) from pg_stat_activity")
    });
    server.signal(Signal::TERM);
    check.fails("is shutting down");
    anonymous.fails("is shutting down");
    session.finish().expect("the shutdown waits for it");
    server.end(Signal::INT);
    std::fs::write(Path::new(&data).join("standby.signal"), "").expect("a file");
    server.start_again_without_waiting();
    check.fails("not accepting connections");
    anonymous.fails("not accepting connections");
}

#[test]
fn postgresql_with_tls_that_admits_the_check_only_without() {
    let cluster = Cluster::start_single();
    let server = Postgres::start_with_tls(cluster.addresses().endpoint(0));
    let address = server.address();
    sql(&server, "create role monitor login password 'secret'");
    let rules = "hostssl all postgres all scram-sha-256\nhostnossl all monitor all scram-sha-256\n";
    std::fs::write(sql(&server, "show hba_file"), rules).expect("the rules are writable");
    sql(&server, "select pg_reload_conf()");
    let over_tls = json!({"type": "PostgreSQL", "tls": {}});
    Check::with_login(&cluster, "mandatory", address, over_tls, "secret").fails("no pg_hba.conf entry");
    Check::with_login(&cluster, "db", address, primary(), "secret").passes();
    Check::with_login(&cluster, "wrong", address, primary(), "wrong").fails("password authentication failed");
}

#[test]
fn postgresql_with_unusual_scram_passwords() {
    let cluster = Cluster::start_single();
    let server = start(&cluster);
    let address = server.address();
    let set_password = |password: &str| sql(&server, &format!("alter role monitor password '{password}'"));
    // SASLprep makes two letters of the ligature.
    set_password("de\u{fb01}ne");
    Check::with_login(&cluster, "unicode", address, primary(), "de\u{fb01}ne").passes();

    set_password(SLOW_VERIFIER);
    let check = Check::with_login(&cluster, "db", address, primary(), "secret");
    check.passes();
    set_password(&SLOW_VERIFIER.replace("$600000:", "$10000001:"));
    check.fails("asks for 10000001 SCRAM iterations, above the check's limit");

    // This server verifies the client, and has no ServerKey with which to prove itself.
    let (without_server_key, _) = SLOW_VERIFIER.rsplit_once(':').expect("two keys");
    set_password(&format!("{without_server_key}:{}=", "A".repeat(43)));
    check.fails("does not prove that it knows the password");
}

#[test]
fn pgbouncer() {
    let cluster = Cluster::start_single();
    let mut database = start(&cluster);
    let address = free_address(&cluster, 1);
    let mut pooler = PgBouncer::start(
        address,
        database.address(),
        ["monitor", "secret"],
        "server_login_retry = 3",
    );
    let check = Check::with_login(&cluster, "pooler", address, primary(), "secret");
    check.passes();

    let connect = || TcpStream::connect(address).expect("PgBouncer listens");
    let mut clients = Vec::from_iter((0..100).map(|_| connect()));
    check.stays_up_while_full("max_client_conn", || clients.push(connect()));
    clients.clear();
    check.passes();

    // The check's pool keeps its connection to a database that is full.
    sql(&database, "alter role monitor connection limit 0");
    check.passes();
    sql(
        &database,
        "select pg_terminate_backend(pid) from pg_stat_activity where usename = 'monitor'",
    );
    check.fails("server login has been failing");
    sql(&database, "alter role monitor connection limit -1");
    check.passes();

    Check::with_login(&cluster, "wrong", address, primary(), "wrong").fails("authentication failed");
    let anonymous = Check::start(&cluster, "anonymous", address, json!({"type": "PostgreSQL"}));
    database.end(Signal::INT);
    check.fails("server login has been failing");
    anonymous.passes();
    pooler.end(Signal::TERM);
    anonymous.fails("refused");
}
