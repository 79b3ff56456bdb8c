//! Promise: every node's proxy refuses a banned client over TCP, UDP and TLS and behind the PROXY protocol. A Ban closes open
//! sessions if asked to, expires without a quorum, survives a restart, and locks out neither the nodes nor the API.
//!
//! See docs/tasks/bans.md. Needs the tools: openssl.

use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, SocketAddr};

use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::command_line::CommandLine;
use guideway_chaos_tests::workload::datagrams::{self, DatagramEndpoint};
use guideway_chaos_tests::workload::traffic::{self, Answer, Session};
use guideway_chaos_tests::{Cluster, Endpoint, manifest, wait};
use serde_json::json;

const NODES: [usize; 3] = [0, 1, 2];
const CLOSED: &str = "guideway_dataplane_sessions_closed_total";
/// The exit codes of a wrong command line, and of a request that the cluster rejects.
const USAGE: i32 = 2;
const REJECTED: i32 = 6;

/// The Gateway `edge` with the listeners `tcp`, `udp`, `tls` and `proxied`, and the Gateway `other`.
struct Site {
    cluster: Cluster,
    cli: CommandLine,
    tcp: u16,
    udp: u16,
    tls: u16,
    proxied: u16,
    other: u16,
    /// The address that may send PROXY headers.
    front: Ipv4Addr,
    _endpoints: (Endpoint, DatagramEndpoint),
}

#[test]
fn banned_clients_are_refused_by_every_node() {
    let site = Site::start();
    new_sessions_are_refused(&site);
    open_sessions_are_closed(&site);
    a_ban_can_name_gateways(&site);
    unban_edits_lists(&site);
    mistakes_are_explained(&site);
    let history = site.cli.json("revisions").to_string();
    assert!(
        history.contains("\"Gateway\"") && !history.contains("\"Ban\""),
        "{history}"
    );
}

#[test]
fn a_ban_of_everyone_spares_the_cluster_and_expires_without_quorum() {
    let mut site = Site::start();
    let (client, kept) = (site.client(0), site.client(1));
    let printed = site.cli.must("ban 0.0.0.0/0 --permanent --close-sessions");
    assert!(printed.err.contains("bans every client"), "{printed:?}");
    site.wait_bans(&NODES, 1.0);
    site.cluster.kill(0);
    site.cluster.restart(0);
    for node in NODES {
        assert_eq!(site.ask(node, site.tcp, client), Answer::Rejected);
    }
    site.cli.must(&format!("ban {kept} --permanent"));
    site.cli.must("unban 0.0.0.0/0");
    site.wait_answer(&NODES, site.tcp, client, &served());

    site.cli.must(&format!("ban {client} --for 6s"));
    site.wait_bans(&[0], 2.0);
    site.cluster.kill(1);
    site.cluster.kill(2);
    site.wait_bans(&[0], 1.0);
    assert_eq!(site.ask(0, site.tcp, client), served());
    assert_eq!(site.ask(0, site.tcp, kept), Answer::Rejected);
    site.cluster.restart(1);
    wait::until("the leader deletes the Ban", || {
        let bans = site.cluster.api(0).list("/apis/guideway.dev/v1alpha1/bans", 10)?;
        let is_left = bans.len() == 1 && bans[0]["spec"]["cidrs"] == json!([format!("{kept}/32")]);
        is_left.then_some(()).ok_or_else(|| format!("{bans:?}"))
    });
}

fn new_sessions_are_refused(site: &Site) {
    let (client, neighbour) = (site.client(0), site.client(1));
    let mut open = Session::open(site.cluster.listener(0, site.tcp), client).expect("a session");
    site.cli.must(&format!("ban {client} --for 1h"));
    site.cli.must(&format!("ban {}", site.front));
    site.wait_bans(&NODES, 2.0);
    for node in NODES {
        assert_eq!(site.ask(node, site.tcp, client), Answer::Rejected);
        assert_eq!(site.ask(node, site.other, client), Answer::Rejected);
        assert_eq!(site.ask(node, site.tcp, neighbour), served());
        // The ClientHello stays incomplete, so only a refusal before it counts as `banned`.
        assert_eq!(site.greeting(node, site.tls, client, b"\x16"), None);
        assert_eq!(site.greeting_through_front(node, client), None);
        assert_eq!(site.greeting_through_front(node, neighbour).as_deref(), Some("db"));
        let flow = datagrams::client(site.cluster.listener(node, site.udp), client).expect("a socket");
        wait::until("a dropped datagram", || {
            flow.send(b"banned").expect("sent");
            let metric = "guideway_dataplane_datagrams_dropped_total";
            let dropped = site.cluster.sample(&[node], metric, &[("reason", "banned")]);
            (dropped > 0.0).then_some(()).ok_or_else(|| dropped.to_string())
        });
    }
    for listener in ["tcp", "tls", "proxied"] {
        site.wait_refused(listener, 3.0);
    }
    open.echo("still open").expect("the Ban closes nothing");
    let table = site.cli.must("get bans").out;
    assert!(
        table.contains("EXPIRES") && table.contains(&format!("{client}/32")),
        "{table}"
    );
    site.cli.must(&format!("unban {client}"));
    site.cli.must(&format!("unban {}", site.front));
    site.wait_answer(&NODES, site.tcp, client, &served());
}

