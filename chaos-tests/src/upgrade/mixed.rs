//! A lab whose nodes change their binaries in place, under traffic in every forwarding mode.
//!
//! Each step first moves the listeners' addresses to the node that it affects. The other nodes keep their proxied connections,
//! whose packets then take the second chance through that node.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use rustix::process::Signal;

use super::{check_equal_states, check_writes, write};
use crate::chaos::oracle::agreement;
use crate::lab::load::Load;
use crate::lab::route::{Mode, Route};
use crate::lab::site::{FAMILIES, IPV4, Site, Topology};
use crate::lab::{NODES, OUTSIDE, Setup, others};
use crate::wait::{self, StopOnDrop};
use crate::workload::clients::{self, Connection};
use crate::workload::servers::SMALL;
use crate::{in_place, process};

/// Far longer than a failover and the retransmission backoff that follows it.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Proxied connections per node: enough for every traffic pattern of a [`Load`] in both families.
const PROXIED: usize = 14;
/// Forwarded connections that each step adds.
const FORWARDED: usize = 12;

/// The last bytes of the clients with affinity.
const AFFINITY_CLIENTS: [u8; 4] = [60, 61, 62, 63];

const RECORDS: &str = "guideway_forwarding_records_total";
const CLUSTER_LEVEL: &str = "guideway_consensus_cluster_level";

/// Three nodes and their clients. Every method panics if a connection or an acknowledged write is lost, or a client with affinity moves.
#[derive(Debug)]
pub struct MixedCluster {
    forwarded: Load,
    /// By the node that has their sockets.
    proxied: BTreeMap<u8, Load>,
    forwarded_routes: Vec<Route>,
    proxied_tcp: Route,
    proxied_udp: Route,
    affinity_routes: [Route; 2],
    /// The endpoint of each client with affinity, by route.
    placement: BTreeMap<(String, u8), u8>,
    /// The serving process of each node. Dropping the site kills them.
    pids: BTreeMap<u8, u32>,
    acknowledged: BTreeSet<String>,
    forwarded_count: usize,
    proxied_count: usize,
    site: Site,
}

impl MixedCluster {
    /// Starts the nodes with [`crate::binary::guideway`], and opens connections through each.
    pub fn start() -> MixedCluster {
        let site = Site::start_with(Topology::Layer2, &Setup::Plain, &Site::layout());
        let routes = |mode| ["TCP", "UDP"].map(|protocol| Route::new(&site, protocol, mode));
        let forwarded_routes: Vec<Route> = Mode::FORWARDED.into_iter().flat_map(routes).collect();
        let [proxied_tcp, proxied_udp] = routes(Mode::Proxy);
        let affinity_routes = [Mode::Proxy, Mode::Nat].map(|mode| {
            let mut route = Route::new(&site, "TCP", mode);
            route.policy = agreement::policy();
            route
        });
        for client in AFFINITY_CLIENTS {
            (site.lab).must(OUTSIDE, &format!("ip addr add {}/32 dev eth0", site.lab.v4(client)));
        }
        let mut cluster = MixedCluster {
            forwarded: Load::new(TIMEOUT),
            proxied: BTreeMap::new(),
            forwarded_routes,
            proxied_tcp,
            proxied_udp,
            affinity_routes,
            placement: BTreeMap::new(),
            pids: NODES.map(|node| (node, site.lab.process(node).pid())).into(),
            acknowledged: BTreeSet::new(),
            forwarded_count: 0,
            proxied_count: 0,
            site,
        };
        cluster.serve_routes();
        NODES.into_iter().for_each(|node| cluster.open_through(node));
        cluster
    }

