//! Groups of UDP clients that track each flow's endpoint.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use super::listen;

/// The idle time after which the next probes are sent. Late replies still count.
const TIMEOUT: Duration = Duration::from_millis(200);

/// Probes in flight per thread; few enough for the socket buffers.
const BATCH: usize = 64;

/// Attempts per flow.
const TRIES: usize = 40;

/// A shorter timeout and fewer attempts for flows that are expected to be dropped.
const UNSERVED_TIMEOUT: Duration = Duration::from_millis(10);
const TRIES_UNSERVED: usize = 2;

/// A UDP server that answers every datagram with its label and the datagram.
#[derive(Debug)]
pub struct LabelledEndpoint {
    label: String,
    server: listen::Udp,
}

impl LabelledEndpoint {
    /// Serves on a free port of `address`.
    pub fn start(label: &str, address: impl Into<IpAddr>) -> LabelledEndpoint {
        let socket = UdpSocket::bind((address.into(), 0)).expect("the block's addresses have free ports");
        let prefix = format!("{label} ");
        LabelledEndpoint {
            label: label.to_owned(),
            server: listen::Udp::start(socket, move |datagram, _| Some([prefix.as_bytes(), datagram].concat())),
        }
    }

    /// The listening address.
    pub fn address(&self) -> SocketAddr {
        self.server.address
    }

    /// The prefix of its replies.
    pub fn label(&self) -> &str {
        &self.label
    }
}

/// UDP clients that one thread probes through one node. Each client has one socket, and a flow to every port.
#[derive(Debug)]
pub struct FlowGroup {
    clients: Vec<UdpSocket>,
    ports: Vec<u16>,
    /// Each flow's endpoint label, by client and then by port; empty if unknown.
    homes: Vec<String>,
    /// Flows that are no longer probed.
    given_up: BTreeSet<usize>,
    /// Flows that selected their endpoint on the current node.
    selected_here: BTreeSet<usize>,
    /// The node of the last round.
    last_node: Option<IpAddr>,
    round: u64,
}

/// The result of one round of probes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Round {
    /// Flows that reached their previous endpoint.
    pub kept: usize,
    /// Flows without a known previous endpoint.
    pub begun: usize,
    /// Flows that moved, by their previous endpoint's label.
    pub moved: BTreeMap<String, usize>,
    /// Flows that were dropped as expected, by their previous endpoint's label.
    pub unserved: BTreeMap<String, usize>,
}

/// The flows that a node may drop for lack of ephemeral ports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shortage<'a> {
    /// No flow.
    Nowhere,
    /// Flows that need a new socket.
    OfPorts {
        /// The label of a removed endpoint, whose flows also need new sockets.
        gone: Option<&'a str>,
    },
}

impl FlowGroup {
    /// Binds `count` clients to `from`, with flows to these ports. Sends nothing yet.
    pub fn new(count: usize, from: impl Into<IpAddr>, ports: &[u16]) -> io::Result<FlowGroup> {
        let from = from.into();
        let clients: Vec<UdpSocket> = (0..count)
            .map(|_| {
                let socket = UdpSocket::bind((from, 0))?;
                socket.set_nonblocking(true)?;
                Ok(socket)
            })
            .collect::<io::Result<_>>()?;
        Ok(FlowGroup {
            homes: vec![String::new(); clients.len() * ports.len()],
            clients,
            ports: ports.to_vec(),
            given_up: BTreeSet::new(),
            selected_here: BTreeSet::new(),
            last_node: None,
            round: 0,
        })
    }

    /// How many flows there are.
    pub fn flows(&self) -> usize {
        self.homes.len()
    }

    /// How many flows have an endpoint.
    pub fn served(&self) -> usize {
        self.homes.iter().filter(|home| !home.is_empty()).count()
    }

    /// Stops probing the flows that have no endpoint.
    pub fn give_up_unserved(&mut self) {
        let homes = self.homes.iter().enumerate();
        let unserved = homes.filter(|(_, home)| home.is_empty()).map(|(flow, _)| flow);
        self.given_up.extend(unserved);
    }

