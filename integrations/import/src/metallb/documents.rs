//! Reads custom resources and lists of them, and converts the ConfigMap of MetalLB before 0.13 into custom resources.

use serde_json::{Map, Value, json};

use super::{items, other_fields, text};
use crate::report::{Problem, Report, Source};

/// The ConfigMap's keys and the fields that replaced them.
const RENAMED: [(&str, &str); 12] = [
    ("aggregation-length", "aggregationLength"),
    ("aggregation-length-v6", "aggregationLengthV6"),
    ("auto-assign", "autoAssign"),
    ("avoid-buggy-ips", "avoidBuggyIPs"),
    ("bfd-profile", "bfdProfile"),
    ("bgp-advertisements", "bgpAdvertisements"),
    ("ebgp-multihop", "ebgpMultiHop"),
    ("localpref", "localPref"),
    ("my-asn", "myASN"),
    ("peer-address", "peerAddress"),
    ("peer-asn", "peerASN"),
    ("router-id", "routerID"),
];

pub(super) struct Resource {
    /// The first line of its document.
    pub(super) line: usize,
    pub(super) kind: String,
    pub(super) name: String,
    pub(super) labels: Value,
    pub(super) spec: Value,
}

pub(super) fn resources(report: &Report<'_>, source: &Source) -> Result<Vec<Resource>, Problem> {
    let mut documents: Vec<(usize, String)> = Vec::new();
    let mut is_new = true;
    for (line, text) in source.lines() {
        if text.starts_with("---") {
            is_new = true;
        } else if let Some((_, document)) = documents.last_mut().filter(|_| !is_new) {
            document.extend(["\n", text]);
        } else if !text.trim().is_empty() && !text.trim().starts_with('#') {
            documents.push((line, text.to_owned()));
            is_new = false;
        }
    }
    let mut resources = Vec::new();
    for (line, text) in documents {
        let document = parse(line, &text)?;
        let objects = if document["items"].is_array() {
            items(&document["items"])
        } else {
            std::slice::from_ref(&document)
        };
        for object in objects {
            add(report, line, object, &mut resources)?;
        }
    }
    Ok(resources)
}

fn parse(line: usize, text: &str) -> Result<Value, Problem> {
    // The parser's further lines quote the input, which may hold a password.
    let invalid = |error: String| {
        format!(
            "the YAML document that starts here is invalid: {}",
            error.lines().next().unwrap_or_default()
        )
    };
    serde_saphyr::from_str(&format!("{text}\n")).map_err(|error| Problem::new(line, invalid(error.to_string())))
}

fn add(report: &Report<'_>, line: usize, object: &Value, resources: &mut Vec<Resource>) -> Result<(), Problem> {
    let (kind, name) = (text(&object["kind"]), text(&object["metadata"]["name"]));
    let embedded = object["data"]["config"]
        .as_str()
        .filter(|config| kind == "ConfigMap" && config.contains("address-pools"));
    if let Some(config) = embedded {
        legacy(line, &parse(line, config)?, resources);
    } else if let Some(config) = [object, &object["configInline"]]
        .into_iter()
        .find(|config| config["address-pools"].is_array())
    {
        legacy(line, config, resources);
    } else if !text(&object["apiVersion"]).starts_with("metallb.io/") {
        report.warn(line, "this document is not translated: it is not a MetalLB resource");
    } else if !object["metadata"]["name"].is_string() {
        return Err(Problem::new(line, format!("this {kind} needs `metadata.name`")));
    } else if let Some(field) = other_fields(object, "apiVersion kind metadata spec status").next() {
        return Err(Problem::new(
            line,
            format!("{kind} {name} has the unknown field `{field}`; indent it under `spec`"),
        ));
    } else if kind == "AddressPool" {
        legacy_pool(line, &name, renamed(&object["spec"]), resources);
    } else {
        resources.push(Resource {
            line,
            kind,
            name,
            labels: object["metadata"]["labels"].clone(),
            spec: object["spec"].clone(),
        });
    }
    Ok(())
}

fn resource(line: usize, kind: &str, name: &str, spec: Value) -> Resource {
    Resource {
        line,
        kind: kind.to_owned(),
        name: name.to_owned(),
        labels: Value::Null,
        spec,
    }
}

fn renamed(object: &Value) -> Map<String, Value> {
    let rename = |key: &str| {
        RENAMED
            .iter()
            .find(|(old, _)| *old == key)
            .map_or(key, |(_, new)| new)
            .to_owned()
    };
    object
        .as_object()
        .into_iter()
        .flatten()
        .map(|(key, value)| (rename(key), value.clone()))
        .collect()
}

fn legacy(line: usize, config: &Value, resources: &mut Vec<Resource>) {
    for pool in items(&config["address-pools"]) {
        legacy_pool(line, &text(&pool["name"]), renamed(pool), resources);
    }
    for peer in items(&config["peers"]) {
        resources.push(resource(
            line,
            "BGPPeer",
            &text(&peer["peer-address"]),
            renamed(peer).into(),
        ));
    }
    let aliases = config["bgp-communities"].as_object().into_iter().flatten();
    let aliases: Vec<Value> = aliases
        .map(|(name, value)| json!({ "name": name, "value": value }))
        .collect();
    resources.push(resource(line, "Community", "", json!({ "communities": aliases })));
}

fn legacy_pool(line: usize, name: &str, mut spec: Map<String, Value>, resources: &mut Vec<Resource>) {
    spec.remove("name");
    let listed = spec.remove("bgpAdvertisements").unwrap_or_default();
    // Any other protocol stays, and so leaves the pool out.
    let kind = match spec.get("protocol").and_then(Value::as_str) {
        Some("bgp") => Some("BGPAdvertisement"),
        Some("layer2") => Some("L2Advertisement"),
        _ => None,
    };
    if let Some(kind) = kind {
        spec.remove("protocol");
        for advertisement in items(&listed).iter().map(renamed).chain([Map::new()]) {
            let mut advertisement = Value::from(advertisement);
            advertisement["ipAddressPools"] = json!([name]);
            resources.push(resource(line, kind, name, advertisement));
        }
    }
    resources.push(resource(line, "IPAddressPool", name, spec.into()));
}
