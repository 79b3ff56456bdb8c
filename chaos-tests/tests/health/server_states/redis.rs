//! Redis and Valkey.

use std::net::TcpStream;
use std::path::Path;

use guideway_chaos_tests::redis::{self, Redis};
use guideway_chaos_tests::{Cluster, program};
use rustix::process::Signal;
use serde_json::json;

use super::Check;

#[test]
fn redis() {
    goes_through_its_states(&program::find("redis-server"));
}

#[test]
fn valkey() {
    let server = std::env::var("VALKEY_SERVER").expect("VALKEY_SERVER, which `make test-all` sets");
    goes_through_its_states(Path::new(&server));
}

fn goes_through_its_states(program: &Path) {
    let cluster = Cluster::start_single();
    let mut server = Redis::start_program(program, cluster.addresses().endpoint(0), cluster.free_port());
    let address = server.address();
    let run = |command: &str| redis::ask(address, &Vec::from_iter(command.split(' '))).expect(command);
    let with_role = |name, role, password| {
        Check::with_login(
            &cluster,
            name,
            address,
            json!({"type": "Redis", "role": role}),
            password,
        )
    };

    run("acl setuser monitor on >secret");
    let check = with_role("cache", "Primary", "secret");
    check.fails("ACL SETUSER monitor +ping");
    run("acl setuser monitor +ping");
    check.passes();

    run("config set maxclients 10");
    let connect = || TcpStream::connect(address).expect("the server listens");
    let mut clients = Vec::from_iter((0..10).map(|_| connect()));
    check.stays_up_while_full("max number of clients", || clients.push(connect()));
    clients.clear();
    check.passes();
    run("config set maxclients 100");

    with_role("wrong", "Any", "wrong").fails("WRONGPASS");
    let anonymous = Check::start(&cluster, "anonymous", address, json!({"type": "Redis"}));
    anonymous.passes();

    run(&format!("replicaof {} {}", address.ip(), cluster.free_port()));
    check.fails("read-only replica");
    with_role("replica", "Replica", "secret").passes();
    run("replicaof no one");
    check.passes();

    // The server answers between keys only after it has read enough bytes.
    run("config set rdbcompression no");
    let fill = "for key = 1, 5000 do redis.call('set', key, string.rep('x', 1024)) end";
    redis::ask(address, &["eval", fill, "0"]).expect("some data");
    run("save");
    server.end(Signal::TERM);
    check.fails("refused");
    let options = "--user monitor on >secret +ping --key-load-delay 50000 --loading-process-events-interval-bytes 1024";
    server.start_again(&Vec::from_iter(options.split(' ')));
    check.fails("LOADING");
    anonymous.passes();
    run("config set key-load-delay 0");
    check.passes();
}
