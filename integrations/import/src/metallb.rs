//! MetalLB's pools and advertisements. BGP peers belong to BIRD or FRR, so they become hints for `guideway bgp-config`.

mod addresses;
mod documents;
mod placement;

use std::collections::{BTreeMap, BTreeSet};

use guideway_resources::meta::LabelSelector;
use guideway_resources::resource::{Announce, IpAddressPoolSpec};
use serde_json::{Value, json};

use self::documents::Resource;
use crate::Format;
use crate::report::{Problem, Report, Source, is_one_of};
use crate::service::{Config, Pool};

/// The highest `priority` that an IPAddressPool can have.
const LAST_PRIORITY: u32 = (1 << 31) - 1;

/// The kinds of MetalLB that configure neither pools nor advertisements.
const OTHER_KINDS: &str = "BFDProfile ConfigurationState MetalLB ServiceBGPStatus ServiceL2Status";

/// The resources that apply to pools.
#[derive(Default)]
struct Advertisements<'a> {
    /// The advertisements that select pools by name alone, by pool.
    by_pool: BTreeMap<String, Vec<&'a Resource>>,
    selecting: Vec<&'a Resource>,
    communities: Vec<&'a Resource>,
    peers: Vec<&'a Resource>,
}

impl<'a> Advertisements<'a> {
    fn of(resources: &'a [Resource]) -> Advertisements<'a> {
        let mut all = Advertisements::default();
        for resource in resources {
            let pools = BTreeSet::from_iter(items(&resource.spec["ipAddressPools"]).iter().map(text));
            if resource.kind == "Community" {
                all.communities.push(resource);
            } else if resource.kind == "BGPPeer" {
                all.peers.push(resource);
            } else if !resource.kind.ends_with("Advertisement") {
                continue;
            } else if pools.is_empty() || !items(&resource.spec["ipAddressPoolSelectors"]).is_empty() {
                all.selecting.push(resource);
            } else {
                pools
                    .into_iter()
                    .for_each(|pool| all.by_pool.entry(pool).or_default().push(resource));
            }
        }
        all
    }

    fn of_pool(&self, pool: &Resource, kind: &str) -> Vec<&'a Resource> {
        let selecting = self.selecting.iter().filter(|resource| selects(&resource.spec, pool));
        let all = self.by_pool.get(&pool.name).into_iter().flatten().chain(selecting);
        all.copied().filter(|resource| resource.kind == kind).collect()
    }
}