    /// Forgets the endpoints that flows selected on the current node.
    pub fn forget_last_selections(&mut self) {
        for flow in std::mem::take(&mut self.selected_here) {
            self.homes[flow].clear();
        }
    }

    /// Forgets the endpoints of all flows.
    pub fn forget_all(&mut self) {
        self.homes.iter_mut().for_each(String::clear);
    }

    /// The address of a client.
    pub fn client(&self, number: usize) -> SocketAddr {
        self.clients[number]
            .local_addr()
            .expect("a bound socket has an address")
    }

    /// Each flow's client address, listener port and endpoint label.
    pub fn homes(&self) -> impl Iterator<Item = (SocketAddr, u16, &str)> {
        let places = (0..self.homes.len()).map(|flow| {
            (
                self.client(flow / self.ports.len()),
                self.ports[flow % self.ports.len()],
            )
        });
        places
            .zip(&self.homes)
            .map(|((client, port), home)| (client, port, home.as_str()))
    }

    /// Probes every flow through `node`, and updates its endpoint.
    ///
    /// # Errors
    /// A flow got no reply in any attempt, and `shortage` does not excuse it.
    pub fn ask(&mut self, node: IpAddr, shortage: Shortage<'_>) -> Result<Round, String> {
        self.round += 1;
        if self.last_node.replace(node) != Some(node) {
            self.selected_here.clear();
        }
        let may_be_silent = |home: &String| match shortage {
            Shortage::Nowhere => false,
            Shortage::OfPorts { gone } => home.is_empty() || gone == Some(home.as_str()),
        };
        let asked = (0..self.homes.len()).filter(|flow| !self.given_up.contains(flow));
        let (optional, required): (BTreeSet<usize>, BTreeSet<usize>) =
            asked.partition(|flow| may_be_silent(&self.homes[*flow]));
        let mut answers = BTreeMap::new();
        let silent = self.probe_flows(node, required, (TRIES, TIMEOUT), &mut answers);
        if let Some(flow) = silent.first() {
            let client = self.client(flow / self.ports.len());
            let home = &self.homes[*flow];
            return Err(format!(
                "{} flows had no answer from {node}, such as that of {client} with {home:?}",
                silent.len(),
            ));
        }
        let retry = (TRIES_UNSERVED, UNSERVED_TIMEOUT);
        let mut silent = self.probe_flows(node, optional, retry, &mut answers);
        let late: Vec<usize> = silent.iter().copied().collect();
        self.collect(&late, TIMEOUT, &mut silent, &mut answers);
        Ok(self.summarize(answers, silent))
    }

    fn summarize(&mut self, answers: BTreeMap<usize, String>, silent: BTreeSet<usize>) -> Round {
        let mut found = Round::default();
        for (flow, label) in answers {
            let home = &mut self.homes[flow];
            if *home == label {
                found.kept += 1;
                continue;
            }
            if home.is_empty() {
                found.begun += 1;
            } else {
                *found.moved.entry(home.clone()).or_default() += 1;
            }
            self.selected_here.insert(flow);
            *home = label;
        }
        for flow in silent {
            let home = std::mem::take(&mut self.homes[flow]);
            *found.unserved.entry(home).or_default() += 1;
        }
        found
    }

    /// Probes these flows in batches, with retries. Returns the flows without a reply.
    fn probe_flows(
        &self,
        node: IpAddr,
        mut open: BTreeSet<usize>,
        (tries, timeout): (usize, Duration),
        answers: &mut BTreeMap<usize, String>,
    ) -> BTreeSet<usize> {
        for _ in 0..tries {
            let asked: Vec<usize> = open.iter().copied().collect();
            for together in asked.chunks(BATCH) {
                for flow in together {
                    let (client, place) = (flow / self.ports.len(), flow % self.ports.len());
                    let probe = format!("{}-{place}", self.round);
                    // Lost probes are retried.
                    self.clients[client]
                        .send_to(probe.as_bytes(), (node, self.ports[place]))
                        .ok();
                }
                self.collect(together, timeout, &mut open, answers);
            }
            if open.is_empty() {
                break;
            }
        }
        open
    }

