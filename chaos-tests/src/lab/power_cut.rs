//! Power cuts, and the truth oracle's part in them: each connection survives as its route has said, or its client is reset without sending
//! anything.

use std::collections::BTreeSet;
use std::io::Write;
use std::net::{IpAddr, SocketAddr};
use std::time::{Instant, SystemTime};

use rustix::process::Signal;
use serde_json::Value;

use super::guest_node::GUEST;
use super::truth::{Forecast, OWN};
use super::{Lab, Setup, name};
use crate::wait;

/// The peers know a connection after a second. The second one is for a busy machine.
const LASTING_SECONDS: u64 = 2;

/// The client's socket of a connection, and the listener's address and port.
type Ends = [SocketAddr; 2];

impl Lab {
    /// Takes a node's links down and kills its process, so that it says nothing more.
    ///
    /// It returns once the clients of the node's lasting proxied connections have been reset, so the caller cannot help by sending.
    /// [`Lab::assert_truth`] judges the other sessions later.
    pub fn cut_power(&mut self, node: u8) {
        let sessions = self.checked_sessions(node);
        let doomed = self.doomed_clients(node, &sessions);
        let began = Instant::now();
        self.cut_power_unchecked(node);
        let cut = SystemTime::now();
        self.forecast = Some(Forecast { sessions, cut });
        for (number, connections) in &doomed {
            wait::until(&format!("the clients of box {node} in box {number} are reset"), || {
                let left = &self.established(*number) & connections;
                left.is_empty()
                    .then_some(())
                    .ok_or_else(|| format!("{left:?}\n{}", self.output()))
            });
        }
        let count: usize = doomed.iter().map(|(_, connections)| connections.len()).sum();
        if count > 0 {
            let line = format!(
                "power cut: {count} clients were reset within {} ms\n",
                began.elapsed().as_millis()
            );
            std::io::stderr().write_all(line.as_bytes()).ok();
        }
    }

    /// [`Lab::cut_power`] without the oracle, for measurements and older releases.
    pub fn cut_power_unchecked(&mut self, node: u8) {
        if let Some(guest) = self.guest.take_if(|_| node == GUEST) {
            return guest.cut_power();
        }
        self.signal(node, Signal::STOP);
        self.boxes.on_switch(&self.set_ports(node, "down"));
        self.end(node, Signal::KILL);
        self.boxes.ip(node, "addr flush dynamic");
    }

    /// Ends [`Lab::cut_power`], without waiting for the node.
    pub fn power_on(&mut self, node: u8) {
        self.clear_tc(node);
        self.boxes.on_switch(&self.set_ports(node, "up"));
        self.wait_for_network(node);
        self.run(node);
    }

    /// The sessions of a node, once their routes admit those that would not survive. There are none if nothing is promised.
    fn checked_sessions(&self, node: u8) -> Vec<Value> {
        let has_peer = (self.members.iter()).any(|other| *other != node && self.running.contains_key(other));
        let is_complete = match &self.setup {
            Setup::Plain | Setup::Hardware => true,
            Setup::Sandboxed(capabilities) => capabilities.contains("CAP_BPF"),
            Setup::Mutant(_) => false,
        };
        if !has_peer || !is_complete || !self.members.contains(&node) {
            return Vec::new();
        }
        let api = self.api(node);
        wait::until("the routes count their sessions that would not survive", || {
            let sessions = api.list(
                &format!("{OWN}/sessions?fieldSelector=spec.node%3D{}", name(node)),
                1000,
            )?;
            let doomed = BTreeSet::from_iter(
                (sessions.iter().filter(|session| is_doomed(session)))
                    .filter_map(|session| session["spec"]["route"].as_str()),
            );
            for plural in ["tcproutes", "tlsroutes"].into_iter().filter(|_| !doomed.is_empty()) {
                let routes = api.list(&format!("/apis/gateway.networking.k8s.io/v1/{plural}"), 1000)?;
                if let Some(route) = routes
                    .iter()
                    .find(|route| promises_survival(route) && doomed.contains(key_of(route).as_str()))
                {
                    return Err(route.to_string());
                }
            }
            Ok(sessions)
        })
    }

    /// The connections on a node's floating addresses that must be reset, by the box of their clients.
    fn doomed_clients(&self, node: u8, sessions: &[Value]) -> Vec<(u8, BTreeSet<Ends>)> {
        let socket = |spec: &Value| spec.get("peer").unwrap_or(&spec["client"]).as_str()?.parse().ok();
        let doomed = sessions.iter().filter(|session| is_doomed(session));
        let clients: BTreeSet<SocketAddr> = doomed.filter_map(|session| socket(&session["spec"])).collect();
        if clients.is_empty() {
            return Vec::new();
        }
        let leases = self.must(node, "ip -o addr show dynamic");
        let floating: Vec<IpAddr> = leases.split([' ', '/']).filter_map(|word| word.parse().ok()).collect();
        let by_box = (1..=self.boxes.count()).filter(|number| *number != node).map(|number| {
            let mut connections = self.established(number);
            connections.retain(|[client, listener]| clients.contains(client) && floating.contains(&listener.ip()));
            (number, connections)
        });
        by_box.filter(|(_, connections)| !connections.is_empty()).collect()
    }

    fn established(&self, number: u8) -> BTreeSet<Ends> {
        let ends = |line: &str| {
            let mut sockets = line
                .split_whitespace()
                .filter_map(|word| word.parse::<SocketAddr>().ok());
            let ends = [sockets.next()?, sockets.next()?];
            Some(ends.map(|end| SocketAddr::new(end.ip().to_canonical(), end.port())))
        };
        self.must(number, "ss -Htn state established")
            .lines()
            .filter_map(ends)
            .collect()
    }
}

/// Whether it is a lasting connection that would not survive its node.
fn is_doomed(session: &Value) -> bool {
    let (status, survival) = (&session["status"], &session["status"]["survival"]);
    session["spec"]["protocol"] == "TCP"
        && survival["survives"] == false
        && survival["reason"] != "HandoverPending"
        && status["ageSeconds"].as_u64() >= Some(LASTING_SECONDS)
}

/// Whether a route says that its connections survive, and names no exception.
fn promises_survival(route: &Value) -> bool {
    let mut conditions = route["status"]["parents"][0]["conditions"]
        .as_array()
        .into_iter()
        .flatten();
    conditions.any(|condition| {
        let message = condition["message"].as_str().unwrap_or_default();
        condition["type"] == "guideway.dev/SurvivesNodeLoss"
            && condition["status"] == "True"
            && condition["reason"] != "Partial"
            && !message.contains("would not survive")
    })
}

fn key_of(route: &Value) -> String {
    let [namespace, name] = ["namespace", "name"].map(|field| route["metadata"][field].as_str().unwrap_or_default());
    format!("{namespace}/{name}")
}
