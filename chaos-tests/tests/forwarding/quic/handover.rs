//! A QUIC flow that is handed over stays one session, and follows connection IDs as in the proxy.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::lab::site::{ENDPOINTS, FAMILIES, IPV4, Site};
use guideway_chaos_tests::lab::{NODES, OUTSIDE, name};
use guideway_chaos_tests::wait;
use serde_json::{Value, json};

use super::fixture::{
    QUIC, connect, expose, peers, record_peers, sessions, settled_session, single_stack, wait_replicated,
};
use crate::forwarding::firewalls::clients::add_client;
use crate::tls::quic::fixture::{Client, Server};

const A: Option<&str> = Some("a.test");
const B: Option<&str> = Some("b.test");

/// Two routes by name and a UDPRoute, in front of servers with QUIC-LB server IDs.
struct Connections<'a> {
    site: &'a mut Site,
    servers: [Server; 3],
    by_name: SocketAddr,
    by_id: SocketAddr,
    client: Client,
    /// The open connections, with the labels of their servers.
    connections: Vec<(&'static str, String)>,
}

impl<'a> Connections<'a> {
    fn start(site: &'a mut Site, family: usize, forwarding: &Value) -> Connections<'a> {
        single_stack(site, family);
        let folder = tempfile::tempdir().expect("a directory");
        let certificate = Certificate::make(folder.path(), "example.test");
        let servers = ENDPOINTS.map(|number| {
            let (ip, arguments) = (
                site.backend_host(number)[family],
                format!("s{number} server-id=5e7{number}"),
            );
            site.lab.inside(number, || Server::start(ip, &certificate, &arguments))
        });
        record_peers(site);
        let endpoints = servers.each_ref().map(|server| server.address);
        let [by_name, by_id] = [(); 2].map(|()| SocketAddr::new(site.addresses[family], site.ports()));
        let routes = [("a.test", &endpoints[..2]), ("b.test", &endpoints[2..])];
        let policy = json!({"forwarding": forwarding});
        let with_ids = json!({"forwarding": forwarding, "affinity": {"type": "QUIC", "quic": {"serverIDLength": 2}}});
        let routes = [
            expose(site, (QUIC, by_name.port()), &routes, &policy),
            expose(site, ("UDP", by_id.port()), &[("", &endpoints)], &with_ids),
        ];
        site.wait_for_members();
        if forwarding["preserveClientAddress"] == true {
            site.configure(&ENDPOINTS, "");
        }
        site.gather_on(1);
        for route in &routes {
            (site.lab.api(1)).wait_parent_condition(route, "guideway.dev/SurvivesNodeLoss", "True", "NAT");
        }
        Connections {
            site,
            servers,
            by_name,
            by_id,
            client: Client::start(),
            connections: Vec::new(),
        }
    }

    /// Returns the address of its socket.
    fn connect(&mut self, key: &'static str, listener: SocketAddr, name: Option<&str>) -> String {
        let (socket, label) = connect(self.site, &mut self.client, key, listener, name);
        self.connections.push((key, label));
        socket
    }

    /// Gives a connection's socket a new port, and waits for the handover of the new flow.
    fn rebind(&mut self, key: &str, listener: SocketAddr, name: Option<&str>) {
        let source = self.site.host(OUTSIDE)[usize::from(listener.is_ipv6())];
        let socket = self.client.run(&format!("bind {key} {source} {listener}"));
        // The second round brings a datagram after the endpoint's first reply.
        (0..2).for_each(|_| self.assert_answers());
        self.handed_over(&socket, name);
    }

    fn switch_id(&mut self, key: &str) {
        assert_eq!(self.client.run(&format!("switch {key}")), "switched");
    }

    fn handed_over(&self, socket: &str, name: Option<&str>) -> Value {
        let session = settled_session(self.site, socket, name);
        assert_eq!(session["spec"]["forwarding"], "NAT", "{session}");
        session
    }

    fn assert_answers(&mut self) {
        for (key, label) in &self.connections {
            assert_eq!(self.client.run(&format!("ask {key}")), *label, "{key}");
        }
    }

    fn peers(&self) -> Vec<BTreeSet<SocketAddr>> {
        let servers = ENDPOINTS.into_iter().zip(&self.servers);
        servers
            .map(|(number, server)| peers(self.site, number, server.address))
            .collect()
    }

    /// Waits until a connection's datagrams bypass the nodes' sockets, and then until its session has counted them.
    fn assert_forwarded(&mut self, key: &str, socket: &str) {
        let port = self.by_name.port();
        let commands = format!(
            "add table inet proxied; add counter inet proxied datagrams; \
             add chain inet proxied in {{ type filter hook input priority 0; }}; \
             add rule inet proxied in udp dport {port} counter name datagrams"
        );
        let nft = |arguments: &str| -> Vec<String> {
            let running = self.site.lab.running().into_iter();
            running
                .map(|node| self.site.lab.must(node, &format!("nft '{arguments}'")))
                .collect()
        };
        nft(&commands);
        wait::until("the kernel forwards the client's datagrams", || {
            let before = nft("list counter inet proxied datagrams");
            self.client.run(&format!("ask {key}"));
            let after = nft("list counter inet proxied datagrams");
            (before == after).then_some(()).ok_or_else(|| format!("{after:?}"))
        });
        let counted = || {
            let status = settled_session(self.site, socket, A)["status"].take();
            ["packetsFromClient", "packetsFromEndpoint"].map(|field| status[field].as_u64().expect("a count"))
        };
        let before = counted();
        (0..50).for_each(|_| drop(self.client.run(&format!("ask {key}"))));
        wait::until("the session counts them", || {
            let after = counted();
            let has_grown = (0..2).all(|side| after[side] >= before[side] + 50);
            has_grown.then_some(()).ok_or_else(|| format!("{before:?} {after:?}"))
        });
    }

    /// Opens connections of every kind. Returns the socket that three of them share.
    fn open_all(&mut self) -> String {
        let shared = self.connect("first", self.by_name, A);
        self.assert_forwarded("first", &shared);
        for (key, name) in [("other-name", "b.test"), ("same-name", "a.test")] {
            let label = self.client.run(&format!("connect {key} first {name}"));
            assert_eq!(label == "s7", name == "b.test", "{label}");
            self.connections.push((key, label));
        }
        self.handed_over(&shared, B);
        self.connect("rebinding", self.by_name, A);
        self.connect("migrating", self.by_id, None);
        self.move_clients();
        shared
    }

    fn move_clients(&mut self) {
        self.switch_id("rebinding");
        self.assert_answers();
        self.rebind("rebinding", self.by_name, A);
        self.switch_id("migrating");
        self.rebind("migrating", self.by_id, None);
    }

    /// Cuts the power of the node that has a socket's session.
    fn assert_survives_power_cut(&mut self, socket: &str) {
        let node = self.handed_over(socket, A)["spec"]["node"].take();
        let victim = NODES.into_iter().find(|number| node == name(*number)).expect("a node");
        wait_replicated(self.site);
        let before = self.peers();
        self.site.lab.cut_power(victim);
        self.site.wait_for_takeover(&self.site.lab.running());
        self.assert_answers();
        for name in [A, B] {
            assert_ne!(self.handed_over(socket, name)["spec"]["node"], node);
        }
        self.assert_answers();
        assert_eq!(self.peers(), before, "the failover has changed a source");
    }
}

pub(crate) fn one_session_through_upgrade_and_power_cut(site: &mut Site) {
    let mut quic = Connections::start(site, IPV4, &json!({"mode": "NAT"}));
    let shared = quic.open_all();

    let socket = quic.connect("logged", quic.by_name, A);
    let (name, before) = (quic.handed_over(&socket, A)["metadata"]["name"].take(), quic.peers());
    quic.site.lab.upgrade(1);
    quic.assert_answers();
    quic.assert_forwarded("logged", &socket);
    let session = quic.handed_over(&socket, A);
    assert_eq!((&session["metadata"]["name"], quic.peers()), (&name, before));

    quic.connections.pop();
    quic.site.lab.api(1).delete(&session);
    let lines = wait::until("the session is logged", || {
        let mut lines = quic.site.access_log();
        lines.retain(|line| line["client"] == socket);
        Some(lines)
            .filter(|lines| !lines.is_empty())
            .ok_or_else(|| format!("{:?}", sessions(quic.site)))
    });
    assert_eq!((lines.len(), lines[0]["sni"].as_str()), (1, A), "{lines:?}");
    let datagrams = |object: &Value, field: &str| object[field].as_u64().expect("a count");
    assert!(datagrams(&lines[0], "datagrams_to_endpoint") >= datagrams(&session["status"], "packetsFromClient"));

    // Its wait for replication also shows that the closed flow has left every node's kernel.
    quic.assert_survives_power_cut(&shared);
    quic.move_clients();
}

pub(crate) fn ipv6_replies_may_pass_any_node(site: &mut Site) {
    let mut quic = Connections::start(site, FAMILIES[1], &json!({"mode": "NAT"}));
    let shared = quic.open_all();
    quic.assert_survives_power_cut(&shared);
    quic.move_clients();
}

/// Neither a new connection nor one that migrates gets past the firewall.
pub(crate) fn blocked_address_gets_no_flow(site: &mut Site) {
    let denied = add_client(site, 96)[IPV4];
    let mut quic = Connections::start(site, IPV4, &json!({"mode": "Auto"}));
    let chain = format!("chain input {{ type filter hook input priority 0; ip saddr {denied} counter drop; }}");
    (quic.site.lab).must(1, &format!("nft 'table inet strict {{ {chain}; }}'"));
    let listener = quic.by_name;
    quic.connect("first", listener, A);
    quic.client.run(&format!("bind first {denied} {listener}"));
    for command in ["tell first", "hello second first a.test"] {
        let dropped = || quic.site.lab.must(1, "nft list table inet strict");
        let before = dropped();
        quic.client.run(command);
        wait::until("the firewall drops the datagram", || {
            (dropped() != before).then_some(()).ok_or(before.clone())
        });
    }
    quic.rebind("first", listener, A);
    let all = Value::from(sessions(quic.site).expect("the sessions")).to_string();
    assert!(!all.contains(&format!("{denied}:")), "{all}");
}

pub(crate) fn preserved_client_address_is_handed_over(site: &mut Site) {
    let client = site.host(OUTSIDE)[IPV4];
    let mut quic = Connections::start(site, IPV4, &json!({"mode": "Auto", "preserveClientAddress": true}));
    let shared = quic.open_all();
    quic.assert_survives_power_cut(&shared);
    assert!(quic.peers().iter().flatten().all(|peer| peer.ip() == client));
}
