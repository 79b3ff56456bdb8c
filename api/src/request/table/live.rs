//! The columns of runtime resources: events, sessions, pins, drains and reviews.

use serde_json::Value;

use super::Column;
use super::age::human;
use super::cells::{age, items, plain, short_list, socket, text, until};
use super::kinds::{AGE, NAME, column, wide};

/// Columns of `Event`, as Kubernetes has them.
pub(super) static EVENT: &[Column] = &[
    column("Last Seen", "Time since the event last occurred.", age),
    column("Type", "Normal or Warning.", |object| text(object, "/type")),
    column("Reason", "Machine-readable reason.", |object| text(object, "/reason")),
    column("Object", "The object that the event is about.", |object| {
        let about = &object["involvedObject"];
        Value::from(format!(
            "{}/{}",
            plain(&about["kind"]).to_lowercase(),
            plain(&about["name"])
        ))
    }),
    column("Message", "Human-readable description.", |object| {
        text(object, "/message")
    }),
];

/// Columns of `AuditRecord`, with absolute times instead of ages.
pub(super) static AUDIT_RECORD: &[Column] = &[
    column("Time", "When the entry was written.", |object| text(object, "/time")),
    column("User", "Who.", |object| text(object, "/user")),
    column("Verb", "The audited action.", |object| {
        let verb = if object["verb"].is_string() { "/verb" } else { "/event" };
        text(object, verb)
    }),
    column("Object", "Target of the action.", |object| {
        let parts = ["resource", "namespace", "name"].map(|part| plain(&object[part]));
        let parts: Vec<&str> = parts
            .iter()
            .map(String::as_str)
            .filter(|part| !part.is_empty())
            .collect();
        Value::from(if parts.is_empty() {
            plain(&object["path"])
        } else {
            parts.join("/")
        })
    }),
    column("Outcome", "Outcome of the request.", |object| text(object, "/outcome")),
    column("Node", "Node that wrote the entry.", |object| text(object, "/node")),
    wide("Source", "Address and port of the client.", |object| {
        text(object, "/source")
    }),
    wide("Code", "HTTP status code of the response.", |object| {
        text(object, "/code")
    }),
    wide("Message", "Error message of the request.", |object| {
        text(object, "/message")
    }),
];

/// Columns of `Session`.
pub(super) static SESSION: &[Column] = &[
    NAME,
    column("Node", "Node that handles the session.", |object| {
        text(object, "/spec/node")
    }),
    column("Proto", "TCP or UDP.", |object| text(object, "/spec/protocol")),
    column("Client", "Address and port of the client.", |object| {
        text(object, "/spec/client")
    }),
    column(
        "Listener",
        "Gateway and listener that accepted the session.",
        |object| {
            let listener = &object["spec"]["listener"];
            Value::from(format!("{}/{}", plain(&listener["gateway"]), plain(&listener["name"])))
        },
    ),
    column("Route", "Route of the session.", |object| text(object, "/spec/route")),
    column("Endpoint", "Endpoint of the session.", |object| {
        text(object, "/spec/endpoint")
    }),
    column(
        "State",
        "State of the session, or its close reason.",
        |object| match object.pointer("/status/closeReason") {
            Some(reason) => Value::from(format!("Closed: {}", plain(reason))),
            None => text(object, "/status/state"),
        },
    ),
    column("Age", "Time since the session was accepted.", |object| {
        seconds(object, "/status/ageSeconds")
    }),
    column("In", "Bytes received from the client.", |object| {
        bytes(object, "/status/bytesFromClient")
    }),
    column("Out", "Bytes received from the endpoint.", |object| {
        bytes(object, "/status/bytesFromEndpoint")
    }),
    wide("SNI", "SNI server name sent by the client.", |object| {
        text(object, "/spec/sni")
    }),
    wide("ALPN", "First ALPN protocol offered by the client.", |object| {
        text(object, "/spec/alpn")
    }),
    wide("Why", "How the endpoint was selected.", |object| {
        text(object, "/status/choice/reason")
    }),
    wide("Idle", "Time since data was last transferred.", |object| {
        seconds(object, "/status/idleSeconds")
    }),
    wide("Mode", "Proxy, or how the kernel forwards the session.", |object| {
        object
            .pointer("/spec/forwarding")
            .cloned()
            .unwrap_or_else(|| Value::from("Proxy"))
    }),
    column(
        "Survives",
        "Whether the session would survive the loss of its node, with the reason if not.",
        |object| {
            let survival = &object["status"]["survival"];
            Value::from(match survival["survives"].as_bool() {
                Some(true) => "True".to_owned(),
                Some(false) => format!("False:{}", plain(&survival["reason"])),
                None => String::new(),
            })
        },
    ),
];

