//! Draws the `spec` of a service, and edits of it. Most fit the service, so that most requests are valid.

mod table;

use serde_json::{Value, json};

use self::table::{ADDRESSES, ENDPOINTS, GROUPS, HOSTNAMES, RESTRICTIONS};
use super::cluster::NAMESPACES;
use super::random::Random;
use super::spec;

/// An edit as JSON, and the services that can take it. `10.N.` stands for the network of the namespace's servers.
type Row = (Fits, &'static str);

#[derive(Clone, Copy)]
enum Fits {
    Any,
    /// Any but a redirect.
    Relay,
    /// A relay that is not UDP.
    Stream,
    /// A relay that is not a site.
    Unnamed,
    Udp,
    Site,
    Terminating,
    None,
}

/// The fields that `guideway expose --reset` takes, of those that a service has.
const RESETTABLE: &str = "standby addresses allow check checkInterval checkSecret closeOnDown forwarding preserveClientAddress quic acme \
                          issuer singleWriter weights affinity affinityGroup idleTimeout proxyProtocol certificate clientPolicy backendPolicy";

pub(super) fn new_spec(random: &mut Random, namespace: &str, percent_of_sites: usize) -> Value {
    let mut spec = if !random.chance(percent_of_sites) {
        let ports = random.pick(&[&[5432][..], &[5432], &[8201], &[8202], &[8201, 8202], &[443]]);
        match random.chance(30) {
            true => json!({"ports": ports, "protocol": "UDP"}),
            false => json!({ "ports": ports }),
        }
    } else if random.chance(12) {
        json!({"ports": [80], "redirectToHTTPS": true})
    } else {
        let ports = random.pick(&[&[443][..], &[443], &[443], &[80, 443], &[80]]);
        let mut site = spec::edited(&json!({ "ports": ports }), &parse(random.pick(HOSTNAMES).1, namespace));
        if ports == [443] && random.chance(45) {
            let is_second = site["hostnames"] == json!(["shop.p384.example.com"]);
            site["certificate"] = json!(if is_second { "second" } else { "first" });
        }
        site
    };
    if !spec::is_redirect(&spec) {
        spec = spec::edited(&spec, &parse(random.pick(ENDPOINTS).1, namespace));
    }
    for (percent, rows) in [(30, ADDRESSES), (50, RESTRICTIONS), (25, random.weighted(GROUPS))] {
        if random.chance(percent) {
            spec = spec::edited(&spec, &fitting(random, namespace, &spec, rows));
        }
    }
    spec
}

/// A few fields and their new values. Null removes one.
pub(super) fn edit(random: &mut Random, namespace: &str, spec: &Value) -> Value {
    let mut optional = Vec::from_iter(spec::fields(spec).into_keys());
    optional.retain(|path| path != "ports" && path != "endpoints");
    if random.chance(20) && !optional.is_empty() {
        let path = random.pick(&optional);
        return match path.split_once('.') {
            Some((field, setting)) => json!({ field: { setting: null } }),
            None => json!({ path: null }),
        };
    }
    let rows = random.weighted(GROUPS);
    if random.chance(5) {
        return parse(random.pick(rows).1, namespace);
    }
    fitting(random, namespace, spec, rows)
}

/// Every edit that sets a field.
pub(super) fn all(namespace: &str) -> impl Iterator<Item = Value> {
    let rows = GROUPS.iter().flat_map(|(_, rows)| *rows);
    rows.map(move |(_, edit)| parse(edit, namespace))
}

/// An edit of the servers' weights.
pub(super) fn weights(random: &mut Random, spec: &Value) -> Value {
    let mut hosts = spec::hosts(&spec["endpoints"]);
    if hosts.is_empty() {
        hosts.push("10.9.0.1");
    }
    json!({"weights": { random.pick(&hosts): random.pick(&[0, 2, 3]) }})
}

/// The directive that `guideway expose` sends for `--add`, `--remove` or `--reset`.
pub(super) fn directive(random: &mut Random, namespace: &str, spec: &Value) -> Value {
    let hosts = spec::hosts(&spec["endpoints"]);
    let mut resettable = Vec::from_iter(RESETTABLE.split_whitespace());
    resettable.retain(|field| *field == "allow" || spec.get(field).is_some());
    match random.below(3) {
        0 => json!({"reset": [random.pick(&resettable)]}),
        1 if hosts.len() > 1 => json!({"removeEndpoints": [random.pick(&hosts)]}),
        _ => json!({"addEndpoints": [format!("{}0.{}", network(namespace), 1 + random.below(4))]}),
    }
}

fn fitting(random: &mut Random, namespace: &str, spec: &Value, rows: &[Row]) -> Value {
    let mut rows = rows.to_vec();
    random.shuffle(&mut rows);
    let found = rows.into_iter().find(|(fits, _)| fits.holds_for(spec));
    match found {
        Some((_, edit)) => parse(edit, namespace),
        None => fitting(random, namespace, spec, RESTRICTIONS),
    }
}

fn parse(edit: &str, namespace: &str) -> Value {
    serde_json::from_str(&edit.replace("10.N.", &network(namespace))).expect(edit)
}

fn network(namespace: &str) -> String {
    let index = NAMESPACES.iter().position(|known| *known == namespace);
    format!("10.{}.", 1 + index.expect("a namespace"))
}

impl Fits {
    fn holds_for(self, spec: &Value) -> bool {
        let is_relay = !spec::is_redirect(spec);
        match self {
            Fits::Any => true,
            Fits::Relay => is_relay,
            Fits::Stream => is_relay && !spec::is_udp(spec),
            Fits::Unnamed => is_relay && !spec::is_site(spec),
            Fits::Udp => spec::is_udp(spec),
            Fits::Site => spec::is_site(spec),
            Fits::Terminating => spec["certificate"].is_string(),
            Fits::None => false,
        }
    }
}
