//! The truth oracle: the API's sessions match what the workload's clients saw. It runs after every step of a lab scenario, and at the end
//! of a chaos run. [`Lab::cut_power`] has its part about lost connections.
//!
//! A connection is *complete* if its client got data, read the FIN, had no error and has closed its socket.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::{Duration, Instant, SystemTime};

use serde_json::Value;

use super::Lab;
use crate::api::Api;
use crate::wait;
use crate::workload::record::{self, Record, Side, Transport};

pub(super) const OWN: &str = "/apis/guideway.dev/v1alpha1";

/// A route that has failed every client for this long must not be healthy.
const OUTAGE: Duration = Duration::from_secs(15);

/// A node reads its clock once for many events, and may be descheduled among them.
const CLOCK_LAG: Duration = Duration::from_secs(1);

/// Durations that end at the next sweep of the flow table are too long by twice this, at the median.
const MEDIAN_EXCESS: Duration = Duration::from_millis(50);
const MIN_SAMPLES: usize = 20;

/// The reasons for which an operator has a session reset, although it has survived its node.
const INTENDED: [&str; 5] = ["rebalanced", "drained", "killed", "banned", "endpoint_down"];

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

/// The ClosedSessions of complete connections, each with its client.
fn completed<'a>(clients: &'a Clients, closed: &'a [Value]) -> impl Iterator<Item = (&'a Value, &'a Record)> {
    closed.iter().filter_map(|session| {
        let client = client_of(clients, session).filter(|client| is_complete(client))?;
        // A client that the workload does not record may have had the address before.
        let closed_at = session["status"]["closedAt"]
            .as_str()?
            .parse::<jiff::Timestamp>()
            .ok()?;
        let closed_at = SystemTime::UNIX_EPOCH + Duration::from_millis(closed_at.as_millisecond().try_into().ok()?);
        (closed_at + Duration::from_secs(1) >= client.opened).then_some((session, client))
    })
}

fn duration(session: &Value) -> Duration {
    Duration::from_millis(session["status"]["durationMilliseconds"].as_u64().unwrap_or(0))
}

fn summary(session: &Value, client: &Record) -> String {
    let (spec, status) = (&session["spec"], &session["status"]);
    let reported = [
        "closeReason",
        "error",
        "bytesFromClient",
        "bytesFromEndpoint",
        "durationMilliseconds",
    ]
    .map(|field| &status[field]);
    let (route, reported) = (&spec["route"], serde_json::json!(reported));
    format!(
        "{route}: {reported}, but the client counted {} and {} bytes",
        client.sent_bytes, client.received_bytes
    )
}

/// The ClosedSessions of complete connections that have an error, other bytes, or a shorter duration than their client saw. A node that was
/// killed at `last_kill` has taken the latest byte counts of the connections before that with it. Of an end that no node saw, the counts are
/// lower bounds.
pub fn misreported(clients: &Clients, closed: &[Value], last_kill: Option<SystemTime>) -> Vec<String> {
    let is_true = |(session, client): &(&Value, &Record)| {
        let status = &session["status"];
        let counts = [
            ("bytesFromEndpoint", client.received_bytes),
            ("bytesFromClient", client.sent_bytes),
        ];
        let order = counts.map(|(field, seen)| {
            status[field]
                .as_u64()
                .map_or(Ordering::Equal, |reported| reported.cmp(&(seen as u64)))
        });
        if status["closeReason"] == "end_not_seen" {
            return status["error"] == false && !order.contains(&Ordering::Greater);
        }
        let has_all_bytes = order == [Ordering::Equal; 2];
        let active =
            (client.last_write.zip(client.first_read)).and_then(|(last, first)| last.duration_since(first).ok());
        status["error"] == false
            && (has_all_bytes || last_kill >= Some(client.opened))
            && duration(session) + CLOCK_LAG >= active.unwrap_or_default()
    };
    let wrong = completed(clients, closed).filter(|pair| !is_true(pair));
    wrong
        .map(|(session, client)| format!("{}; {session} for {client:?}", summary(session, client)))
        .collect()
}

/// The violation, if most complete connections are reported as longer than their clients had them open.
pub fn overlong(clients: &Clients, closed: &[Value]) -> Option<String> {
    let excess = |(session, client): (&Value, &Record)| {
        let open = client.closed?.duration_since(client.opened).ok()?;
        Some(duration(session).saturating_sub(open))
    };
    let mut excesses = Vec::from_iter(completed(clients, closed).filter_map(excess));
    excesses.sort_unstable();
    let median = *excesses
        .get(excesses.len() / 2)
        .filter(|_| excesses.len() >= MIN_SAMPLES)?;
    (median > MEDIAN_EXCESS).then(|| format!("durations are {median:?} too long at the median of {}", excesses.len()))
}

/// The sessions of a node as they were listed before it lost power.
#[derive(Clone, Debug)]
pub struct Forecast {
    /// The listed Sessions.
    pub sessions: Vec<Value>,
    /// When the power was off.
    pub cut: SystemTime,
}

