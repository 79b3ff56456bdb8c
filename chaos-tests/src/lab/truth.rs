//! The truth oracle: the API's sessions match what the workload's clients saw. It runs after every step of a scenario on a [`Site`].
//!
//! A connection is *complete* if its client got data, read the FIN, had no error and has closed its socket.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use serde_json::Value;

use super::site::Site;
use crate::wait;
use crate::workload::record::{self, Record, Side, Transport};

const OWN: &str = "/apis/guideway.dev/v1alpha1";

/// The TCP clients by their address; `None` for an address that several have used.
pub type Clients = BTreeMap<SocketAddr, Option<Record>>;

/// The clients of this process, of which only those since a time are judged.
pub fn clients(since: SystemTime) -> Clients {
    let mut clients = Clients::new();
    for record in record::select(|record| (record.side, record.transport) == (Side::Client, Transport::Tcp)) {
        let is_judged = record.opened >= since && !clients.contains_key(&record.local);
        clients.insert(record.local, is_judged.then_some(record));
    }
    clients
}

fn client_of<'a>(clients: &'a Clients, session: &Value) -> Option<&'a Record> {
    let address = session["spec"]["client"].as_str()?.parse().ok()?;
    clients
        .get(&address)?
        .as_ref()
        .filter(|_| session["spec"]["protocol"] == "TCP")
}

fn is_complete(client: &Record) -> bool {
    client.has_ended && client.received_bytes > 0 && client.error.is_none() && client.closed.is_some()
}

/// The listed sessions that no longer exist: they are complete, or still connecting for a client that has gone.
pub fn ghosts(clients: &Clients, sessions: &[Value]) -> Vec<String> {
    let is_ghost = |session: &&Value| {
        let is_connecting = session["status"]["state"] == "Connecting";
        client_of(clients, session)
            .is_some_and(|client| is_complete(client) || (is_connecting && client.closed.is_some()))
    };
    sessions
        .iter()
        .filter(is_ghost)
        .map(|session| format!("still listed: {session}"))
        .collect()
}

/// The ClosedSessions of complete connections that have an error or other bytes. A node that was killed at `last_kill` has taken the
/// latest byte counts of the connections before that with it.
pub fn misreported(clients: &Clients, closed: &[Value], last_kill: Option<SystemTime>) -> Vec<String> {
    let violation = |session: &Value| {
        let (client, status) = (
            client_of(clients, session).filter(|client| is_complete(client))?,
            &session["status"],
        );
        // A client that the workload does not record may have had the address before.
        let closed_at = status["closedAt"]
            .as_str()?
            .parse::<jiff::Timestamp>()
            .ok()?
            .as_second();
        let closed_at = SystemTime::UNIX_EPOCH + Duration::from_secs(closed_at.unsigned_abs());
        let has_bytes =
            |field: &str, seen: usize| status[field].as_u64().is_none_or(|reported| reported == seen as u64);
        let has_all_bytes =
            has_bytes("bytesFromEndpoint", client.received_bytes) && has_bytes("bytesFromClient", client.sent_bytes);
        let is_true = status["error"] == false && (has_all_bytes || last_kill >= Some(client.opened));
        (!is_true && closed_at + Duration::from_secs(1) >= client.opened).then(|| format!("{session} for {client:?}"))
    };
    closed.iter().filter_map(violation).collect()
}

impl Site {
    /// Panics if the reports of the connections since a time are wrong.
    pub fn assert_truth(&self, since: SystemTime) {
        let (clients, Some(node)) = (clients(since), self.lab.running().first().copied()) else {
            return;
        };
        if clients.values().flatten().all(|client| client.closed.is_none()) {
            return;
        }
        let list = |plural: &str| self.lab.api(node).list(&format!("{OWN}/{plural}"), 1000);
        wait::until("the sessions that have ended leave the list", || {
            ghosts(&clients, &list("sessions")?).pop().map_or(Ok(()), Err)
        });
        if clients.values().flatten().any(is_complete) {
            let closed = wait::until("the closed sessions", || list("closedsessions"));
            let wrong = misreported(&clients, &closed, self.lab.last_kill);
            assert!(
                wrong.is_empty(),
                "{} are misreported, such as {}",
                wrong.len(),
                wrong[0]
            );
        }
    }
}
