//! The columns of `ExposedService`, `Server` and `Problem`.

use serde_json::Value;

use super::Column;
use super::cells::{items, plain, short_list, since, text};
use super::kinds::{NAME, column};

pub(super) static EXPOSED_SERVICE: &[Column] = &[
    NAME,
    column("Protocol", "TCP, UDP or TLS.", |object| text(object, "/spec/protocol")),
    column("Addresses", "Where clients connect.", |object| {
        short_list(items(object, "/status/addresses").map(plain))
    }),
    column("Endpoints", "The servers.", |object| {
        short_list(items(object, "/spec/endpoints").map(plain))
    }),
    column("Phase", "Whether it serves.", |object| text(object, "/status/phase")),
];

pub(super) static SERVER: &[Column] = &[
    NAME,
    column("Endpoints", "Its addresses and ports.", |object| {
        short_list(items(object, "/spec/endpoints").map(|endpoint| plain(&endpoint["address"])))
    }),
    column("Health", "Whether it passes its health checks.", |object| {
        text(object, "/status/health")
    }),
    column("Sessions", "Open sessions.", |object| {
        Value::from(plain(&object["status"]["sessions"]))
    }),
    column("Drain", "The phase of its drain.", |object| {
        text(object, "/status/drain/phase")
    }),
];

pub(super) static PROBLEM: &[Column] = &[
    column("Severity", "How bad it is.", |object| text(object, "/severity")),
    column("Object", "The affected object.", |object| {
        let parts = ["kind", "name"].map(|field| object["object"][field].as_str().unwrap_or_default());
        Value::from(parts.join(" ").trim_end())
    }),
    column("Reason", "Machine-readable reason.", |object| text(object, "/reason")),
    column("Age", "Time since it began.", |object| {
        since(object, "/since", "<unknown>")
    }),
    column("Cause", "The cause.", |object| text(object, "/cause")),
];