/// Columns of `SessionGroup`.
pub(super) static SESSION_GROUP: &[Column] = &[
    NAME,
    column("Sessions", "Number of sessions.", |object| {
        text(object, "/status/sessions")
    }),
    column("In", "Bytes per second from clients.", |object| {
        bytes(object, "/status/rates/bytesFromClient")
    }),
    column("Out", "Bytes per second from endpoints.", |object| {
        bytes(object, "/status/rates/bytesFromEndpoint")
    }),
];

/// Columns of `Pool`.
pub(super) static POOL: &[Column] = &[
    NAME,
    column("Route", "Route that the pool belongs to.", |object| {
        text(object, "/spec/route")
    }),
    column("Rows", "Rows in the Maglev table.", |object| {
        text(object, "/status/rows")
    }),
    column("Endpoints", "Endpoints with their row counts.", |object| {
        let endpoints = items(object, "/status/endpoints");
        short_list(endpoints.map(|one| format!("{}:{}", plain(&one["endpoint"]), plain(&one["rows"]))))
    }),
    wide("Generation", "Generation of the table.", |object| {
        text(object, "/status/generation")
    }),
];

/// Columns of `Pin`.
pub(super) static PIN: &[Column] = &[
    NAME,
    column("Route", "Route whose sessions are pinned.", |object| {
        text(object, "/spec/route")
    }),
    column("Proto", "TCP or UDP.", |object| text(object, "/spec/protocol")),
    column("Port", "Port of the listener.", |object| text(object, "/spec/port")),
    column("Client", "Client whose sessions are pinned.", |object| {
        text(object, "/spec/client")
    }),
    column("Endpoint", "Endpoint that the sessions are pinned to.", |object| {
        text(object, "/spec/endpoint")
    }),
    column(
        "Holders",
        "Nodes that hold the pin; those in brackets are not live.",
        |object| {
            let holders = items(object, "/spec/holders").map(|holder| match holder["live"].as_bool() {
                Some(true) => plain(&holder["node"]),
                _ => format!("({})", plain(&holder["node"])),
            });
            Value::from(holders.collect::<Vec<_>>().join(","))
        },
    ),
];

/// Columns of `EndpointHealth`.
pub(super) static ENDPOINT_HEALTH: &[Column] = &[
    NAME,
    column("Endpoint", "Address and port of the endpoint.", |object| {
        text(object, "/spec/endpoint")
    }),
    column("Check", "Type of the health check.", |object| {
        text(object, "/spec/check/type")
    }),
    column(
        "Health",
        "Health status according to a majority of live nodes.",
        |object| text(object, "/status/health"),
    ),
    column("Sessions", "Whether the endpoint receives new sessions.", |object| {
        text(object, "/status/takesSessions")
    }),
    column("Down On", "Nodes that report the endpoint down.", |object| {
        let nodes = items(object, "/status/nodes").filter(|node| node["vote"] == "Down");
        let nodes: Vec<String> = nodes.map(|node| plain(&node["name"])).collect();
        Value::from(nodes.join(","))
    }),
    column("Reason", "Why the endpoint is down.", |object| {
        text(object, "/status/reason")
    }),
];

