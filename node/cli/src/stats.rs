//! `guideway stats`: the TrafficStats of routes and endpoints as a table, through the public API.

use std::io::Write;
use std::time::Duration;

use clap::{Args, ValueEnum};
use guideway_client::{self as client, Access, Client, RequestError};
use guideway_system::text::columns;
use guideway_system::text::percent::encoded;
use serde_json::{Value, json};

use super::Output;
use super::problems::{self, Problem};
use super::sessions::size;

/// Longer than the API waits for the slowest node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

const GROUP: &str = "/apis/guideway.dev/v1alpha1";

/// Characters of a trend; each sums a tenth of the history.
const TREND_WIDTH: usize = 10;

const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

const HEADER: [&str; 22] = [
    "NAME",
    "STATE",
    "ACTIVE",
    "SESSIONS",
    "RATE",
    "IN",
    "OUT",
    "ERRORS",
    "CONNFAIL",
    "RETRIES",
    "DENIED",
    "TIMEOUTS",
    "RESETS",
    "P50",
    "P99",
    "TREND",
    "ERROR-TREND",
    "RESPONSE",
    "RTT",
    "RETRANS",
    "CLIENT-RTT",
    "CLIENT-RETRANS",
];

/// The names of `P50` and `P99` are released.
const LEGEND: &str =
    "P50, P99: connect time. RESPONSE, CLIENT-RTT: 90th percentile. RTT (median), RETRANS: toward the endpoint.";

/// The columns of [`HEADER`] that are shown without `--output wide`.
const USUAL: [usize; 10] = [0, 1, 2, 3, 4, 5, 6, 7, 17, 15];

/// Arguments of `guideway stats`.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Only this namespace. Default: all, which needs a cluster-wide role
    #[arg(short, long, value_name = "NAMESPACE")]
    namespace: Option<String>,
    /// Only this route and its endpoints
    #[arg(long, value_name = "NAME", conflicts_with = "listeners")]
    route: Option<String>,
    /// Show listeners instead of routes and endpoints
    #[arg(long)]
    listeners: bool,
    /// Only the traffic of this node. Default: the sum over all nodes
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Time that the trends cover, up to 24h
    #[arg(long, value_name = "DURATION", default_value = "5m")]
    history: String,
    /// Order of the routes, and of the endpoints below each
    #[arg(long, value_enum, default_value_t = Order::State)]
    sort: Order,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Format::Table)]
    output: Format,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    /// The usual columns
    Table,
    /// All columns
    Wide,
    /// JSON, as returned by the API
    Json,
    /// YAML
    Yaml,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Order {
    /// Problems first
    State,
    /// By namespace and name
    Name,
    /// Most open sessions first
    Active,
    /// Most new sessions per second first
    Rate,
    /// Most errors first
    Errors,
    /// Longest response time first
    Response,
}

/// Runs the command and returns its output.
pub(crate) async fn execute(access: Access, arguments: &Arguments) -> Result<String, RequestError> {
    let client = Client::new(access, REQUEST_TIMEOUT);
    let items = fetch(&client, arguments).await?;
    let items = sorted(&items, arguments.sort);
    let mut found: Vec<Problem> = items.iter().copied().flat_map(problems::of_stats).collect();
    let table = match arguments.output {
        Format::Json | Format::Yaml => {
            let list = json!({"apiVersion": "guideway.dev/v1alpha1", "kind": "TrafficStatsList", "items": items});
            let output = if arguments.output == Format::Json {
                Output::Json
            } else {
                Output::Yaml
            };
            return Ok(output.document(&list).unwrap_or_default());
        }
        _ if items.is_empty() && arguments.listeners => "No listeners found.\n".to_owned(),
        _ if items.is_empty() => "No routes found.\n".to_owned(),
        Format::Table => {
            writeln!(
                std::io::stderr(),
                "RESPONSE: 90th percentile. `-o wide` shows all columns."
            )
            .ok();
            usual_table(&items)
        }
        Format::Wide => {
            // On standard error, so that a script reads only the table.
            writeln!(std::io::stderr(), "{LEGEND}").ok();
            columns::aligned(&Vec::from_iter(rows(&items)), "")
        }
    };
    if arguments.route.is_none() {
        found.extend(
            problems::fetch(
                &client,
                arguments.namespace.as_deref(),
                "spec.route=,spec.scope!=Listener",
            )
            .await?,
        );
    }
    Ok(match problems::grouped(found.iter().map(Problem::entry)).as_str() {
        "" => table,
        lines => format!("{table}\nProblems:\n{lines}"),
    })
}

