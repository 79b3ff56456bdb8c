//! Nodes, their clients and the messages between them, in steps of one millisecond.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use guideway_dataplane::core::cluster_limits::{
    ALL_CLIENTS, Admission, Coordinator, Definition, LimitKey, Report, SharedLimit, Wait,
};
use guideway_dataplane::core::time::Micros;
use guideway_maglev::{Seed, hash};
use guideway_plan::NodeId;

use super::{Control, LIMIT, Violation};

/// The timeout of a request, in milliseconds, as in the node.
const REQUEST_TIMEOUT: u64 = 1500;

/// One attempt in each step, at a random one of `nodes`.
pub(super) struct Traffic {
    nodes: Vec<usize>,
    /// The mean lifetime of a connection in milliseconds; `None` if it stays open.
    lifetime: Option<u64>,
}

/// What a phase has measured.
pub(super) struct Outcome {
    pub(super) mean_open: u32,
    /// By node.
    pub(super) admitted: Vec<u32>,
}

pub(super) struct Network {
    /// Messages take up to 300 ms, and a tenth of the requests and responses fail.
    pub(super) is_congested: bool,
    pub(super) cut_off: Option<usize>,
    /// How far the limit may be exceeded.
    pub(super) tolerance: u32,
    seed: u64,
    draws: u64,
    control: Option<Control>,
    limit: (LimitKey, Definition),
    client: IpAddr,
    nodes: Vec<Option<Node>>,
    /// By arrival time and a unique number.
    messages: BTreeMap<(u64, u64), Message>,
    /// The last report of a dead node, for [`Control::NoExpiry`].
    ghost: Option<Report>,
    /// The oracle's own token bucket: the tokens that are missing, in thousandths.
    debt: u64,
    now_ms: u64,
}

struct Node {
    process: u64,
    coordinator: Coordinator,
    limit: SharedLimit,
    /// When each connection ends.
    open: Vec<u64>,
    waiting: Vec<Wait>,
}

#[derive(Clone, Copy)]
struct Call {
    caller: usize,
    process: u64,
    peer: usize,
    round: u64,
}

enum Message {
    Request(Call, Report),
    Response(Call, Option<Report>),
}

impl Traffic {
    pub(super) fn lasting(nodes: Vec<usize>) -> Traffic {
        Traffic { nodes, lifetime: None }
    }

    /// Three times as many connections as the limit allows.
    pub(super) fn churning(nodes: Vec<usize>) -> Traffic {
        let lifetime = Some(300);
        Traffic { nodes, lifetime }
    }
}

fn id(index: usize) -> NodeId {
    NodeId(index as u64 + 1)
}

