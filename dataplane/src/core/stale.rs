//! Detects stale flow entries: those that a client has left behind on this node, and whose flow has since changed its
//! endpoint on another node.
//!
//! ECMP or a floating address moves a client between living nodes, and the node that it leaves keeps its entry until
//! the idle timeout. If the client came back to that entry, it would go back to the old endpoint.
//!
//! The evidence is in the pins. A node pins a flow whenever the tables, or another node's pin, would send it elsewhere,
//! and holds are numbered in log order. So an entry remembers the newest serial at its client's last datagram. A later
//! hold of another node shows that the flow has been there since.

use std::net::SocketAddr;
use std::time::Duration;

use guideway_plan::pin::{Holder, PinKey, Pins};
use guideway_plan::plan::{EndpointPhase, KeyKind, Pool};

/// An entry whose client has sent within this time is in use, whatever other nodes hold.
pub const QUIET: Duration = Duration::from_secs(1);

/// A flow entry of this node.
#[derive(Clone, Copy, Debug)]
pub struct FlowEntry {
    /// Its key in its pool.
    pub key: PinKey,
    /// The kind of the key.
    pub kind: KeyKind,
    /// The flow's endpoint.
    pub endpoint: SocketAddr,
    /// Time since its client's last datagram.
    pub quiet: Duration,
    /// [`Pins::last_serial`] at that datagram.
    pub pin_serial: u64,
}

/// Whether an entry of the node `own` must not be used again, so that its client's next datagram chooses again.
///
/// Past a drain's deadline the other node may close the flow at any moment, and the client may be back before that
/// node's next pin is committed. So there it is enough that the flow has been elsewhere. Under client-IP affinity flows
/// have no pins that could show it, and silence must do.
pub fn is_stale(entry: &FlowEntry, pool: &Pool, pins: &Pins, own: Holder) -> bool {
    if entry.quiet < QUIET {
        return false;
    }
    let is_closing = || {
        pool.entry(entry.endpoint)
            .and_then(|position| pool.endpoint_phase(position))
            == Some(EndpointPhase::Closing)
    };
    match entry.kind {
        KeyKind::Relayed => false,
        KeyKind::Client => is_closing(),
        KeyKind::Flow if entry.pin_serial == pins.last_serial() => false,
        KeyKind::Flow => pins.holds_of(&entry.key).iter().any(|hold| {
            hold.holder != own && hold.serial > entry.pin_serial && (hold.endpoint != entry.endpoint || is_closing())
        }),
    }
}

/// Whether another node has just contradicted a pin of `own`. The entry behind that pin may be stale, and while the pin
/// lasts it hides the newer one from third nodes.
pub fn has_new_conflict(pins: &Pins, before: &Pins, own: Holder) -> bool {
    let conflicts = |key| {
        pins.held(&key, own)
            .is_some_and(|endpoint| pins.is_disputed(&key, endpoint))
    };
    pins.holds_by(own) > 0 && pins.differing(before).any(conflicts)
}

/// The pin to follow for a flow that has lost its endpoint. A hold of `own` is that flow's, and is being released.
pub fn pinned_by_others(pins: &Pins, key: &PinKey, own: Holder) -> Option<SocketAddr> {
    let holds = pins.holds_of(key);
    holds.iter().find(|hold| hold.holder != own).map(|hold| hold.endpoint)
}
