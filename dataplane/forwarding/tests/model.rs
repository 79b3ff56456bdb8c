//! Seeded sequences of real and blind segments run through the program beside a reference model, which knows only the real ones.
//! After each step both must agree on the session's state and bytes, and every segment must be translated exactly.
//!
//! `GUIDEWAY_TRACKING_SEEDS` sets the number of connections in each mode and address family.

use std::net::SocketAddr;

use guideway_maglev::hash;
use guideway_plan::node::Protocol;
use guideway_plan::session::SessionState;
use guideway_plan::values::ForwardingMode;

use crate::bed::frames::{IN, OUT, ends, tcp};
use crate::bed::{Node, SEED, client, vip};
use crate::packets::serving;

const CLIENT: usize = 0;
const ENDPOINT: usize = 1;
const STEPS: usize = 30;

#[test]
fn nat_agrees_with_the_model() {
    check(ForwardingMode::Nat);
}

#[test]
fn direct_return_agrees_with_the_model() {
    check(ForwardingMode::DirectReturn);
}

fn check(forwarding: ForwardingMode) {
    let seeds: u32 = std::env::var("GUIDEWAY_TRACKING_SEEDS").map_or(150, |seeds| seeds.parse().expect("a number"));
    for is_ipv4 in [true, false] {
        let node = serving(is_ipv4, Protocol::Tcp, forwarding);
        for seed in 0..seeds {
            let mut connection = Connection::open(&node, forwarding, client(is_ipv4, seed), Random(seed.into(), 0));
            for _ in 0..STEPS {
                connection.step();
                let actual = node.session(connection.client).map(|row| (row.state, row.bytes));
                let expected = connection.model.session(connection.is_nat());
                assert_eq!(actual, expected, "seed {seed}: {:#?}", connection.trace);
                if expected.is_none() {
                    break;
                }
            }
            // A long run would otherwise fill the table.
            connection.abort();
        }
    }
}

/// The seed and a counter.
pub(crate) struct Random(pub(crate) u64, pub(crate) u64);

impl Random {
    pub(crate) fn below(&mut self, bound: u32) -> u32 {
        self.1 += 1;
        let value = hash(SEED, [self.0, self.1].map(u64::to_le_bytes).as_flattened());
        u32::try_from(value % u64::from(bound)).expect("below the bound")
    }

    /// An offset that leads out of any window.
    fn far(&mut self) -> u32 {
        (1 << 24) + self.below(u32::MAX - (1 << 25))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    SynSent,
    SynReceived,
    Open,
    Reset,
}

/// What the two ends have really done. Arrays are indexed by sender.
struct Model {
    phase: Phase,
    next: [u32; 2],
    bytes: [u64; 2],
    has_closed: [bool; 2],
}

impl Model {
    fn session(&self, sees_replies: bool) -> Option<(SessionState, [u64; 2])> {
        let closed = [self.has_closed[CLIENT], self.has_closed[ENDPOINT] && sees_replies];
        let state = match (self.phase, closed) {
            (Phase::Reset, _) | (Phase::Open, [true, true]) => return None,
            (Phase::SynSent | Phase::SynReceived, _) => SessionState::Connecting,
            (Phase::Open, [false, false]) => SessionState::Established,
            (Phase::Open, _) => SessionState::HalfClosed,
        };
        let replies = if sees_replies { self.bytes[ENDPOINT] } else { 0 };
        Some((state, [self.bytes[CLIENT], replies]))
    }

    fn transfer(&mut self, sender: usize, length: u32) {
        self.next[sender] = self.next[sender].wrapping_add(length);
        self.bytes[sender] += u64::from(length);
    }
}

struct Connection<'a> {
    node: &'a Node,
    client: SocketAddr,
    /// With NAT, the source and the endpoint.
    translation: Option<(SocketAddr, SocketAddr)>,
    model: Model,
    random: Random,
    trace: Vec<String>,
}