fn narrow(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

impl Network {
    pub(super) fn new(seed: u64, nodes: usize, limit: (LimitKey, Definition), control: Option<Control>) -> Network {
        let mut network = Network {
            is_congested: false,
            cut_off: None,
            tolerance: 0,
            seed,
            draws: 0,
            control,
            client: if limit.0.is_per_client() {
                Ipv4Addr::new(192, 0, 2, 1).into()
            } else {
                ALL_CLIENTS
            },
            limit,
            nodes: (0..nodes).map(|_| None).collect(),
            messages: BTreeMap::new(),
            ghost: None,
            debt: 0,
            now_ms: 0,
        };
        (0..nodes).for_each(|index| network.start(index));
        network
    }

    pub(super) fn all(&self) -> Vec<usize> {
        (0..self.nodes.len()).collect()
    }

    pub(super) fn all_but(&self, index: usize) -> Vec<usize> {
        (0..self.nodes.len()).filter(|other| *other != index).collect()
    }

    pub(super) fn draw_node(&mut self) -> usize {
        self.draw_index(self.nodes.len())
    }

    /// The connections of the live nodes.
    pub(super) fn open(&self) -> u32 {
        (0..self.nodes.len()).map(|index| self.open_on(index)).sum()
    }

    pub(super) fn open_on(&self, index: usize) -> u32 {
        self.nodes[index].as_ref().map_or(0, |node| narrow(node.open.len()))
    }

    pub(super) fn close_all(&mut self) {
        for node in self.nodes.iter_mut().flatten() {
            node.open
                .drain(..)
                .for_each(|_| _ = node.limit.lock().leave(self.client));
            node.waiting
                .drain(..)
                .for_each(|_| node.limit.lock().cancel(self.client));
        }
    }

    pub(super) fn start(&mut self, index: usize) {
        let process = self.draw(u64::MAX);
        let mut coordinator = Coordinator::new(id(index), process);
        coordinator.set_members(&self.all().into_iter().map(id).collect::<Vec<_>>(), self.now());
        coordinator.set_limits([self.limit.clone()].into());
        self.ghost = None;
        self.nodes[index] = coordinator.limit(&self.limit.0).map(|limit| Node {
            process,
            coordinator,
            limit,
            open: Vec::new(),
            waiting: Vec::new(),
        });
    }

    pub(super) fn kill(&mut self, index: usize) {
        let (node, now) = (self.nodes[index].take(), self.now());
        let node = node.filter(|_| self.control == Some(Control::NoExpiry));
        self.ghost = node.map(|mut node| node.coordinator.begin_round(now).report);
    }

    pub(super) fn run(&mut self, phase: &'static str, traffic: &Traffic, time: Duration) -> Result<Outcome, Violation> {
        let (mut admitted, mut total_open) = (vec![0; self.nodes.len()], 0);
        let steps = u32::try_from(time.as_millis()).unwrap_or(u32::MAX);
        for _ in 0..steps {
            self.now_ms += 1;
            self.debt = self.debt.saturating_sub(LIMIT.into());
            self.deliver();
            let target = (!traffic.nodes.is_empty()).then(|| traffic.nodes[self.draw_index(traffic.nodes.len())]);
            for (index, admitted) in admitted.iter_mut().enumerate() {
                for _ in 0..self.serve(index, target == Some(index)) {
                    self.admit(index, traffic)
                        .map_err(|count| Violation::Exceeded(phase, count))?;
                    *admitted += 1;
                }
                self.request(index);
            }
            total_open += self.open();
        }
        let mean_open = total_open / steps.max(1);
        Ok(Outcome { mean_open, admitted })
    }

    /// Ends connections, and decides on the waiting ones and a new one. Returns how many are admitted.
    fn serve(&mut self, index: usize, has_attempt: bool) -> u32 {
        let (now, client) = (self.now(), self.client);
        let Some(node) = &mut self.nodes[index] else { return 0 };
        let mut limit = node.limit.lock();
        for _ in node.open.extract_if(.., |end| *end <= self.now_ms) {
            limit.leave(client);
        }
        let waiting = std::mem::take(&mut node.waiting).into_iter().map(Some);
        let mut admitted = 0;
        for wait in waiting.chain(has_attempt.then_some(None)) {
            let verdict = match wait {
                Some(wait) => limit.retry(client, wait, now),
                None => limit.enter(client, 0, now),
            };
            match verdict {
                Admission::Admitted => admitted += 1,
                Admission::Waiting(wait) => node.waiting.push(wait),
                Admission::Refused => {}
            }
        }
        admitted
    }

    /// The oracle. Fails with the count that is above the limit.
    fn admit(&mut self, index: usize, traffic: &Traffic) -> Result<(), u32> {
        let lifetime = traffic.lifetime.map(|mean| 1 + self.draw(2 * mean));
        let end = lifetime.map_or(u64::MAX, |lifetime| self.now_ms + lifetime);
        self.nodes[index].iter_mut().for_each(|node| node.open.push(end));
        self.debt += 1000;
        let count = match self.limit.1.rate {
            Some(_) => u32::try_from(self.debt.div_ceil(1000)).unwrap_or(u32::MAX),
            None => self.open(),
        };
        (count <= LIMIT + self.tolerance).then_some(()).ok_or(count)
    }

    fn request(&mut self, caller: usize) {
        let now = self.now();
        let node = self.nodes[caller].as_mut();
        let Some(node) = node.filter(|node| node.coordinator.next_round() <= now) else {
            return;
        };
        if let Some(ghost) = &self.ghost {
            node.coordinator.handle_request(ghost.clone(), now);
        }
        let (round, process) = (node.coordinator.begin_round(now), node.process);
        for peer in self.all().into_iter().filter(|peer| round.peers.contains(&id(*peer))) {
            let call = Call {
                caller,
                process,
                peer,
                round: round.report.sequence,
            };
            self.send(call, round.report.clone(), Message::Request);
        }
    }

    fn send(&mut self, call: Call, mut report: Report, message: fn(Call, Report) -> Message) {
        for usage in report.limits.values_mut().flat_map(BTreeMap::values_mut) {
            match self.control {
                Some(Control::NoClaims) => usage.claim = usage.used,
                Some(Control::NoDemand) => (usage.waiting, usage.attempts, usage.refusals) = (0, 0, 0),
                Some(Control::NoExpiry) | None => {}
            }
        }
        let delay = 1 + self.draw(if self.is_congested { 300 } else { 3 });
        if self
            .cut_off
            .is_some_and(|node| [call.caller, call.peer].contains(&node))
        {
            self.post(REQUEST_TIMEOUT, Message::Response(call, None));
        } else if self.is_congested && self.draw(10) == 0 {
            self.post(delay, Message::Response(call, None));
        } else {
            self.post(delay, message(call, report));
        }
    }

    fn post(&mut self, delay: u64, message: Message) {
        self.draws += 1;
        self.messages.insert((self.now_ms + delay, self.draws), message);
    }

    fn deliver(&mut self) {
        let now = self.now();
        while let Some(entry) = self.messages.first_entry().filter(|entry| entry.key().0 <= self.now_ms) {
            match entry.remove() {
                Message::Request(call, report) => match &mut self.nodes[call.peer] {
                    Some(node) => {
                        let response = node.coordinator.handle_request(report, now);
                        self.send(call, response, |call, report| Message::Response(call, Some(report)));
                    }
                    None => self.post(REQUEST_TIMEOUT, Message::Response(call, None)),
                },
                Message::Response(call, report) => {
                    if let Some(node) = self.nodes[call.caller]
                        .as_mut()
                        .filter(|node| node.process == call.process)
                    {
                        node.coordinator.handle_response(id(call.peer), call.round, report, now);
                    }
                }
            }
        }
    }

    fn now(&self) -> Micros {
        Micros(self.now_ms * 1000)
    }

    fn draw(&mut self, bound: u64) -> u64 {
        self.draws += 1;
        hash(
            Seed([0; 16]),
            [self.seed, self.draws].map(u64::to_le_bytes).as_flattened(),
        ) % bound
    }

    fn draw_index(&mut self, length: usize) -> usize {
        usize::try_from(self.draw(length as u64)).unwrap_or(0)
    }
}
