//! MariaDB, alone and with Galera.

use std::net::TcpStream;

use guideway_chaos_tests::Cluster;
use guideway_chaos_tests::mariadb::MariaDb;
use rustix::process::Signal;
use serde_json::json;

use super::Check;

fn sql(server: &MariaDb, statement: &str) {
    server.sql(statement).expect(statement);
}

/// Leaves the server with room again.
fn stays_up_at_max_connections(check: &Check<'_>, server: &MariaDb) {
    sql(server, "set global max_connections = 10, global connect_timeout = 600");
    let connect = || TcpStream::connect(server.address()).expect("MariaDB listens");
    let mut clients = Vec::from_iter((0..10).map(|_| connect()));
    check.stays_up_while_full("1040", || clients.push(connect()));
    clients.clear();
    check.passes();
    sql(server, "set global max_connections = default");
}

#[test]
fn mariadb() {
    let cluster = Cluster::start_single();
    let server = MariaDb::start(cluster.addresses().endpoint(0), cluster.free_port());
    let address = server.address();
    let with_role = |name, role, password| {
        Check::with_login(
            &cluster,
            name,
            address,
            json!({"type": "MySQL", "role": role}),
            password,
        )
    };
    sql(&server, "create user monitor@'%' identified by 'secret'");
    let check = with_role("db", "Primary", "secret");
    check.passes();

    stays_up_at_max_connections(&check, &server);
    sql(&server, "alter user monitor@'%' with max_user_connections -1");
    check.stays_up_while_full("max_user_connections", || {});
    sql(&server, "alter user monitor@'%' with max_user_connections 0");
    check.passes();

    with_role("wrong", "Any", "wrong").fails("Access denied");
    let anonymous = Check::start(&cluster, "anonymous", address, json!({"type": "MySQL"}));
    anonymous.passes();

    sql(&server, "set global read_only = on");
    check.fails("read-only replica");
    with_role("replica", "Replica", "secret").passes();

    server.signal(Signal::TERM);
    anonymous.fails("refused");
}

#[test]
fn galera() {
    let cluster = Cluster::start_single();
    let host = cluster.addresses().endpoint(0);
    let server = MariaDb::start_galera((host, cluster.free_port()), host, None, None);
    let address = server.address();
    sql(&server, "create user monitor@'%' identified by 'secret'");
    let check = Check::with_login(&cluster, "db", address, json!({"type": "Galera"}), "secret");
    check.passes();

    stays_up_at_max_connections(&check, &server);
    Check::start(&cluster, "anonymous", address, json!({"type": "Galera"})).fails("Access denied");
    sql(&server, "set global read_only = on");
    check.passes();
    sql(&server, "set global wsrep_desync = on");
    check.fails("Donor/Desynced");
    server.signal(Signal::TERM);
    check.fails("refused");
}