fn open_sessions_are_closed(site: &Site) {
    let (client, neighbour) = (site.client(2), site.client(3));
    let open = |from| NODES.map(|node| Session::open(site.cluster.listener(node, site.tcp), from).expect("a session"));
    let (mut closed, mut kept) = (open(client), open(neighbour));
    let flow = datagrams::client(site.cluster.listener(1, site.udp), client).expect("a socket");
    datagrams::ask(&flow, b"open", |reply| reply == b"open").expect("a flow");
    site.cli.must(&format!("ban {client}"));
    site.cli.must(&format!("ban {client} --close-sessions --permanent"));
    site.wait_refused("udp", 1.0);
    for session in &mut closed {
        wait::until("a reset", || {
            session.echo("closed").err().ok_or_else(|| "it is open".to_owned())
        });
    }
    for session in &mut kept {
        session.echo("open").expect("another client's session");
    }
    let bans = site.cli.json("bans");
    let spec = json!({"cidrs": [format!("{client}/32")], "closeSessions": true});
    assert_eq!(bans["items"][0]["spec"], spec, "{bans}");
    site.cli.must(&format!("unban {client}"));
}

fn a_ban_can_name_gateways(site: &Site) {
    let client = site.client(4);
    let line = format!("ban {client} --gateway default/other --gateway default/typo");
    let printed = site.cli.must(&line);
    assert!(printed.err.contains("there is no Gateway default/typo"), "{printed:?}");
    site.wait_answer(&NODES, site.other, client, &Answer::Rejected);
    assert_eq!(site.ask(0, site.tcp, client), served());
    site.cli.must(&format!("ban {client} --reset gateway"));
    site.wait_answer(&NODES, site.tcp, client, &Answer::Rejected);
    site.cli.must(&format!("unban {client}"));
}

fn unban_edits_lists(site: &Site) {
    let list = manifest::ban(
        "list",
        &json!({"cidrs": ["192.0.2.7", "192.0.2.0/24", "2001:db8::/32"]}),
    );
    site.cluster.api(0).apply(&list);
    site.cli.must("ban 192.0.2.7 --owner jail");
    site.cli.must("ban 192.0.2.7");
    site.cli.must("unban 192.0.2.7 --owner jail");
    assert_eq!(site.cli.names("bans").len(), 2);
    let printed = site.cli.must("unban 192.0.2.7/32");
    assert!(printed.err.contains("ban/list lists 192.0.2.0/24"), "{printed:?}");
    assert_eq!(site.cli.names("bans").len(), 1);
    let left = site.cluster.api(0).read(&list);
    assert_eq!(left["spec"]["cidrs"], json!(["192.0.2.0/24", "2001:db8::/32"]));
}

fn mistakes_are_explained(site: &Site) {
    site.cli.fails(USAGE, "ban 192.0.2.0/33", "must be an address");
    site.cli
        .fails(REJECTED, "unban 198.51.100.1", "found no ban of 198.51.100.1/32");
    site.cli.must("unban 198.51.100.1 --ignore-not-found");
    for (spec, expected) in [
        (json!({"cidrs": []}), "spec.cidrs"),
        (json!({"cidrs": ["192.0.2.1", "example.com"]}), "spec.cidrs[1]"),
        (
            json!({"cidrs": ["192.0.2.1"], "until": "2020-01-01T00:00:00Z"}),
            "set a later time",
        ),
    ] {
        let response = site.cluster.api(0).create(&manifest::ban("wrong", &spec));
        let response = response.expect("a response");
        assert!(
            response.status == 422 && response.text().contains(expected),
            "{}",
            response.text()
        );
    }
}

