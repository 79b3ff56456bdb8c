//! Aggregated discovery: the resources that the server serves, and their paths.

use guideway_system::text::percent::encoded;
use serde::Deserialize;

use crate::list::Page;
use crate::{Client, RequestError};
use guideway_wire::Metadata;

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
        let groups: Page<Group> = client.read(path).await?;
        // The preferred version of a group comes first.
        for resource in groups.items.into_iter().flat_map(of_group) {
            let is_known = |known: &Resource| known.group == resource.group && known.plural == resource.plural;
            if !resource.verbs.is_empty() && !resources.iter().any(is_known) {
                resources.push(resource);
            }
        }
    }
    Ok(resources)
}

#[derive(Deserialize)]
struct Group {
    #[serde(default)]
    metadata: Metadata,
    versions: Vec<Version>,
}

#[derive(Deserialize)]
struct Version {
    version: String,
    resources: Vec<Served>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Served {
    resource: String,
    singular_resource: String,
    response_kind: ResponseKind,
    scope: String,
    short_names: Vec<String>,
    categories: Vec<String>,
    verbs: Vec<String>,
}

#[derive(Default, Deserialize)]
struct ResponseKind {
    kind: String,
}

fn of_group(group: Group) -> Vec<Resource> {
    let mut resources = Vec::new();
    for version in group.versions {
        for served in version.resources {
            resources.push(Resource {
                group: group.metadata.name.clone(),
                version: version.version.clone(),
                kind: served.response_kind.kind,
                plural: served.resource,
                singular: served.singular_resource,
                short_names: served.short_names,
                categories: served.categories,
                verbs: served.verbs,
                namespaced: served.scope == "Namespaced",
            });
        }
    }
    resources
}