/// Columns of `RouteReview`.
pub(super) static ROUTE_REVIEW: &[Column] = &[
    NAME,
    column("Client", "Address and port of the client.", |object| {
        text(object, "/spec/client")
    }),
    column("Route", "Route that would match.", |object| {
        text(object, "/status/route")
    }),
    column("Endpoint", "Endpoint that would be selected.", |object| {
        text(object, "/status/endpoint")
    }),
    column("Reason", "How the endpoint would be selected.", |object| {
        text(object, "/status/reason")
    }),
];

/// Columns of `Drain`.
pub(super) static DRAIN: &[Column] = &[
    NAME,
    column("Target", "Target of the drain.", |object| {
        let target = &object["spec"]["target"];
        let (endpoint, backend) = (&target["endpoint"], &target["backend"]);
        Value::from(if endpoint.is_object() {
            socket(&endpoint["ip"], &endpoint["port"])
        } else if backend.is_object() {
            format!("Backend/{}/{}", plain(&backend["namespace"]), plain(&backend["name"]))
        } else if let server @ Value::Object(_) = &target["server"] {
            match server["namespace"].as_str() {
                Some(namespace) => format!("Server/{namespace}/{}", plain(&server["name"])),
                None => format!("Server/{}", plain(&server["name"])),
            }
        } else {
            format!("Node/{}", plain(&target["node"]["name"]))
        })
    }),
    column("Phase", "Phase of the drain.", |object| text(object, "/status/phase")),
    column("Remaining", "Remaining sessions.", |object| {
        let left = items(object, "/status/remaining").filter_map(|node| node["sessions"].as_u64());
        Value::from(match object.pointer("/status/reportedAt") {
            Some(_) => left.fold(0, u64::saturating_add).to_string(),
            None => "<unknown>".to_owned(),
        })
    }),
    column("Deadline", "Time until the deadline.", |object| {
        until(object, "/status/deadlineAt", "passed", "<none>")
    }),
    AGE,
    wide(
        "At-Deadline",
        "Action taken on the remaining sessions at the deadline.",
        |object| text(object, "/spec/atDeadline"),
    ),
    wide("Ends-In", "Estimated time until the last session ends.", |object| {
        until(object, "/status/estimatedEnd", "passed", "<unknown>")
    }),
    wide("Nodes", "Remaining sessions per node.", |object| {
        let nodes = items(object, "/status/remaining");
        short_list(nodes.map(|node| format!("{}:{}", plain(&node["node"]), plain(&node["sessions"]))))
    }),
];

/// A number of seconds as a length of time.
fn seconds(object: &Value, pointer: &str) -> Value {
    let seconds = object.pointer(pointer).and_then(Value::as_u64);
    Value::from(seconds.map_or("<unknown>".to_owned(), human))
}

/// A number of bytes in at most four digits and a unit.
fn bytes(object: &Value, pointer: &str) -> Value {
    let bytes = object.pointer(pointer).and_then(Value::as_u64);
    Value::from(bytes.map_or("<unknown>".to_owned(), size))
}

fn size(bytes: u64) -> String {
    const UNITS: [&str; 6] = ["Ki", "Mi", "Gi", "Ti", "Pi", "Ei"];
    if bytes < 1024 {
        return bytes.to_string();
    }
    let mut unit = 0;
    let mut whole = bytes;
    // Only the last division's remainder is shown.
    let mut rest = 0;
    while whole >= 1024 && unit < UNITS.len() {
        (whole, rest) = (whole / 1024, whole % 1024);
        unit += 1;
    }
    let name = UNITS[unit - 1];
    if whole < 10 {
        format!("{whole}.{}{name}", rest * 10 / 1024)
    } else {
        format!("{whole}{name}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_use_binary_units() {
        for (bytes, expected) in [
            (0, "0"),
            (1023, "1023"),
            (1024, "1.0Ki"),
            (1536, "1.5Ki"),
            (10 * 1024, "10Ki"),
            (1024 * 1024 - 1, "1023Ki"),
            (5 << 30, "5.0Gi"),
            (u64::MAX, "15Ei"),
        ] {
            assert_eq!(size(bytes), expected);
        }
    }
}