fn rows(items: &[&Value]) -> impl Iterator<Item = [String; HEADER.len()]> {
    std::iter::once(HEADER.map(str::to_owned)).chain(items.iter().copied().map(row))
}

fn usual_table(items: &[&Value]) -> String {
    let rows = rows(items).map(|row| USUAL.map(|column| row[column].clone()));
    columns::aligned(&Vec::from_iter(rows), "")
}

async fn fetch(client: &Client, arguments: &Arguments) -> Result<Vec<Value>, RequestError> {
    let place = arguments
        .namespace
        .as_deref()
        .map(|name| format!("/namespaces/{}", encoded(name)));
    let selector = match &arguments.route {
        Some(route) => format!("spec.route={route}"),
        None if arguments.listeners => "spec.scope=Listener".to_owned(),
        None => "spec.route!=".to_owned(),
    };
    let path = format!(
        "{GROUP}{}/trafficstats?fieldSelector={}&history={}&node={}",
        place.unwrap_or_default(),
        encoded(&selector),
        encoded(&arguments.history),
        encoded(arguments.node.as_deref().unwrap_or_default()),
    );
    let (mut items, mut warnings, mut token) = (Vec::new(), Vec::new(), String::new());
    loop {
        let (mut page, warned) = client.get_warned(&format!("{path}&continue={token}")).await?;
        warnings.extend(warned);
        if let Value::Array(more) = page["items"].take() {
            items.extend(more);
        }
        token = encoded(text(&page["metadata"]["continue"]));
        if token.is_empty() {
            warnings.dedup();
            client::warn(&warnings);
            return Ok(items);
        }
    }
}

/// The API lists by name, each route directly before its endpoints.
fn sorted(items: &[Value], order: Order) -> Vec<&Value> {
    let weight = |item: &Value| {
        let figure = |pointer: &str| item["status"]["total"].pointer(pointer).and_then(Value::as_f64);
        match (order, text(&item["status"]["state"])) {
            (Order::State, "Down") => 3.0,
            (Order::State, "Degraded") => 2.0,
            (Order::State, _) => f64::from(u8::from(figure("/rates/errors") > Some(0.0))),
            (Order::Name, _) => 0.0,
            (Order::Active, _) => figure("/activeSessions").unwrap_or_default(),
            (Order::Rate, _) => figure("/rates/sessions").unwrap_or_default(),
            (Order::Response, _) => figure("/responseTime/p90Microseconds").unwrap_or_default(),
            (Order::Errors, _) => figure("/errors").unwrap_or_default(),
        }
    };
    let groups = items.chunk_by(|_, next| next["spec"]["scope"] == "Endpoint");
    let mut groups: Vec<Vec<&Value>> = groups.map(Vec::from_iter).collect();
    for group in &mut groups {
        group[1..].sort_by(|one, other| f64::total_cmp(&weight(other), &weight(one)));
    }
    // One slow endpoint of many does not show in its route's percentile.
    let of_group = |group: &[&Value]| match (order, group.get(1)) {
        (Order::Response, Some(slowest)) => weight(group[0]).max(weight(slowest)),
        _ => weight(group[0]),
    };
    groups.sort_by(|one, other| f64::total_cmp(&of_group(other), &of_group(one)));
    groups.into_iter().flatten().collect()
}