/// The sessions whose `SURVIVES` was wrong: one that should have survived was reset, or one that should not have went on to its end.
pub fn mispredicted(clients: &Clients, forecast: &Forecast) -> Vec<String> {
    let is_wrong = |session: &&Value| {
        let survival = &session["status"]["survival"];
        client_of(clients, session).is_some_and(|client| match survival["survives"].as_bool() {
            Some(true) => client.error == Some(ErrorKind::ConnectionReset),
            Some(false) => {
                survival["reason"] != "HandoverPending" && is_complete(client) && client.last_write > Some(forecast.cut)
            }
            None => false,
        })
    };
    let wrong = forecast.sessions.iter().filter(is_wrong);
    wrong.map(|session| format!("wrong survival: {session}")).collect()
}

/// The ports whose latest clients have all failed, for `OUTAGE` or longer. `records` are in order.
pub fn failing_ports(records: &[Record]) -> BTreeSet<u16> {
    let mut outages = BTreeMap::<u16, (SystemTime, SystemTime)>::new();
    for record in records {
        if record.received_bytes > 0 {
            outages.remove(&record.peer.port());
        } else if record.error.is_some() {
            let outage = outages.entry(record.peer.port());
            outage.or_insert((record.opened, record.opened)).1 = record.opened;
        }
    }
    outages.retain(|_, (first, last)| *last >= *first + OUTAGE);
    outages.into_keys().collect()
}

/// The routes of the Gateways on these ports that are reported as healthy.
pub fn healthy_routes(api: &Api, ports: &BTreeSet<u16>) -> Result<Vec<String>, String> {
    let list = |plural: &str| api.list(&format!("/apis/gateway.networking.k8s.io/v1/{plural}"), 1000);
    let items = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let has_port = |listener: &Value| ports.iter().any(|port| listener["port"] == *port);
    let mut gateways = list("gateways")?;
    gateways.retain(|gateway| items(&gateway["spec"]["listeners"]).iter().any(has_port));
    let is_healthy = |parent: &Value| {
        let says_so = |condition: &Value| condition["type"] == "guideway.dev/Healthy" && condition["status"] == "True";
        (gateways.iter()).any(|gateway| gateway["metadata"]["name"] == parent["parentRef"]["name"])
            && items(&parent["conditions"]).iter().any(says_so)
    };
    let routes = [list("tcproutes")?, list("tlsroutes")?].concat().into_iter();
    let healthy = routes.filter(|route| items(&route["status"]["parents"]).iter().any(is_healthy));
    Ok(healthy
        .map(|route| format!("healthy while it fails: {route}"))
        .collect())
}

/// The wrong reports of the connections since a time. It waits for those that only lag.
pub fn violations(api: &Api, since: SystemTime, last_kill: Option<SystemTime>) -> Vec<String> {
    let is_recent_client =
        |record: &Record| (record.side, record.transport) == (Side::Client, Transport::Tcp) && record.opened >= since;
    let failing = failing_ports(&record::select(is_recent_client));
    if !failing.is_empty() {
        wait::until("the failing routes are reported", || {
            healthy_routes(api, &failing)?.pop().map_or(Ok(()), Err)
        });
    }
    wrong_sessions(api, since, last_kill)
}

/// The part of [`violations`] that needs no quorum.
fn wrong_sessions(api: &Api, since: SystemTime, last_kill: Option<SystemTime>) -> Vec<String> {
    let (clients, recorded) = (clients(since), Instant::now());
    let list = |plural: &str| api.list(&format!("{OWN}/{plural}"), 1000);
    if clients.values().flatten().any(|client| client.closed.is_some()) {
        wait::until("the sessions that have ended leave the list", || {
            // Clients that go on connecting reuse the ports of recorded ones.
            let (elapsed, mut sessions) = (recorded.elapsed().as_secs(), list("sessions")?);
            sessions.retain(|session| session["status"]["ageSeconds"].as_u64() >= Some(elapsed));
            ghosts(&clients, &sessions).pop().map_or(Ok(()), Err)
        });
    }
    if !clients.values().flatten().any(is_complete) {
        return Vec::new();
    }
    let closed = wait::until("the closed sessions", || list("closedsessions"));
    // Again, because a client that has connected meanwhile may have reused a port.
    let clients = self::clients(since);
    let mut wrong = misreported(&clients, &closed, last_kill);
    wrong.extend(overlong(&clients, &closed));
    wrong
}

impl Lab {
    /// Panics if the reports of the connections since a time are wrong.
    pub fn assert_truth(&self, since: SystemTime) {
        let Some(node) = self.running().first().copied() else {
            return;
        };
        let has_quorum = 2 * self.running().len() > self.members().len();
        let check = if has_quorum { violations } else { wrong_sessions };
        let mut wrong = check(&self.api(node), since, self.last_kill);
        if let Some(forecast) = self.forecast.as_ref().filter(|forecast| forecast.cut >= since) {
            let (mut clients, api) = (clients(since), self.api(node));
            if !mispredicted(&clients, forecast).is_empty() {
                let closed = wait::until("the closed sessions", || {
                    api.list(&format!("{OWN}/closedsessions"), 1000)
                });
                let intended = closed.iter().filter(|session| {
                    INTENDED
                        .iter()
                        .any(|reason| session["status"]["closeReason"] == *reason)
                });
                for client in intended.filter_map(|session| session["spec"]["client"].as_str()?.parse().ok()) {
                    clients.remove(&client);
                }
            }
            wrong.extend(mispredicted(&clients, forecast));
        }
        assert!(
            wrong.is_empty(),
            "{} are misreported, such as {}",
            wrong.len(),
            wrong[0]
        );
    }
}
