//! What the program did with a traced packet, from the counters and flow flags that it changed. Pure.

use std::net::SocketAddr;

use guideway_plan::trace::{Packet, PacketKind, Peer, Step};

use crate::abi::{self, Counter, FROM_ENDPOINT, TraceEvent, flag, mode, trace};
use crate::tables::WHYS;

/// The steps of one packet, in order.
pub(crate) fn steps(event: &TraceEvent) -> Vec<Step> {
    let mut steps = Vec::new();
    if event.has_counted(Counter::CookiesAccepted) {
        steps.push(Step::CookieAccepted);
    }
    let progress = progress(event);
    let verdict = match event.action {
        // The program hides the refusal from the client, whose retransmission goes to another endpoint.
        trace::TC_ACT_SHOT if matches!(progress, Some(Step::ConnectFailed(_))) => None,
        trace::TC_ACT_SHOT => Some(Step::Dropped(drop_reason(event).to_owned())),
        trace::TC_ACT_UNSPEC => Some(Step::Passed),
        _ if event.has_counted(Counter::CookiesSent) => Some(Step::CookieSent),
        _ if event.has_counted(Counter::ChallengeAcks) || event.has_counted(Counter::FragmentsHeld) => {
            Some(Step::Dropped(drop_reason(event).to_owned()))
        }
        _ if event.has_counted(Counter::SecondChances) => Some(Step::SecondChance),
        _ if event.has_counted(Counter::Stateless) => Some(Step::Stateless),
        _ => progress.is_none().then_some(Step::Forwarded),
    };
    steps.extend(progress.into_iter().chain(verdict));
    steps
}

pub(crate) fn packet(event: &TraceEvent) -> Packet {
    Packet {
        from: if event.direction as usize == FROM_ENDPOINT {
            Peer::Endpoint
        } else {
            Peer::Client
        },
        kind: match event.kind {
            trace::LATER_FRAGMENT => PacketKind::Fragment,
            trace::ICMP_ERROR => PacketKind::IcmpError,
            trace::INVALID_HEADERS => PacketKind::Malformed,
            _ if event.is_tcp() => PacketKind::Segment(event.tcp_flags.to_le_bytes()[0]),
            _ => PacketKind::Datagrams(event.segments.max(1)),
        },
        bytes: event.payload.into(),
    }
}

pub(crate) fn endpoint(event: &TraceEvent) -> Option<SocketAddr> {
    let (client, endpoint) = (&event.mapping.client, event.mapping.reply.source());
    if event.has_counted(Counter::Stateless) {
        return Some(SocketAddr::new(endpoint.ip(), client.destination().port()));
    }
    event.has_flow().then_some(endpoint)
}

/// The packet's effect on its flow.
fn progress(event: &TraceEvent) -> Option<Step> {
    let (mapping, before, after) = (&event.mapping, event.flags_before, event.flags_after);
    if event.is_new_flow != 0 {
        return Some(Step::Selected {
            why: *WHYS.get(mapping.why_index())?,
            attempt: mapping.tries,
            source: (mapping.mode == mode::NAT).then(|| mapping.reply.destination()),
        });
    }
    let (set, cleared) = (after & !before, if after == 0 { 0 } else { before & !after });
    if set & flag::REFUSED != 0 {
        return Some(Step::ConnectFailed("refused".to_owned()));
    }
    let is_established = if event.is_tcp() {
        before & flag::UNVERIFIED_ACK == 0 && (cleared & flag::HALF_OPEN) | (set & flag::UNVERIFIED_ACK) != 0
    } else {
        set & flag::SEEN[FROM_ENDPOINT] != 0
    };
    is_established.then_some(Step::Established)
}

fn drop_reason(event: &TraceEvent) -> &'static str {
    let is_reason = |counter: Counter| {
        counter <= Counter::Conflict
            || counter >= Counter::CongestionMarked
            || (Counter::ClientPortConflict..=Counter::FragmentsHeld).contains(&counter)
    };
    let mut counters = Counter::ALL.into_iter();
    match counters.find(|(counter, _)| is_reason(*counter) && event.has_counted(*counter)) {
        Some((_, label)) => label,
        None if event.flags_before & flag::ABORTED != 0 => "session_closed",
        None if event.flags_before & flag::HALF_OPEN != 0 => "handshake_pending",
        None => "stale_connection",
    }
}

impl TraceEvent {
    /// Whether the packet had a flow, or has got one.
    pub(crate) fn has_flow(&self) -> bool {
        self.mapping.mode != 0
    }

    fn is_tcp(&self) -> bool {
        self.mapping.client.protocol == abi::TCP
    }

    fn has_counted(&self, counter: Counter) -> bool {
        self.counters & (1 << counter as u32) != 0
    }
}