    /// Replaces a node's binary in place, under writes. No address may move.
    pub fn upgrade(&mut self, node: u8, binary: &Path) {
        self.open_through(node);
        // These keep their source port in an upgrade, but not when their address moves.
        let mut flows = FAMILIES.map(|family| self.proxied_udp.flow(family));
        let owners = |site: &Site| {
            let settled = site.addresses.map(|address| site.lab.settled(address));
            settled.map(|(owner, mut status)| (owner, status["lastMove"].take()))
        };
        let before = owners(&self.site);
        // As after a package upgrade, the command is already that of the other version.
        let command = format!("'{0}' upgrade --binary '{0}' --timeout 60", binary.display());
        let output = self.under_writes(others(node)[0], |cluster| cluster.site.lab.must(node, &command));
        assert!(
            output.contains(&format!("Handed over {PROXIED} TCP connections")),
            "{output}"
        );
        wait_for_exit(self.pids[&node]);
        self.pids.insert(node, in_place::reported_pid(&output));
        assert_eq!(self.binary(node), binary);
        self.assert_progress(&format!("after the upgrade of node {node}"));
        flows.iter_mut().for_each(|flow| flow.assert_kept(SMALL.bytes));
        assert_eq!(owners(&self.site), before, "an address has moved");
        self.open_through(node);
    }

    /// Cuts the power of a node while it has the addresses, and starts it again with the same binary.
    ///
    /// Its proxied connections cannot survive. The long-lived ones are verified and closed first, and two others must be reset.
    pub fn cycle_power(&mut self, node: u8) {
        self.open_through(node);
        self.proxied.remove(&node).expect("proxied connections").finish();
        let controls = FAMILIES.map(|family| self.proxied_tcp.connect(family));
        let (pid, binary) = (self.pids[&node], self.binary(node));
        // The lab knows only the process that it started.
        process::signal(pid, Signal::STOP);
        self.site.lab.cut_power_unchecked(node);
        if process::is_running(pid) {
            process::signal(pid, Signal::KILL);
        }
        wait_for_exit(pid);
        self.site.wait_for_takeover(&others(node));
        self.assert_progress(&format!("after the power cut of node {node}"));
        for mut control in controls {
            let outcome = clients::echo(&mut control.stream, 1, SMALL.bytes).map_err(|error| error.kind());
            assert_eq!(outcome, Err(ErrorKind::ConnectionReset), "{control:?}");
        }

        self.site.lab.power_on_with(node, &binary);
        self.pids.insert(node, self.site.lab.process(node).pid());
        self.site.wait_for_members();
        // The node has all flows from its peers' snapshots, and now has to forward them.
        self.open_through(node);
        assert_eq!(self.binary(node), binary);
    }

    /// Finalizes under writes, from one cluster level to the same or a higher one; returns the command's output.
    pub fn finalize(&mut self, from: f64, to: f64) -> String {
        assert_eq!(
            NODES.map(|node| self.site.sample(&[node], CLUSTER_LEVEL, &[])),
            [from; 3]
        );
        let output = self.under_writes(2, |cluster| {
            wait::until("finalizing", || {
                cluster.guideway(1, "cluster finalize --accept-changes")
            })
        });
        let expected = match to > from {
            true => format!("cluster level raised from {from} to {to}"),
            false => format!("the cluster is at level {to} already"),
        };
        assert!(output.starts_with(&expected), "{output}");
        self.site.wait_sample(&NODES, CLUSTER_LEVEL, &[], 3.0 * to);
        self.assert_progress("after finalizing");
        NODES.into_iter().for_each(|node| self.open_through(node));
        output
    }

    /// The highest cluster level of a node's binary.
    pub fn supported_level(&self, node: u8) -> f64 {
        let level = self.site.sample(&[node], "guideway_consensus_supported_level", &[]);
        assert!(level > 0.0, "node {node} reports no level");
        level
    }

    /// Runs a command on a node, with the binary that the node runs.
    pub fn guideway(&self, node: u8, arguments: &str) -> Result<String, String> {
        let command = format!("'{}' {arguments}", self.binary(node).display());
        self.site.lab.boxes().run(node, &command, &[])
    }

    /// Closes every connection in both directions, which also verifies the idle ones; returns the totals.
    pub fn finish(self) -> String {
        self.check_stores();
        self.forwarded.finish();
        self.proxied.into_values().for_each(Load::finish);
        let (forwarded, proxied, writes) = (self.forwarded_count, self.proxied_count, self.acknowledged.len());
        format!(
            "lost 0 of {forwarded} forwarded and 0 of {proxied} proxied connections, and 0 of {writes} acknowledged writes"
        )
    }

    fn binary(&self, node: u8) -> PathBuf {
        std::fs::read_link(format!("/proc/{}/exe", self.pids[&node])).expect("a running node")
    }

