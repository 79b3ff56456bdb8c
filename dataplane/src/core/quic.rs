//! What a load balancer can read of QUIC: headers, connection IDs, and the ClientHello in Initial packets.

mod flow_ids;
mod handshakes;
mod header;
mod initial;
pub(crate) mod reset_filter;

pub use self::flow_ids::FlowIds;
pub use self::handshakes::{Abandoned, Handshakes, Progress};
pub(crate) use self::header::PacketType;
pub use self::header::{ConnectionId, Header, LongHeader, MIN_INITIAL_BYTES};
pub use self::initial::{CryptoStream, InitialError, payload_frames};

#[cfg(test)]
mod tests;
