//! `guideway stats`: the TrafficStats of routes and endpoints as a table, through the public API.

use std::collections::BTreeSet;
use std::io::Write;
use std::time::Duration;

use clap::{Args, ValueEnum};
use guideway_client::list::Page;
use guideway_client::{self as client, Access, Client, RequestError};
use guideway_system::text::columns;
use guideway_system::text::percent::encoded;
use guideway_wire::traffic_stats::{StatsBody, StatsHistory, StatsScope, StatsState, StatsStatus};
use serde::Deserialize;
use serde_json::{Value, json};

use super::Output;
use super::problems;
use super::sessions::size;

/// Longer than the API waits for the slowest node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

const GROUP: &str = "/apis/guideway.dev/v1alpha1";

/// Characters of a trend; each sums a tenth of the history.
const TREND_WIDTH: usize = 10;

const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

const HEADER: [&str; 23] = [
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
    "SERVICE",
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

/// One TrafficStats, with its JSON for the formats that print that.
struct Item<'a> {
    object: &'a Value,
    body: StatsBody,
}

/// Runs the command and returns its output.
pub(crate) async fn execute(access: Access, arguments: &Arguments) -> Result<String, RequestError> {
    let client = Client::new(access, REQUEST_TIMEOUT);
    let objects = fetch(&client, arguments).await?;
    let items = objects.iter().map(|object| {
        Ok(Item {
            object,
            body: StatsBody::deserialize(object)?,
        })
    });
    let items: Vec<Item<'_>> = items.collect::<Result<_, RequestError>>()?;
    let items = sorted(&items, arguments.sort);
    let table = match arguments.output {
        Format::Json | Format::Yaml => {
            let list = json!({"apiVersion": "guideway.dev/v1alpha1", "kind": "TrafficStatsList", "items": Vec::from_iter(items.iter().map(|item| item.object))});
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
    let mut found = problems::fetch(&client, arguments.namespace.as_deref()).await?;
    let routes = BTreeSet::from_iter(items.iter().filter_map(|item| item.body.spec.route.as_deref()));
    // The table shows the state of endpoints, and `guideway status` the problems of nodes and addresses.
    found.retain(|problem| match &*problem.object.kind {
        "TCPRoute" | "UDPRoute" | "TLSRoute" => {
            routes.contains(&*format!("{}/{}", problem.object.namespace, problem.object.name))
        }
        "Listener" => arguments.listeners,
        "Endpoint" | "Node" | "FloatingAddress" | "Drain" => false,
        _ => arguments.route.is_none(),
    });
    Ok(match problems::grouped(found.iter().map(Into::into)).as_str() {
        "" => table,
        lines => format!("{table}\nProblems:\n{lines}"),
    })
}

fn rows(items: &[&Item<'_>]) -> impl Iterator<Item = [String; HEADER.len()]> {
    std::iter::once(HEADER.map(str::to_owned)).chain(items.iter().map(|item| row(&item.body)))
}

fn usual_table(items: &[&Item<'_>]) -> String {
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
        let (page, warned) = client.get_warned(&format!("{path}&continue={token}")).await?;
        let page: Page<Value> = serde_json::from_value(page)?;
        warnings.extend(warned);
        items.extend(page.items);
        token = encoded(&page.metadata.next);
        if token.is_empty() {
            warnings.dedup();
            client::warn(&warnings);
            return Ok(items);
        }
    }
}

/// The API lists by name, each route directly before its endpoints.
fn sorted<'a>(items: &'a [Item<'a>], order: Order) -> Vec<&'a Item<'a>> {
    let weight = |item: &Item<'_>| {
        let StatsStatus { state, total, .. } = &item.body.status;
        match (order, state) {
            (Order::State, StatsState::Down) => 3.0,
            (Order::State, StatsState::Degraded) => 2.0,
            (Order::State, _) => f64::from(u8::from(total.rates.errors > 0.0)),
            (Order::Name, _) => 0.0,
            (Order::Active, _) => total.active_sessions as f64,
            (Order::Rate, _) => total.rates.sessions,
            (Order::Response, _) => total
                .response_time
                .as_ref()
                .map_or(0.0, |time| time.p90_microseconds as f64),
            (Order::Errors, _) => total.errors as f64,
        }
    };
    let groups = items.chunk_by(|_, next| next.body.spec.scope == StatsScope::Endpoint);
    let mut groups: Vec<Vec<&Item<'_>>> = groups.map(Vec::from_iter).collect();
    for group in &mut groups {
        group[1..].sort_by(|one, other| f64::total_cmp(&weight(other), &weight(one)));
    }
    // One slow endpoint of many does not show in its route's percentile.
    let of_group = |group: &[&Item<'_>]| match (order, group.get(1)) {
        (Order::Response, Some(slowest)) => weight(group[0]).max(weight(slowest)),
        _ => weight(group[0]),
    };
    groups.sort_by(|one, other| f64::total_cmp(&of_group(other), &of_group(one)));
    groups.into_iter().flatten().collect()
}

fn row(StatsBody { spec, status }: &StatsBody) -> [String; HEADER.len()] {
    let name = match (&spec.endpoint, &spec.route, &spec.listener) {
        (Some(endpoint), ..) => match &spec.server {
            Some(server) => format!("  {server}={endpoint}"),
            None => format!("  {endpoint}"),
        },
        (None, Some(route), _) => format!("{} {route}", spec.route_kind.as_deref().unwrap_or_default()),
        (None, None, Some(listener)) => format!("{}/{}/{}", listener.namespace, listener.gateway, listener.name),
        (None, None, None) => String::new(),
    };
    let mut state = guideway_wire::name_of(status.state);
    if let Some(endpoints) = &status.endpoints {
        state += &format!(" {}/{}", endpoints.up, endpoints.total);
    }
    let trend_of = |steps: fn(&StatsHistory) -> &[u64]| match &status.history {
        Some(history) => trend(steps(history), history.incomplete_steps),
        None => "-".to_owned(),
    };
    let total = &status.total;
    [
        name,
        state,
        total.active_sessions.to_string(),
        total.sessions.to_string(),
        format!("{:.1}/s", total.rates.sessions),
        size::bytes(total.bytes_from_client),
        size::bytes(total.bytes_from_endpoint),
        total.errors.to_string(),
        total.connect_failures.to_string(),
        total.retries.to_string(),
        total.denials.to_string(),
        total.timeouts.to_string(),
        total.resets.to_string(),
        milliseconds(total.connect_time.as_ref().map(|time| time.p50_microseconds)),
        milliseconds(total.connect_time.as_ref().map(|time| time.p99_microseconds)),
        trend_of(|history| &history.sessions),
        trend_of(|history| &history.errors),
        milliseconds(total.response_time.as_ref().map(|time| time.p90_microseconds)),
        milliseconds(total.endpoint_rtt.as_ref().map(|time| time.p50_microseconds)),
        total.endpoint_retransmits.to_string(),
        milliseconds(total.client_rtt.as_ref().map(|time| time.p90_microseconds)),
        total.client_retransmits.to_string(),
        spec.service.as_deref().unwrap_or("-").to_owned(),
    ]
}

fn milliseconds(micros: Option<u64>) -> String {
    micros.map_or("-".to_owned(), |micros| format!("{:.2}ms", micros as f64 / 1000.0))
}

/// A sparkline, scaled to its own maximum. Only zero gets the lowest bar, or a dot where a node's share is missing.
fn trend(steps: &[u64], incomplete: usize) -> String {
    let width = steps.len().div_ceil(TREND_WIDTH).max(1);
    let chunks = steps.rchunks(width).rev();
    let sums: Vec<u64> = chunks.map(|chunk| chunk.iter().sum()).collect();
    let highest = sums.iter().copied().max().unwrap_or_default();
    if highest == 0 {
        return "-".to_owned();
    }
    let bar = |sum: u64| BARS[usize::try_from((sum * 7).div_ceil(highest)).unwrap_or_default()];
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

    use guideway_wire::traffic_stats::{Counters, EndpointCounts, Percentiles};

    fn item(scope: StatsScope, state: StatsState, response_time: u64) -> Item<'static> {
        let mut total = Counters::from(&Default::default());
        total.response_time = Some(Percentiles {
            p50_microseconds: 0,
            p90_microseconds: response_time,
            p99_microseconds: 0,
        });
        let body = json!({"spec": {"scope": scope}, "status": {"state": state, "total": total, "nodes": []}});
        Item {
            object: &Value::Null,
            body: serde_json::from_value(body).expect("statistics"),
        }
    }

    fn positions(items: &[Item<'_>], order: Order) -> Vec<usize> {
        let position = |wanted| items.iter().position(|item| std::ptr::eq(item, wanted));
        sorted(items, order)
            .into_iter()
            .filter_map(|item| position(std::ptr::from_ref(item)))
            .collect()
    }

    #[test]
    fn trend_shows_small_values_beside_peaks() {
        assert_eq!(trend(&[0, 1, 500, 1000], 0), "▁▂▅█");
        assert_eq!(trend(&[0, 1, 0, 0, 1000], 3), "·▂·▁█");
        assert_eq!(trend(&[0, 0], 0), "-");
        assert_eq!(trend(&[1; 30], 0), "█".repeat(10));
    }

    #[test]
    fn the_slowest_endpoint_and_its_route_sort_first() {
        use StatsScope::{Endpoint, Route};
        let items = [(Route, 50), (Endpoint, 50), (Route, 10), (Endpoint, 5), (Endpoint, 900)];
        let items = items.map(|(scope, time)| item(scope, StatsState::Up, time));
        assert_eq!(positions(&items, Order::Response), [2, 4, 3, 0, 1]);
    }

    #[test]
    fn usual_columns_fit_into_120() {
        let mut route = item(StatsScope::Route, StatsState::Degraded, 123_456);
        let StatsBody { spec, status } = &mut route.body;
        (spec.route_kind, spec.route) = (Some("TCPRoute".into()), Some("default/postgres".to_owned()));
        status.endpoints = Some(EndpointCounts { up: 2, total: 3 });
        let history = json!({
            "end": "2026-01-31T12:00:00Z", "incompleteSteps": 0, "stepSeconds": 10, "sessions": vec![1; 30],
            "activeSessions": [], "errors": [], "bytesFromClient": [], "bytesFromEndpoint": [],
        });
        status.history = serde_json::from_value(history).expect("a history");
        let total = &mut status.total;
        (total.active_sessions, total.sessions, total.rates.sessions) = (12_000, 12_345_678, 1234.5);
        (total.bytes_from_client, total.bytes_from_endpoint, total.errors) = (1_500_000, 1_500_000, 1234);
        let table = usual_table(&[&route]);
        assert!(table.lines().all(|line| line.chars().count() <= 120), "{table}");
        assert!(table.contains("123.46ms"), "{table}");
    }

    #[test]
    fn failing_routes_sort_first_with_endpoints() {
        use StatsScope::{Endpoint, Route};
        use StatsState::{Degraded, Down, Up};
        let items = [(Route, Up), (Endpoint, Up), (Route, Degraded), (Endpoint, Down)];
        let items = items.map(|(scope, state)| item(scope, state, 0));
        assert_eq!(positions(&items, Order::State), [2, 3, 0, 1]);
    }
}
