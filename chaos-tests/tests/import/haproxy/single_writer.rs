//! Idioms that keep all clients on one server.
//!
//! Needs HAProxy and Redis.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use guideway_chaos_tests::redis::{self, Redis};
use guideway_chaos_tests::workload::traffic::{Answer, Session};
use guideway_chaos_tests::{Cluster, Endpoint, healths, manifest, mesh};

use super::{Pair, backend_for, count_by_label, endpoints};

#[test]
fn ordered_servers_agree() {
    let cluster = Cluster::start_single();
    let (ports, client) = ([(); 3].map(|()| cluster.free_port()), cluster.addresses().client(0));
    let [red, blue, green] = endpoints(&cluster);
    let ([a, b, c], [first, counted, probed]) = ([&red, &blue, &green].map(Endpoint::address), ports);
    let sections = format!(
        " default-server check inter 500\nlisten first\n bind ADDRESS:{first}\n balance first\n server a {a}\n server b {b}\n server c {c}\n\
         frontend counted\n bind ADDRESS:{counted}\n use_backend spare if {{ nbsrv(main) lt 1 }}\n default_backend main\n\
         backend main\n server a {a}\nbackend spare\n server b {b}\n\
         listen probed\n bind ADDRESS:{probed}\n option tcp-check\n tcp-check expect rstring ^blue\n tcp-check send auth\\n\n \
         tcp-check expect string auth\n server b {b}\n server c {c}"
    );
    let pair = Pair::start(&cluster, first, &sections);
    let expect = |port: u16, label: &str| {
        pair.agree(port, &format!("{label}=6"), |listener| {
            count_by_label((0..6).map(|_| backend_for(listener, client)))
        });
    };
    expect(first, "red");
    expect(counted, "red");
    expect(probed, "blue");
    drop(red);
    expect(first, "blue");
    expect(counted, "blue");
}

pub(crate) fn stick_on_dst_track_and_overflow_agree(cluster: &Cluster) {
    let [first, sticky, tracking, limited] = [(); 4].map(|()| cluster.free_port());
    let [red, blue, green] = endpoints(cluster);
    let [a, b, c] = [&red, &blue, &green].map(Endpoint::address);
    let servers = format!(" default-server check fastinter 200 downinter 200\n server a {a}\n server b {b} backup");
    let sections = format!(
        "listen first\n bind ADDRESS:{first}\n{servers}\n\
         listen sticky\n bind ADDRESS:{sticky}\n stick-table type ip size 1\n stick on dst\n{servers}\n\
         listen tracking\n bind ADDRESS:{tracking}\n server c {c} track first/a\n\
         listen limited\n bind ADDRESS:{limited}\n balance first\n server b {b} maxconn 2\n server c {c} maxconn 2"
    );
    let pair = Pair::start(cluster, first, &sections);
    let client = |number: u8| cluster.addresses().client(number);
    let labels = |listener: SocketAddr| count_by_label((0..4).map(|number| backend_for(listener, client(number))));
    let expect = |port: u16, label: &str| pair.agree(port, &format!("{label}=4"), labels);
    pair.agree(limited, &"blue=2 green=1".to_owned(), |listener| {
        let held: Vec<Session> = (0..3).filter_map(|_| Session::open(listener, client(0)).ok()).collect();
        count_by_label(held.iter().map(|session| session.label().to_owned()))
    });

    expect(tracking, "green");
    expect(first, "red");
    let nodes: Vec<usize> = (0..cluster.size()).collect();
    for port in [first, sticky] {
        cluster.wait_traffic(&nodes, port, "red", |answer| *answer == Answer::Label("red".to_owned()));
    }
    expect(sticky, "red");
    drop(red);
    for (port, label) in [(tracking, "none"), (first, "blue"), (sticky, "blue")] {
        expect(port, label);
    }
    cluster.wait_traffic(&nodes, tracking, "no server", |answer| {
        !matches!(answer, Answer::Label(_))
    });
    // The nodes without a client leave red only on a verdict, and `tracking` has a check and a verdict of its own.
    healths::wait(cluster, &nodes, "sticky", a, "Down");
    mesh::wait_settled(cluster, &nodes);
    let _red = Endpoint::start_at("red", a);
    expect(tracking, "green");
    expect(first, "red");
    // The other nodes have had no client since red failed.
    let listeners = nodes.iter().map(|node| cluster.listener(*node, sticky));
    for listener in listeners.chain([SocketAddr::from((pair.addresses[0], sticky))]) {
        assert_eq!(labels(listener), "blue=4", "{listener}");
    }
}

/// Both servers claim the role `master`, as after a partition.
#[test]
fn sentinel_quorum_agrees() {
    let cluster = Cluster::start_single();
    let [port, redis_port, sentinel_port] = [(); 3].map(|()| cluster.free_port());
    let host = |number: u8| cluster.addresses().endpoint(number);
    let _servers = [0, 1].map(|number| Redis::start(host(number), redis_port));
    let sentinels = [2, 3, 4].map(|number| Redis::start_sentinel(host(number), sentinel_port));
    let vote = |sentinel: &Redis, number: u8| {
        // There is none to remove at first.
        redis::ask(sentinel.address(), &["sentinel", "remove", "main"]).ok();
        let [address, port] = [host(number).to_string(), redis_port.to_string()];
        redis::ask(
            sentinel.address(),
            &["sentinel", "monitor", "main", &address, &port, "9"],
        )
        .expect("a Sentinel");
    };
    let check = |command: &str, reply: &str| {
        format!(
            " option tcp-check\n tcp-check send AUTH\\ guideway\\r\\n\n tcp-check expect string +OK\n \
             tcp-check send \"{command}\\r\\n\"\n tcp-check expect string {reply}\\r\n default-server check inter 500\n"
        )
    };
    let mut sections = vec![format!(
        "listen redis\n bind ADDRESS:{port}\n{}",
        check("INFO replication", "role:master")
    )];
    sections.extend([0, 1].map(|number| {
        format!(
            " use-server r{number} if {{ srv_is_up(r{number}) }} {{ nbsrv(votes{number}) ge 2 }}\n server r{number} {}:{redis_port}",
            host(number)
        )
    }));
    for number in [0, 1] {
        let check = check("SENTINEL get-master-addr-by-name main", &host(number).to_string());
        sections.push(format!("backend votes{number}\n{check}"));
        sections.extend(
            sentinels
                .iter()
                .map(|sentinel| format!(" server {0} {0}", sentinel.address())),
        );
    }
    let pair = Pair::start(&cluster, port, &sections.join("\n"));
    let expect = |numbers: &[u8]| {
        let expected = numbers.iter().map(|number| Ok(format!("bind\n{}", host(*number))));
        pair.agree(port, &expected.collect::<BTreeSet<_>>(), |listener| {
            (0..4)
                .map(|_| redis::ask(listener, &["config", "get", "bind"]))
                .collect()
        });
    };
    vote(&sentinels[0], 1);
    // Before an election HAProxy balances over both servers, and Guideway has no writer.
    let backend = cluster.api(0).read(&manifest::backend("redis", &[]));
    assert_eq!(backend["status"]["writer"]["phase"], "Vacant");
    vote(&sentinels[1], 1);
    vote(&sentinels[2], 0);
    expect(&[1]);
    vote(&sentinels[1], 0);
    expect(&[0]);
}
