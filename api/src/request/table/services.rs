//! The columns of `ExposedService`, `Server` and `Problem`.

use guideway_resources::resource::ExposedServiceSpec;
use serde::Deserialize;
use serde_json::Value;

use super::Column;
use super::cells::{items, plain, short_list, since, text};
use super::kinds::{NAME, column};

pub(super) static EXPOSED_SERVICE: &[Column] = &[
    NAME,
    column("Protocol", "TCP, UDP, TLS or HTTP.", |object| {
        let spec = &object["spec"];
        let spec = ExposedServiceSpec::deserialize(spec).unwrap_or_default();
        Value::from(match spec.plain_http_ports().len() {
            _ if spec.redirect_to_https => "",
            0 if spec.hostnames.is_empty() => spec.protocol.as_deref().unwrap_or("TCP"),
            0 => "TLS",
            count if count == spec.ports.len() => "HTTP",
            _ => "HTTP,TLS",
        })
    }),
    column("Addresses", "Where clients connect.", |object| {
        short_list(items(object, "/status/addresses").map(plain))
    }),
    column("Endpoints", "The servers.", |object| {
        short_list(items(object, "/spec/endpoints").map(plain))
    }),
    column("Phase", "Whether it serves.", |object| text(object, "/status/phase")),
    column("Hostnames", "The server names that it takes.", |object| {
        short_list(items(object, "/spec/hostnames").map(plain))
    }),
    column("Standby", "The servers that take over if no other answers.", |object| {
        short_list(items(object, "/spec/standby").map(plain))
    }),
    column(
        "Healthy",
        "Servers that pass their health check, out of all servers.",
        |object| {
            let servers = || items(object, "/status/servers");
            let healthy = servers().filter(|server| server["health"] == "Up").count();
            match object["spec"]["redirectToHTTPS"] == true {
                true => Value::from(""),
                false => Value::from(format!("{healthy}/{}", servers().count())),
            }
        },
    ),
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
    column(
        "Service",
        "The ExposedService that the object is a part of.",
        |object| text(object, "/service"),
    ),
];