fn served() -> Answer {
    Answer::Label("db".to_owned())
}

impl Site {
    fn start() -> Site {
        let cluster = Cluster::start();
        let (api, local, front) = (
            cluster.api(0),
            cluster.addresses().endpoint(0),
            cluster.addresses().client(9),
        );
        let endpoints = (Endpoint::start("db", local), DatagramEndpoint::start(local, false));
        let [tcp, udp, tls, proxied, other] = [(); 5].map(|()| cluster.free_port());
        let listeners = json!([
            {"name": "tcp", "port": tcp, "protocol": "TCP"},
            {"name": "udp", "port": udp, "protocol": "UDP"},
            {"name": "proxied", "port": proxied, "protocol": "TCP"},
            manifest::terminating_listener("tls", tls, "site"),
        ]);
        let gateways = [
            manifest::gateway_with("edge", listeners),
            manifest::gateway("other", &[("main", other)]),
        ];
        let mut tls_route = manifest::route_to_backend("TLSRoute", "tls", "edge", "tls", "tcp");
        tls_route["spec"]["hostnames"] = json!(["site.test"]);
        let objects = [
            Certificate::make(cluster.directory(), "site.test").secret("site"),
            manifest::backend("tcp", &[endpoints.0.address()]),
            manifest::backend("udp", &[endpoints.1.address()]),
            manifest::tcp_route_to_backend("tcp", "edge", "tcp", "tcp"),
            manifest::tcp_route_to_backend("proxied", "edge", "proxied", "tcp"),
            manifest::tcp_route_to_backend("other", "other", "main", "tcp"),
            manifest::route_to_backend("UDPRoute", "udp", "edge", "udp", "udp"),
            tls_route,
            manifest::client_traffic_policy("edge", "proxied", json!({"proxyProtocol": {"trustedCIDRs": [front]}})),
        ];
        api.apply_together(&[&gateways[..], &objects].concat());
        for gateway in &gateways {
            api.wait_condition(gateway, "Programmed", "True");
        }
        cluster.wait_traffic(&NODES, tcp, "the endpoint", |answer| *answer == served());
        Site {
            cli: CommandLine::new(cluster.kubeconfig()),
            cluster,
            tcp,
            udp,
            tls,
            proxied,
            other,
            front,
            _endpoints: endpoints,
        }
    }

    fn client(&self, number: u8) -> Ipv4Addr {
        self.cluster.addresses().client(10 + number)
    }

    fn ask(&self, node: usize, port: u16, client: Ipv4Addr) -> Answer {
        traffic::ask(self.cluster.listener(node, port), client).expect("an answer")
    }

    /// The endpoint's greeting after the client's first bytes; `None` if the connection is closed instead.
    fn greeting(&self, node: usize, port: u16, from: Ipv4Addr, first: &[u8]) -> Option<String> {
        let from = SocketAddr::new(from.into(), 0);
        let mut stream = traffic::connect_from(self.cluster.listener(node, port), from).ok()?;
        stream.write_all(first).ok()?;
        BufReader::new(stream).lines().next()?.ok()
    }

    /// The same for a client that a PROXY header names.
    fn greeting_through_front(&self, node: usize, client: Ipv4Addr) -> Option<String> {
        let header = format!("PROXY TCP4 {client} 192.0.2.1 40000 5432\r\n");
        self.greeting(node, self.proxied, self.front, header.as_bytes())
    }

    fn wait_answer(&self, nodes: &[usize], port: u16, client: Ipv4Addr, wanted: &Answer) {
        for node in nodes {
            wait::until(
                &format!("{client} gets {wanted:?} from node {node}"),
                || match traffic::ask(self.cluster.listener(*node, port), client) {
                    Ok(answer) if answer == *wanted => Ok(()),
                    other => Err(format!("{other:?}")),
                },
            );
        }
    }

    fn wait_bans(&self, nodes: &[usize], count: f64) {
        for node in nodes {
            self.cluster
                .wait_sample(&[*node], "guideway_node_bans", &[], |bans| bans == count);
        }
    }

    fn wait_refused(&self, listener: &str, count: f64) {
        let labels = [("listener", listener), ("reason", "banned")];
        self.cluster
            .wait_sample(&NODES, CLOSED, &labels, |closed| closed == count);
    }
}
