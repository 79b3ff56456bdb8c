//! The client and the endpoint of one TCP connection.

use std::collections::VecDeque;

use super::Random;
use crate::abi::{FROM_CLIENT, FROM_ENDPOINT};
use crate::lifecycle::End;
use crate::session::Reason;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Syn,
    Data(u32),
    Fin,
    /// An application's reset.
    Abort,
    /// The reset of a host without the connection.
    NoSocket,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Segment {
    pub(super) direction: usize,
    pub(super) kind: Kind,
    pub(super) sequence: u32,
    pub(super) ack: u32,
}

#[derive(Debug)]
pub(super) struct Connection {
    /// The segments to come, each after a pause.
    script: VecDeque<(i64, usize, Kind)>,
    pub(super) due: i64,
    pub(super) next: [u32; 2],
    pub(super) bytes: [u64; 2],
    /// How it ends, unless Guideway closes it.
    pub(super) reason: Reason,
    /// Whether its client would answer from TIME-WAIT once it has ended.
    pub(super) has_time_wait: bool,
    /// Whether a user has asked to close it.
    pub(super) is_killed: bool,
    /// Whether it has gone with the only node that knew it.
    pub(super) is_lost: bool,
    pub(super) lines: Vec<End>,
    /// For the message of a failure.
    pub(super) history: Vec<String>,
}

impl Connection {
    /// Most are short. Some pause for seconds, and so outlast a disruption.
    pub(super) fn new(random: &mut Random, now: i64) -> Connection {
        let (client, endpoint, ack) = (FROM_CLIENT, FROM_ENDPOINT, Kind::Data(0));
        let longest_pause = random.pick(&[20, 20, 200, 900, 9000]);
        let mut script = vec![(0, client, Kind::Syn), (0, endpoint, Kind::Syn), (0, client, ack)];
        for _ in 0..=random.below(3) {
            script.push((
                random.milliseconds(0, longest_pause),
                client,
                Kind::Data(1 + random.below(500)),
            ));
            script.push((
                random.milliseconds(0, 100),
                endpoint,
                Kind::Data(1 + random.below(90_000)),
            ));
            script.push((0, client, ack));
        }
        let reason = random.pick(&[
            Reason::ClientFin,
            Reason::ClientFin,
            Reason::BackendFin,
            Reason::ClientRst,
            Reason::BackendRst,
        ]);
        let (first, pause) = (
            usize::from(matches!(reason, Reason::BackendFin | Reason::BackendRst)),
            random.milliseconds(0, longest_pause),
        );
        match reason {
            Reason::ClientRst | Reason::BackendRst => script.push((pause, first, Kind::Abort)),
            _ => script.extend([
                (pause, first, Kind::Fin),
                (0, 1 - first, ack),
                (random.milliseconds(0, 300), 1 - first, Kind::Fin),
                (0, first, ack),
            ]),
        }
        Connection {
            script: script.into(),
            due: now,
            next: [1 + random.below(u32::MAX), 1 + random.below(u32::MAX)],
            bytes: [0; 2],
            reason,
            has_time_wait: reason == Reason::ClientFin,
            is_killed: false,
            is_lost: false,
            lines: Vec::new(),
            history: Vec::new(),
        }
    }

    /// With DirectReturn no node ever sees the endpoint's reset, so its connections end otherwise.
    pub(super) fn is_visible_without_replies(&self) -> bool {
        self.reason != Reason::BackendRst
    }

    pub(super) fn has_ended(&self) -> bool {
        self.script.is_empty()
    }

    /// Whether no more than the last acknowledgement is to come.
    pub(super) fn is_closing(&self) -> bool {
        self.script.iter().all(|(_, _, kind)| *kind == Kind::Data(0))
    }

    pub(super) fn has_client_closed(&self) -> bool {
        !(self.script.iter())
            .any(|(_, direction, kind)| *direction == FROM_CLIENT && matches!(kind, Kind::Fin | Kind::Abort))
    }

    pub(super) fn segment(&self, direction: usize, kind: Kind) -> Segment {
        Segment {
            direction,
            kind,
            sequence: self.next[direction],
            ack: self.next[1 - direction],
        }
    }

    pub(super) fn next_segment(&self) -> Option<Segment> {
        self.script
            .front()
            .map(|(_, direction, kind)| self.segment(*direction, *kind))
    }

    /// The next segment has arrived.
    pub(super) fn advance(&mut self, now: i64) {
        let (_, direction, kind) = self.script.pop_front().expect("a segment");
        let numbers = match kind {
            Kind::Syn | Kind::Fin => 1,
            Kind::Data(bytes) => {
                self.bytes[direction] += u64::from(bytes);
                bytes
            }
            Kind::Abort | Kind::NoSocket => 0,
        };
        self.next[direction] = self.next[direction].wrapping_add(numbers);
        self.due = now + self.script.front().map_or(0, |(pause, ..)| *pause);
    }

    /// Both hosts forget it.
    pub(super) fn abort(&mut self) {
        self.script.clear();
        self.has_time_wait = false;
    }
}