    fn serve_routes(&self) {
        let all =
            (self.forwarded_routes.iter().chain(&self.affinity_routes)).chain([&self.proxied_tcp, &self.proxied_udp]);
        let routes: Vec<&Route> = all.collect();
        routes.iter().for_each(|route| route.apply(&self.site));
        self.site.wait_for_members();
        routes.iter().for_each(|route| route.serve(&self.site));
    }

    /// Moves the addresses to a node and opens connections.
    fn open_through(&mut self, node: u8) {
        self.forward_through(node);
        self.proxied.entry(node).or_insert_with(|| {
            let mut load = Load::new(TIMEOUT);
            load.add(std::slice::from_ref(&self.proxied_tcp), PROXIED);
            self.proxied_count += PROXIED;
            load
        });
        let rejected = (self.site).sample(&NODES, "guideway_vip_heartbeats_total", &[("result", "rejected")]);
        assert_eq!(rejected, 0.0, "heartbeats were rejected");
        self.assert_affinity(node);
        self.assert_progress(&format!("through node {node}"));
    }

    /// Moves the addresses to a node and opens forwarded connections. Both peers must accept its replication records; otherwise the
    /// stream's repairs would hide an incompatible record.
    fn forward_through(&mut self, node: u8) {
        let site = &self.site;
        site.wait_sample(&NODES, "guideway_forwarding_peers_synchronized", &[], 6.0);
        site.gather_on(node);
        let (peers, accepted) = (others(node), [("result", "accepted")]);
        let before: Vec<f64> = peers
            .iter()
            .map(|peer| site.sample(&[*peer], RECORDS, &accepted))
            .collect();
        self.forwarded.add(&self.forwarded_routes, FORWARDED);
        self.forwarded_count += FORWARDED;
        for (peer, before) in peers.into_iter().zip(before) {
            site.wait_sample(&[peer], RECORDS, &accepted, before + FORWARDED as f64);
        }
    }

    fn assert_affinity(&mut self, node: u8) {
        for route in &self.affinity_routes {
            // Round robin would repeat its choices if the clients always came in one order.
            for client in AFFINITY_CLIENTS
                .into_iter()
                .cycle()
                .skip(node.into())
                .take(AFFINITY_CLIENTS.len())
            {
                let connection = Connection::open(route.target(IPV4), self.site.lab.v4(client));
                let endpoint = connection.expect("a connection").greeting.endpoint;
                let first = self.placement.entry((route.name.clone(), client)).or_insert(endpoint);
                assert_eq!(
                    endpoint, *first,
                    "client {client} of {} through node {node}",
                    route.name
                );
            }
        }
        let pins = (NODES.len() * self.affinity_routes.len() * AFFINITY_CLIENTS.len()) as f64;
        self.site.wait_sample(&NODES, "guideway_node_pins", &[], pins);
    }

    fn assert_progress(&mut self, when: &str) {
        self.forwarded.assert_progress(when);
        for (node, load) in &mut self.proxied {
            load.assert_progress(&format!("{when} (proxied by node {node})"));
        }
    }

    /// Runs a step while objects are created through a node.
    fn under_writes(&mut self, node: u8, step: impl FnOnce(&MixedCluster) -> String) -> String {
        let (api, done, serial) = (self.site.lab.api(node), AtomicBool::new(false), self.acknowledged.len());
        let (output, written) = std::thread::scope(|scope| {
            let stop = StopOnDrop(&done);
            let writer = scope.spawn(|| write(&api, serial, &done));
            let output = step(self);
            wait::until("three live voters", || api.voters(3));
            drop(stop);
            (output, writer.join().expect("the writer does not panic"))
        });
        assert!(!written.is_empty(), "no write was acknowledged during the step");
        self.acknowledged.extend(written);
        self.check_stores();
        output
    }

    fn check_stores(&self) {
        let apis = NODES.map(|node| self.site.lab.api(node));
        check_writes(&apis, &self.acknowledged);
        check_equal_states(&apis);
    }
}

fn wait_for_exit(pid: u32) {
    wait::until(&format!("process {pid} exits"), || {
        (!process::is_running(pid)).then_some(()).ok_or("it runs".to_owned())
    });
}
