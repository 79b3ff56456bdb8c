//! The columns of `TrafficStats` and `ClosedSession`.

use std::time::Duration;

use serde_json::Value;

use super::Column;
use super::cells::{age, items, plain, short_list, text};
use super::kinds::{NAME, column, wide};

/// Columns of `TrafficStats`.
pub(super) static TRAFFIC_STATS: &[Column] = &[
    NAME,
    column("State", "Whether new sessions can be served.", |object| {
        text(object, "/status/state")
    }),
    column("Active", "Open sessions.", |object| total(object, "activeSessions")),
    column("Sessions", "Sessions since the nodes started.", |object| {
        total(object, "sessions")
    }),
    column("Rate", "New sessions per second.", |object| {
        total(object, "rates/sessions")
    }),
    column("Errors", "Sessions that ended with an error.", |object| {
        total(object, "errors")
    }),
    column("Connect-Failures", "Failed connection attempts.", |object| {
        total(object, "connectFailures")
    }),
    wide("Retries", "Redispatches to another endpoint.", |object| {
        total(object, "retries")
    }),
    wide("Denials", "Sessions refused by an ACL or a limit.", |object| {
        total(object, "denials")
    }),
    wide("Timeouts", "Sessions ended by a timeout.", |object| {
        total(object, "timeouts")
    }),
    wide("Resets", "Sessions reset by either side.", |object| {
        total(object, "resets")
    }),
    wide(
        "Response-P90-Us",
        "90th percentile of the response time, in microseconds.",
        |object| total(object, "responseTime/p90Microseconds"),
    ),
];

/// Columns of `ClosedSession`.
pub(super) static CLOSED_SESSION: &[Column] = &[
    NAME,
    column("Ended", "Time since the session ended.", age),
    column("Client", "Address of the client.", |object| {
        text(object, "/spec/client")
    }),
    column("Route", "Route of the session.", |object| text(object, "/spec/route")),
    column("Endpoint", "The last endpoint that was tried.", |object| {
        text(object, "/spec/endpoint")
    }),
    column("Reason", "The close reason.", |object| {
        text(object, "/status/closeReason")
    }),
    wide("Node", "Node that handled the session.", |object| {
        text(object, "/spec/node")
    }),
    wide("Tries", "Connection attempts.", |object| text(object, "/status/tries")),
    wide("Failed-Endpoints", "Endpoints that failed the session.", |object| {
        short_list(items(object, "/status/failedEndpoints").map(plain))
    }),
    wide("Source", "The address that the endpoint saw as its client.", |object| {
        text(object, "/status/sourceAddress")
    }),
    column("Time", "When the session ended.", |object| {
        text(object, "/status/closedAt")
    }),
    column("Duration", "Time from the accept to the end.", |object| {
        let took = object["status"]["durationMilliseconds"].as_u64();
        Value::from(format!("{:?}", Duration::from_millis(took.unwrap_or_default())))
    }),
    column("Response", "The longest response time of the endpoint.", |object| {
        let took = object["status"]["performance"]["responseMicroseconds"].as_u64();
        Value::from(took.map_or_else(
            || "<none>".to_owned(),
            |took| format!("{:.1?}", Duration::from_micros(took)),
        ))
    }),
    wide("Server", "Name of the endpoint's server.", |object| {
        text(object, "/spec/server")
    }),
];

fn total(object: &Value, field: &str) -> Value {
    text(object, &format!("/status/total/{field}"))
}