    /// Receives until every flow of the batch has replied, or the idle timeout passes.
    fn collect(
        &self,
        together: &[usize],
        timeout: Duration,
        open: &mut BTreeSet<usize>,
        answers: &mut BTreeMap<usize, String>,
    ) {
        let mut last = Instant::now();
        loop {
            let waiting = together.iter().filter(|flow| open.contains(flow));
            let waiting: BTreeSet<usize> = waiting.map(|flow| flow / self.ports.len()).collect();
            let left = timeout.saturating_sub(last.elapsed());
            if waiting.is_empty() || left.is_zero() {
                return;
            }
            for client in wait_readable(&self.clients, &waiting, left) {
                while let Ok((place, label)) = self.receive(client) {
                    let flow = client * self.ports.len() + place;
                    if open.remove(&flow) {
                        answers.insert(flow, label);
                        last = Instant::now();
                    }
                }
            }
        }
    }

    /// The next reply of this round: its port's index and the endpoint's label.
    fn receive(&self, client: usize) -> io::Result<(usize, String)> {
        let mut buffer = [0; 2048];
        loop {
            let length = self.clients[client].recv(&mut buffer)?;
            let text = String::from_utf8_lossy(&buffer[..length]);
            let Some((label, probe)) = text.rsplit_once(' ') else {
                continue;
            };
            let Some((round, place)) = probe.split_once('-') else {
                continue;
            };
            if round.parse() == Ok(self.round)
                && let Ok(place) = place.parse()
            {
                return Ok((place, label.to_owned()));
            }
        }
    }
}

/// Polls the clients in `waiting`, and returns the readable ones; none on timeout.
fn wait_readable(clients: &[UdpSocket], waiting: &BTreeSet<usize>, time: Duration) -> Vec<usize> {
    let mut polled: Vec<PollFd<'_>> = waiting
        .iter()
        .map(|client| PollFd::new(&clients[*client], PollFlags::IN))
        .collect();
    let time = Timespec::try_from(time).expect("less than a second");
    match poll(&mut polled, Some(&time)) {
        Ok(_) | Err(Errno::INTR) => {}
        Err(error) => panic!("poll: {error}"),
    }
    let ready = waiting.iter().zip(&polled);
    let ready = ready.filter(|(_, polled)| !polled.revents().is_empty());
    ready.map(|(client, _)| *client).collect()
}

impl Round {
    /// The number of flows that moved.
    pub fn moves(&self) -> usize {
        self.moved.values().sum()
    }

    /// Adds another round to this one.
    pub fn add(&mut self, other: Round) {
        self.kept += other.kept;
        self.begun += other.begun;
        for (home, count) in other.moved {
            *self.moved.entry(home).or_default() += count;
        }
        for (home, count) in other.unserved {
            *self.unserved.entry(home).or_default() += count;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn forgotten_flows_count_as_new() {
        const FLOWS: usize = 3;
        let endpoint = LabelledEndpoint::start("only", Ipv4Addr::LOCALHOST);
        let port = endpoint.address().port();
        let mut group = FlowGroup::new(FLOWS, Ipv4Addr::LOCALHOST, &[port]).expect("sockets for the clients");
        let ask = |group: &mut FlowGroup| {
            let round = group.ask(Ipv4Addr::LOCALHOST.into(), Shortage::Nowhere);
            let round = round.expect("the endpoint answers");
            (round.begun, round.kept, round.moves())
        };
        assert_eq!(ask(&mut group), (FLOWS, 0, 0));
        assert_eq!(ask(&mut group), (0, FLOWS, 0));
        group.forget_last_selections();
        assert_eq!(ask(&mut group), (FLOWS, 0, 0), "all flows selected on this node");
        group.forget_all();
        assert_eq!(ask(&mut group), (FLOWS, 0, 0));
    }
}