impl Connection<'_> {
    fn open(node: &Node, forwarding: ForwardingMode, client: SocketAddr, mut random: Random) -> Connection<'_> {
        // Half of the sequence numbers soon wrap around.
        let next = [(); 2].map(|()| match random.below(2) {
            0 => u32::MAX - random.below(3000),
            _ => random.far(),
        });
        let syn = tcp((client, vip(client.is_ipv4()), IN), "S", (next[CLIENT] - 1, None), &[]);
        let translation = ends(&node.forward(&syn)).filter(|_| forwarding == ForwardingMode::Nat);
        let model = Model {
            phase: Phase::SynSent,
            next,
            bytes: [0; 2],
            has_closed: [false; 2],
        };
        Connection {
            node,
            client,
            translation,
            model,
            random,
            trace: Vec::new(),
        }
    }

    fn is_nat(&self) -> bool {
        self.translation.is_some()
    }

    /// Sends a segment whose numbers are offsets from those of a real one, and checks its translation.
    fn send(&mut self, sender: usize, flags: &str, (offset, ack_offset): (u32, Option<u32>), length: u32) {
        let (client, vip, next) = (self.client, vip(self.client.is_ipv4()), self.model.next);
        let (before, after) = match (self.translation, sender == CLIENT) {
            (Some((source, endpoint)), true) => ((client, vip, IN), (source, endpoint, OUT)),
            (Some((source, endpoint)), false) => ((endpoint, source, IN), (vip, client, OUT)),
            (None, true) => ((client, vip, IN), (client, vip, IN)),
            (None, false) => return,
        };
        let ack = ack_offset.map(|offset| next[1 - sender].wrapping_add(offset));
        let numbers = (next[sender].wrapping_add(offset), ack);
        self.trace.push(format!("{sender} {flags} {numbers:?} {length}"));
        let segment = |path| tcp(path, flags, numbers, &vec![7; length as usize]);
        assert_eq!(self.node.forward(&segment(before)), segment(after), "{:#?}", self.trace);
    }

    fn step(&mut self) {
        let is_blind = self.random.below(5) < 2;
        match (self.model.phase, is_blind) {
            (Phase::SynSent, false) => {
                self.send(ENDPOINT, "S", (u32::MAX, Some(0)), 0);
                self.model.phase = Phase::SynReceived;
            }
            (Phase::SynReceived, false) => {
                self.send(CLIENT, "", (0, Some(0)), 0);
                self.model.phase = Phase::Open;
            }
            (Phase::SynSent | Phase::SynReceived, true) => self.disturb_handshake(),
            (Phase::Open, false) => self.converse(),
            (Phase::Open, true) => self.disturb(),
            (Phase::Reset, _) => unreachable!("the connection has ended"),
        }
    }

    fn converse(&mut self) {
        let (sender, length) = (self.random.below(2) as usize, 1 + self.random.below(1000));
        match self.random.below(24) {
            0 if sender == CLIENT || self.is_nat() => {
                self.send(sender, "R", (0, None), 0);
                self.model.phase = Phase::Reset;
            }
            _ if self.model.has_closed[sender] => self.send(sender, "", (0, Some(0)), 0),
            1..=2 => {
                self.send(sender, "F", (0, Some(0)), length - 1);
                self.model.transfer(sender, length - 1);
                self.model.next[sender] = self.model.next[sender].wrapping_add(1);
                self.model.has_closed[sender] = true;
            }
            // A retransmission, or a keepalive.
            3..=5 => self.send(sender, "", (length.wrapping_neg(), Some(0)), length),
            6..=10 => {
                self.send(sender, "", (length, Some(0)), length);
                self.send(sender, "", (0, Some(0)), length);
                self.model.transfer(sender, 2 * length);
                self.send(1 - sender, "", (0, Some(0)), 0);
            }
            _ => {
                self.send(sender, "", (0, Some(0)), length);
                self.model.transfer(sender, length);
            }
        }
    }

    fn disturb_handshake(&mut self) {
        let (near, far) = (1 + self.random.below(60_000), self.random.far());
        match self.random.below(5) {
            // DirectReturn cannot tell these from the real ACK.
            0 if self.is_nat() => self.send(CLIENT, "", (0, Some(far)), 0),
            1 if self.is_nat() => self.send(CLIENT, "", (0, Some(near.wrapping_neg())), 0),
            2 => self.send(ENDPOINT, "", (0, Some(0)), 0),
            3 => self.send(ENDPOINT, "R", (far, Some(near)), 0),
            _ => self.send(CLIENT, "R", (near, None), 0),
        }
    }

    fn disturb(&mut self) {
        let (near, far) = (2 + self.random.below(60_000), self.random.far());
        let flags = ["", "F"][self.random.below(2) as usize];
        match self.random.below(7) {
            0 => self.send(CLIENT, "R", (near.wrapping_neg(), None), 0),
            1 => self.send(ENDPOINT, "R", (near, None), 0),
            // After a FIN, DirectReturn takes a SYN for a new connection.
            2 if self.is_nat() || !self.model.has_closed[CLIENT] => self.send(CLIENT, "S", (far, None), 0),
            3 => self.send(CLIENT, flags, (far, Some(0)), 10),
            4 => self.send(CLIENT, flags, (near, Some(far)), 10),
            5 if self.is_nat() && !self.model.has_closed[CLIENT] => {
                self.send(CLIENT, "", (near - 1, Some(0)), 1);
                self.send(CLIENT, "R", (near, None), 0);
            }
            _ => self.send(CLIENT, "R", (near, None), 0),
        }
    }

    fn abort(&mut self) {
        if self.model.session(self.is_nat()).is_some() {
            self.send(CLIENT, "R", (0, None), 0);
            assert_eq!(self.node.session(self.client), None, "{:#?}", self.trace);
        }
    }
}
