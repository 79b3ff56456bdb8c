//! Aggregated discovery: the resources that the server serves, and their paths.

use guideway_system::text::percent::encoded;
use serde_json::Value;

use crate::nodes::items;
use crate::{Client, RequestError};

const AGGREGATED: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

/// A served resource, in its preferred version.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Resource {
    /// Empty for the core group.
    pub group: String,
    pub version: String,
    pub kind: String,
    pub plural: String,
    pub singular: String,
    pub short_names: Vec<String>,
    pub categories: Vec<String>,
    pub verbs: Vec<String>,
    pub namespaced: bool,
}

impl Resource {
    /// Whether `name` is its kind, plural, singular or a short name, in any case and optionally followed by `.GROUP`.
    pub fn is_named(&self, name: &str) -> bool {
        let (name, group) = name.split_once('.').unwrap_or((name, self.group.as_str()));
        let mut names = [&self.kind, &self.plural, &self.singular]
            .into_iter()
            .chain(&self.short_names);
        group.eq_ignore_ascii_case(&self.group) && names.any(|own| own.eq_ignore_ascii_case(name))
    }

    pub fn supports(&self, verb: &str) -> bool {
        self.verbs.iter().any(|own| own == verb)
    }

    pub fn api_version(&self) -> String {
        match self.group.as_str() {
            "" => self.version.clone(),
            group => format!("{group}/{}", self.version),
        }
    }

    /// The path of the collection in a namespace, or in all. A cluster-scoped resource ignores the namespace.
    pub fn collection(&self, namespace: Option<&str>) -> String {
        let root = if self.group.is_empty() { "api" } else { "apis" };
        let (version, plural) = (self.api_version(), &self.plural);
        match namespace.filter(|_| self.namespaced) {
            Some(namespace) => format!("/{root}/{version}/namespaces/{}/{plural}", encoded(namespace)),
            None => format!("/{root}/{version}/{plural}"),
        }
    }

    /// The path of an object. `name` must not be empty, or this is the path of the collection.
    pub fn object(&self, namespace: &str, name: &str) -> String {
        format!("{}/{}", self.collection(Some(namespace)), encoded(name))
    }

    /// `gateway/edge`
    pub fn reference(&self, name: &str) -> String {
        format!("{}/{name}", self.singular)
    }
}

/// Every resource that supports some verb, the core group first.
pub async fn resources(client: &Client) -> Result<Vec<Resource>, RequestError> {
    let client = client.accepting(AGGREGATED);
    let mut resources: Vec<Resource> = Vec::new();
    for path in ["/api", "/apis"] {
        let groups = client.get(path).await?;
        // The preferred version of a group comes first.
        for resource in items(&groups).flat_map(of_group) {
            let is_known = |known: &Resource| known.group == resource.group && known.plural == resource.plural;
            if !resource.verbs.is_empty() && !resources.iter().any(is_known) {
                resources.push(resource);
            }
        }
    }
    Ok(resources)
}

fn of_group(group: &Value) -> Vec<Resource> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let texts = |value: &Value| -> Vec<String> { value.as_array().into_iter().flatten().map(text).collect() };
    let mut resources = Vec::new();
    for version in group["versions"].as_array().into_iter().flatten() {
        for resource in version["resources"].as_array().into_iter().flatten() {
            resources.push(Resource {
                group: text(&group["metadata"]["name"]),
                version: text(&version["version"]),
                kind: text(&resource["responseKind"]["kind"]),
                plural: text(&resource["resource"]),
                singular: text(&resource["singularResource"]),
                short_names: texts(&resource["shortNames"]),
                categories: texts(&resource["categories"]),
                verbs: texts(&resource["verbs"]),
                namespaced: resource["scope"] == "Namespaced",
            });
        }
    }
    resources
}
