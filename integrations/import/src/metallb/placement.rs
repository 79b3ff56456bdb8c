//! `nodeSelectors` of L2Advertisements. Guideway's nodes have names but no labels, so only a selection by hostname carries over.

use serde_json::Value;

use super::documents::Resource;
use super::{items, text};
use crate::report::Problem;

const HOSTNAME: &str = "kubernetes.io/hostname";

/// The nodes that announce a pool; `None` for all.
pub(super) fn nodes(advertisements: &[&Resource]) -> Result<Option<Vec<String>>, Problem> {
    let is_open = |advertisement: &&Resource| {
        let selectors = items(&advertisement.spec["nodeSelectors"]);
        selectors.is_empty() || selectors.iter().any(|selector| requirements(selector).is_empty())
    };
    if advertisements.iter().any(is_open) {
        return Ok(None);
    }
    let mut nodes = Vec::new();
    for advertisement in advertisements {
        for selector in items(&advertisement.spec["nodeSelectors"]) {
            let [(HOSTNAME, Some(names))] = requirements(selector)[..] else {
                let message =
                    format!("Guideway's nodes have no labels; select them by {HOSTNAME}, or remove `nodeSelectors`");
                return Err(Problem::new(advertisement.line, message));
            };
            for name in names.iter().map(text) {
                if !nodes.contains(&name) {
                    nodes.push(name);
                }
            }
        }
    }
    Ok(Some(nodes))
}

/// The key of each requirement of a label selector, and its allowed values if it lists them.
fn requirements(selector: &Value) -> Vec<(&str, Option<&[Value]>)> {
    let labels = selector["matchLabels"].as_object().into_iter().flatten();
    let labels = labels.map(|(key, value)| (key.as_str(), Some(std::slice::from_ref(value))));
    let expressions = items(&selector["matchExpressions"]).iter().map(|expression| {
        let values = (expression["operator"] == "In").then(|| items(&expression["values"]));
        (expression["key"].as_str().unwrap_or_default(), values)
    });
    labels.chain(expressions).collect()
}