fn row(item: &Value) -> [String; HEADER.len()] {
    let (spec, status) = (&item["spec"], &item["status"]);
    let total = &status["total"];
    let number = |field: &str| total[field].as_u64().unwrap_or_default();
    let count = |field: &str| number(field).to_string();
    let name = match text(&spec["scope"]) {
        "Endpoint" => format!("  {}", text(&spec["endpoint"])),
        "Route" => format!("{} {}", text(&spec["routeKind"]), text(&spec["route"])),
        _ => ["namespace", "gateway", "name"]
            .map(|part| text(&spec["listener"][part]))
            .join("/"),
    };
    let state = match &status["endpoints"] {
        Value::Null => text(&status["state"]).to_owned(),
        endpoints => format!("{} {}/{}", text(&status["state"]), endpoints["up"], endpoints["total"]),
    };
    [
        name,
        state,
        count("activeSessions"),
        count("sessions"),
        format!("{:.1}/s", total["rates"]["sessions"].as_f64().unwrap_or_default()),
        size::bytes(number("bytesFromClient")),
        size::bytes(number("bytesFromEndpoint")),
        count("errors"),
        count("connectFailures"),
        count("retries"),
        count("denials"),
        count("timeouts"),
        count("resets"),
        milliseconds(&total["connectTime"]["p50Microseconds"]),
        milliseconds(&total["connectTime"]["p99Microseconds"]),
        trend(&status["history"]["sessions"], &status["history"]["incompleteSteps"]),
        trend(&status["history"]["errors"], &status["history"]["incompleteSteps"]),
        milliseconds(&total["responseTime"]["p90Microseconds"]),
        milliseconds(&total["endpointRtt"]["p50Microseconds"]),
        count("endpointRetransmits"),
        milliseconds(&total["clientRtt"]["p90Microseconds"]),
        count("clientRetransmits"),
    ]
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn milliseconds(micros: &Value) -> String {
    micros
        .as_f64()
        .map_or("-".to_owned(), |micros| format!("{:.2}ms", micros / 1000.0))
}

/// A sparkline, scaled to its own maximum. Only zero gets the lowest bar, or a dot where a node's share is missing.
fn trend(steps: &Value, incomplete_steps: &Value) -> String {
    let steps = steps.as_array().map(Vec::as_slice).unwrap_or_default();
    let width = steps.len().div_ceil(TREND_WIDTH).max(1);
    let chunks = steps.rchunks(width).rev();
    let sums: Vec<u64> = chunks
        .map(|chunk| chunk.iter().filter_map(Value::as_u64).sum())
        .collect();
    let highest = sums.iter().copied().max().unwrap_or_default();
    if highest == 0 {
        return "-".to_owned();
    }
    let bar = |sum: u64| BARS[usize::try_from((sum * 7).div_ceil(highest)).unwrap_or_default()];
    let incomplete = incomplete_steps
        .as_u64()
        .and_then(|steps| usize::try_from(steps).ok())
        .unwrap_or(0);
    let gaps = if incomplete == 0 {
        0
    } else {
        sums.len() - steps.len().saturating_sub(incomplete) / width
    };
    (sums.into_iter().enumerate())
        .map(|(index, sum)| if sum == 0 && index < gaps { '·' } else { bar(sum) })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trend_shows_small_values_beside_peaks() {
        assert_eq!(trend(&json!([0, 1, 500, 1000]), &json!(0)), "▁▂▅█");
        assert_eq!(trend(&json!([0, 1, 0, 0, 1000]), &json!(3)), "·▂·▁█");
        assert_eq!(trend(&json!([0, 0]), &Value::Null), "-");
        assert_eq!(trend(&Value::from(vec![1; 30]), &Value::Null), "█".repeat(10));
    }

    #[test]
    fn the_slowest_endpoint_and_its_route_sort_first() {
        let items = [("Route", 50), ("Endpoint", 50), ("Route", 10), ("Endpoint", 5), ("Endpoint", 900)].map(|(scope, time)| {
            json!({"spec": {"scope": scope}, "status": {"total": {"responseTime": {"p90Microseconds": time}}}})
        });
        assert_eq!(
            sorted(&items, Order::Response),
            [2, 4, 3, 0, 1].map(|index| &items[index])
        );
    }

    #[test]
    fn usual_columns_fit_into_120() {
        let total = json!({
            "activeSessions": 12_000, "sessions": 12_345_678, "rates": {"sessions": 1234.5}, "bytesFromClient": 1_500_000,
            "bytesFromEndpoint": 1_500_000, "errors": 1234, "connectFailures": 1234, "responseTime": {"p90Microseconds": 123_456},
        });
        let route = json!({
            "spec": {"scope": "Route", "routeKind": "TCPRoute", "route": "default/postgres"},
            "status": {"state": "Degraded", "endpoints": {"up": 2, "total": 3}, "total": total, "history": {"sessions": vec![1; 30]}},
        });
        let table = usual_table(&[&route]);
        assert!(table.lines().all(|line| line.chars().count() <= 120), "{table}");
        assert!(table.contains("123.46ms"), "{table}");
    }

    #[test]
    fn failing_routes_sort_first_with_endpoints() {
        let items = [
            ("Route", "Up"),
            ("Endpoint", "Up"),
            ("Route", "Degraded"),
            ("Endpoint", "Down"),
        ]
        .map(|(scope, state)| json!({"spec": {"scope": scope}, "status": {"state": state}}));
        let expected = [&items[2], &items[3], &items[0], &items[1]];
        assert_eq!(sorted(&items, Order::State), expected);
    }
}