pub(crate) fn translate(report: &Report<'_>, source: &Source, config: &mut Config) -> Result<(), Problem> {
    let resources = documents::resources(report, source)?;
    let (mut names, advertisements) = (BTreeSet::new(), Advertisements::of(&resources));
    for resource in &resources {
        let title = format!("{} {}", resource.kind, resource.name);
        match resource.kind.as_str() {
            "IPAddressPool" if !names.insert(&resource.name) => {
                report.leave_out(
                    &title,
                    &Problem::new(resource.line, "an earlier pool has the same name"),
                );
            }
            "IPAddressPool" => match pool(report, resource, &advertisements) {
                // Services name pools in their annotations, so the name stays.
                Ok(spec) => config.pools.push(Pool {
                    format: Format::Metallb,
                    line: resource.line,
                    title,
                    name: resource.name.clone(),
                    spec,
                }),
                Err(problem) => report.leave_out(&title, &problem),
            },
            "BGPPeer" => peer(report, resource),
            "L2Advertisement" | "BGPAdvertisement" | "Community" => {}
            kind if is_one_of(kind, OTHER_KINDS) => report.warn(resource.line, format!("{title} is not translated")),
            kind => report.leave_out(&title, &Problem::unknown(resource.line, &format!("the kind {kind}"))),
        }
    }
    Ok(())
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// A string or a number as text.
fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// The fields of an object that are set, other than these.
fn other_fields<'a>(object: &'a Value, known: &'a str) -> impl Iterator<Item = &'a str> {
    let is_set =
        |value: &Value| !value.is_null() && *value != json!([]) && *value != json!("") && *value != json!(false);
    let fields = object.as_object().into_iter().flatten();
    fields
        .filter(move |(name, value)| is_set(value) && !is_one_of(name, known))
        .map(|(name, _)| name.as_str())
}

fn pool(report: &Report<'_>, pool: &Resource, all: &Advertisements<'_>) -> Result<IpAddressPoolSpec, Problem> {
    let allocation = &pool.spec["serviceAllocation"];
    // A misspelt `autoAssign: false` matters although it is false.
    let fields = pool
        .spec
        .as_object()
        .into_iter()
        .flatten()
        .map(|(name, _)| name.as_str());
    let mut unknown = fields
        .filter(|name| !is_one_of(name, "addresses autoAssign avoidBuggyIPs serviceAllocation"))
        .chain(other_fields(allocation, "namespaces namespaceSelectors priority"));
    if let Some(field) = unknown.next() {
        return Err(Problem::access(pool.line, &format!("`{field}`")));
    }
    let mut spec = IpAddressPoolSpec {
        addresses: addresses::ranges(pool)?,
        auto_assign: match pool.spec["autoAssign"] {
            Value::Null | Value::Bool(true) => true,
            Value::Bool(false) => false,
            _ => return Err(Problem::new(pool.line, "`autoAssign` must be true or false")),
        },
        namespace_selector: namespace_selector(pool.line, allocation)?,
        ..IpAddressPoolSpec::default()
    };
    // MetalLB tries the pools with a `serviceAllocation` first: by priority, and then those with none or 0.
    if allocation.is_object() {
        spec.priority = Some(match allocation["priority"].as_u64() {
            None | Some(0) => LAST_PRIORITY,
            Some(priority) => u32::try_from(priority).unwrap_or(u32::MAX),
        });
    }
    announce(report, pool, all, &mut spec)?;
    Ok(spec)
}

fn namespace_selector(line: usize, allocation: &Value) -> Result<Option<LabelSelector>, Problem> {
    let selector = match (
        items(&allocation["namespaces"]),
        items(&allocation["namespaceSelectors"]),
    ) {
        ([], []) => return Ok(None),
        ([], [selector]) => selector.clone(),
        (names, []) => {
            json!({ "matchExpressions": [{ "key": "kubernetes.io/metadata.name", "operator": "In", "values": names }] })
        }
        _ => return Err(Problem::access(line, "more than one way of selecting namespaces")),
    };
    // Without a misspelt field, the selector would match more namespaces.
    let expressions = items(&selector["matchExpressions"]).iter();
    let mut unknown = other_fields(&selector, "matchLabels matchExpressions")
        .chain(expressions.flat_map(|expression| other_fields(expression, "key operator values")));
    if let Some(field) = unknown.next() {
        return Err(Problem::access(line, &format!("`{field}`")));
    }
    serde_json::from_value(selector.clone())
        .map_err(|error| Problem::new(line, format!("its selection of namespaces is invalid: {error}")))
}

fn announce(
    report: &Report<'_>,
    pool: &Resource,
    all: &Advertisements<'_>,
    spec: &mut IpAddressPoolSpec,
) -> Result<(), Problem> {
    let (layer2, bgp) = (
        all.of_pool(pool, "L2Advertisement"),
        all.of_pool(pool, "BGPAdvertisement"),
    );
    for advertisement in layer2.iter().chain(&bgp) {
        check_advertisement(report, advertisement, &pool.name, all)?;
    }
    match (&layer2[..], &bgp[..]) {
        ([], []) => {
            report.warn(
                pool.line,
                "no advertisement in the input selects this pool, so nothing announces its addresses",
            );
            spec.announce = Announce::None;
        }
        (_, []) => {
            if let Some(nodes) = placement::nodes(&layer2)? {
                let message = format!(
                    "Guideway's nodes must have the names {}; another announces only while those cannot",
                    nodes.join(", ")
                );
                report.warn(pool.line, message);
                spec.placement.get_or_insert_default().preferred_nodes = nodes;
            }
            let lists = layer2
                .iter()
                .map(|advertisement| items(&advertisement.spec["interfaces"]));
            let mut interfaces: Vec<&Value> = lists.clone().flatten().collect();
            interfaces.dedup();
            // With several, each node uses the one whose subnet contains the address.
            if let ([interface], false) = (&interfaces[..], lists.clone().any(<[Value]>::is_empty)) {
                spec.interface = Some(text(interface));
            } else if !interfaces.is_empty() {
                report.warn(
                    pool.line,
                    "addresses are announced only on the interface whose subnet contains them",
                );
            }
        }
        ([], _) => {
            spec.announce = Announce::Bgp;
            spec.withdraw_when_down = true;
        }
        _ => {
            return Err(Problem::new(
                pool.line,
                "a pool is announced either by Layer 2 or by BGP; remove one advertisement",
            ));
        }
    }
    Ok(())
}

/// An advertisement without names and selectors applies to all pools.
fn selects(advertisement: &Value, pool: &Resource) -> bool {
    let (names, selectors) = (
        items(&advertisement["ipAddressPools"]),
        items(&advertisement["ipAddressPoolSelectors"]),
    );
    let matches = |selector: &Value| {
        let mut labels = selector["matchLabels"].as_object().into_iter().flatten();
        let holds = |expression: &Value| {
            let label = &pool.labels[expression["key"].as_str().unwrap_or_default()];
            match expression["operator"].as_str() {
                Some("In") => items(&expression["values"]).contains(label),
                Some("NotIn") => !items(&expression["values"]).contains(label),
                Some("Exists") => !label.is_null(),
                _ => label.is_null(),
            }
        };
        labels.all(|(key, value)| pool.labels[key] == *value) && items(&selector["matchExpressions"]).iter().all(holds)
    };
    (names.is_empty() && selectors.is_empty())
        || names.iter().any(|name| text(name) == pool.name)
        || selectors.iter().any(matches)
}

fn check_advertisement(
    report: &Report<'_>,
    advertisement: &Resource,
    pool: &str,
    all: &Advertisements<'_>,
) -> Result<(), Problem> {
    let (line, spec) = (advertisement.line, &advertisement.spec);
    for field in other_fields(spec, "ipAddressPools ipAddressPoolSelectors interfaces") {
        match field {
            "aggregationLength" if spec[field] == 32 => {}
            "aggregationLengthV6" if spec[field] == 128 => {}
            "nodeSelectors" if advertisement.kind == "L2Advertisement" => {}
            "localPref" if spec[field] == 0 || spec[field] == 100 => {}
            "communities" => {
                let aliases: Vec<&Value> = all
                    .communities
                    .iter()
                    .flat_map(|resource| items(&resource.spec["communities"]))
                    .collect();
                for community in items(&spec[field]) {
                    let value = aliases
                        .iter()
                        .find(|alias| alias["name"] == *community)
                        .map_or(community, |alias| &alias["value"]);
                    report.warn(
                        line,
                        format!("add `--community {pool}={}` to `guideway bgp-config`", text(value)),
                    );
                }
            }
            "peers"
                if all
                    .peers
                    .iter()
                    .all(|peer| items(&spec[field]).contains(&json!(peer.name))) => {}
            _ => {
                return Err(Problem::new(
                    line,
                    format!("`{field}` of its advertisement cannot be translated, and changes what routers learn"),
                ));
            }
        }
    }
    Ok(())
}

fn peer(report: &Report<'_>, peer: &Resource) {
    let spec = &peer.spec;
    let mut command = vec!["guideway bgp-config --format bird".to_owned()];
    for (field, flag) in [
        ("myASN", "local-as"),
        ("peerAddress", "peer"),
        ("peerASN", "peer-as"),
        ("routerID", "router-id"),
    ] {
        if !spec[field].is_null() {
            command.push(format!("--{flag} {}", text(&spec[field])));
        }
    }
    let flags = [
        (spec["ebgpMultiHop"] == true, "--multihop 255"),
        (
            spec["password"].is_string() || spec["passwordSecret"]["name"].is_string(),
            "--password-file FILE",
        ),
        (spec["bfdProfile"].is_null(), "--no-bfd"),
    ];
    command.extend(
        flags
            .into_iter()
            .filter(|(applies, _)| *applies)
            .map(|(_, flag)| flag.to_owned()),
    );
    report.warn(
        peer.line,
        format!(
            "BGPPeer {} needs a BGP daemon on each node; configure it with `{}`",
            peer.name,
            command.join(" ")
        ),
    );
    for field in other_fields(
        spec,
        "myASN peerAddress peerASN routerID ebgpMultiHop password passwordSecret bfdProfile",
    ) {
        if field != "peerPort" || spec[field] != 179 {
            report.warn(
                peer.line,
                format!("`{field}` is not translated; set it in the daemon's configuration"),
            );
        }
    }
}
