//! Compares the logs and the tables with what the connections did.

use super::connection::Connection;
use super::node::Node;
use crate::abi::{FROM_CLIENT, mode};
use crate::lifecycle::End;
use crate::session::Reason;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Violation {
    NotLogged,
    LoggedTwice,
    WrongReason,
    /// A count exceeds the truth, or differs from it without a fault.
    Miscounted,
    StillListed,
    EndedAlive,
    /// A live connection's packets find no flow.
    Stuck,
}

/// With the history of the connection.
pub(super) type Failure = (Violation, String);

pub(super) fn failure(violation: Violation, connection: &Connection) -> Failure {
    let Connection {
        reason, bytes, history, ..
    } = connection;
    (
        violation,
        format!("a connection with {reason:?} and {bytes:?}:\n{}", history.join("\n")),
    )
}

/// Whether a node may close the connection's flow now.
pub(super) fn may_end(connection: &Connection, mode: u8) -> bool {
    connection.is_killed || connection.is_closing() || (mode == mode::DIRECT_RETURN && connection.has_client_closed())
}

/// `is_exact` says that no node has failed.
pub(super) fn check(connections: &[Connection], nodes: &[&Node], mode: u8, is_exact: bool) -> Result<(), Failure> {
    assert!(connections.len() > 100, "the run has too few connections");
    for (id, connection) in (0..).zip(connections) {
        let is_left = nodes
            .iter()
            .filter_map(|node| node.table.get(&id))
            .any(|(flow, life)| life.is_listed() || flow.is_open());
        let violation = match connection.lines.len() {
            _ if !connection.has_ended() => Some(Violation::Stuck),
            _ if is_left => Some(Violation::StillListed),
            0 if is_exact || !connection.is_lost => Some(Violation::NotLogged),
            2.. if is_exact => Some(Violation::LoggedTwice),
            _ => connection
                .lines
                .iter()
                .find_map(|line| check_line(line, connection, mode, is_exact)),
        };
        violation.map_or(Ok(()), |violation| Err(failure(violation, connection)))?;
    }
    Ok(())
}

fn check_line(line: &End, connection: &Connection, mode: u8, is_exact: bool) -> Option<Violation> {
    let (reason, bytes) = match (mode, connection.reason) {
        (mode::NAT, reason) => (reason, connection.bytes),
        (_, Reason::BackendFin) => (Reason::ClientFin, [connection.bytes[FROM_CLIENT], 0]),
        (_, reason) => (reason, [connection.bytes[FROM_CLIENT], 0]),
    };
    let is_killed = line.reason == Reason::Killed && connection.is_killed;
    let exceeds = line.bytes.iter().zip(bytes).any(|(logged, truth)| *logged > truth);
    if exceeds || (is_exact && !is_killed && line.bytes != bytes) {
        return Some(Violation::Miscounted);
    }
    let is_true = line.reason == reason || is_killed || (line.reason == Reason::EndNotSeen && !is_exact);
    (!is_true).then_some(Violation::WrongReason)
}
