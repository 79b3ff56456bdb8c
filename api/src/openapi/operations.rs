//! Paths and operations of a document.

use serde_json::{Map, Value, json};

use crate::catalog::{Computed, Resource, STATUS_VERBS, Source, Verb};
use crate::openapi::schemas::component_name;
use crate::rest::patch;

/// Adds the paths of one resource, `prefix` being such as `apis/discovery.k8s.io/v1`.
pub(super) fn add(resource: &Resource, version: &str, prefix: &str, paths: &mut Map<String, Value>) {
    let scope = if resource.namespaced {
        "namespaces/{namespace}/"
    } else {
        ""
    };
    let collection = format!("/{prefix}/{scope}{}", resource.plural);
    let operations = Operations { resource, version };
    let verbs = resource.verbs();
    let mut add = |path: String, verbs: &[Verb], in_namespace: bool, named: bool| {
        paths.insert(path, operations.path_item(verbs, in_namespace, named));
    };
    if resource.namespaced {
        let across: Vec<Verb> = only(verbs, &[Verb::List]);
        add(format!("/{prefix}/{}", resource.plural), &across, false, false);
    }
    let on_collection = only(verbs, &[Verb::List, Verb::Create, Verb::DeleteCollection]);
    add(collection.clone(), &on_collection, resource.namespaced, false);
    let on_object = only(verbs, &[Verb::Get, Verb::Update, Verb::Patch, Verb::Delete]);
    let object = format!("{collection}/{{name}}");
    add(object.clone(), &on_object, resource.namespaced, true);
    if resource.has_status {
        add(
            format!("{collection}/{{name}}/status"),
            STATUS_VERBS,
            resource.namespaced,
            true,
        );
    }
    if on_object.is_empty() {
        paths.insert(object, operations.refused_patch());
    }
}

fn only(verbs: &[Verb], wanted: &[Verb]) -> Vec<Verb> {
    wanted.iter().copied().filter(|verb| verbs.contains(verb)).collect()
}

struct Operations<'a> {
    resource: &'a Resource,
    version: &'a str,
}

impl Operations<'_> {
    fn path_item(&self, verbs: &[Verb], in_namespace: bool, named: bool) -> Value {
        let mut item = Map::new();
        for verb in verbs {
            item.insert(method(*verb).to_owned(), self.operation(*verb));
        }
        let parameters: Vec<Value> = [("namespace", in_namespace), ("name", named)]
            .into_iter()
            .filter(|(_, present)| *present)
            .map(|(name, _)| json!({ "name": name, "in": "path", "required": true, "schema": { "type": "string" } }))
            .collect();
        item.insert("parameters".to_owned(), Value::Array(parameters));
        Value::Object(item)
    }

    /// The path item for a create-only kind. kubectl creates a kind only if it has a `PATCH` operation with
    /// `fieldValidation`, so describe one that returns 405.
    fn refused_patch(&self) -> Value {
        let mut item = self.path_item(&[Verb::Patch], self.resource.namespaced, true);
        item["patch"]["responses"] = json!({
            "405": { "description": "This kind is create-only; objects are not stored and cannot be patched." },
        });
        item
    }

    fn operation(&self, verb: Verb) -> Value {
        let name = component_name(self.resource, self.version);
        let object = json!({ "$ref": format!("#/components/schemas/{name}") });
        let response = match verb {
            Verb::List | Verb::DeleteCollection => json!({ "$ref": format!("#/components/schemas/{name}List") }),
            Verb::Delete if !self.resource.delete_returns_object() => json!({ "type": "object" }),
            _ => object.clone(),
        };
        let code = if verb == Verb::Create { "201" } else { "200" };
        let mut operation = json!({
            "tags": [self.resource.plural],
            "parameters": self.parameters(verb),
            "responses": {
                code: { "description": "Done", "content": { "application/json": { "schema": response } } },
            },
            "x-kubernetes-action": action(verb),
            "x-kubernetes-group-version-kind": {
                "group": self.resource.group,
                "version": self.version,
                "kind": self.resource.name,
            },
        });
        if let Some(content) = self.request_content(verb, &object) {
            operation["requestBody"] = json!({ "required": verb != Verb::Delete, "content": content });
        }
        operation
    }

    fn parameters(&self, verb: Verb) -> Vec<Value> {
        let selects = matches!(verb, Verb::List | Verb::DeleteCollection);
        let own: &[&[Parameter]] = match self.resource.source {
            Source::Computed(Computed::Session) if selects => &[SESSION, SESSION_ORDER],
            Source::Computed(Computed::Revision) if verb == Verb::Get => &[REVISION],
            Source::Computed(Computed::SessionGroup) if selects => &[SESSION, SESSION_GROUPS],
            Source::Computed(Computed::TrafficStats) => &[TRAFFIC_STATS],
            Source::Computed(Computed::ExposedService) if verb.writes() => &[CONFIRM_WITHIN],
            Source::Computed(_) | Source::Stored(_) => &[],
        };
        let own = own.iter().copied().flatten().map(described);
        parameters(verb).into_iter().chain(own).collect()
    }

    fn request_content(&self, verb: Verb, object: &Value) -> Option<Map<String, Value>> {
        let content = |types: &[&str], schema: &Value| {
            types
                .iter()
                .map(|media_type| ((*media_type).to_owned(), json!({ "schema": schema })))
                .collect()
        };
        match verb {
            Verb::Create | Verb::Update => Some(content(&["application/json", "application/yaml"], object)),
            Verb::Patch if self.resource.source == Source::Computed(Computed::ExposedService) => {
                Some(content(&[patch::MERGE_PATCH, "application/json"], object))
            }
            Verb::Patch => Some(content(patch::content_types(self.resource), &json!({}))),
            Verb::Delete | Verb::DeleteCollection => Some(content(&["application/json"], &json!({ "type": "object" }))),
            Verb::Get | Verb::List | Verb::Watch => None,
        }
    }
}

fn method(verb: Verb) -> &'static str {
    match verb {
        Verb::Get | Verb::List | Verb::Watch => "get",
        Verb::Create => "post",
        Verb::Update => "put",
        Verb::Patch => "patch",
        Verb::Delete | Verb::DeleteCollection => "delete",
    }
}

/// The `x-kubernetes-action` name, which differs from the verb for create and update.
fn action(verb: Verb) -> &'static str {
    match verb {
        Verb::Create => "post",
        Verb::Update => "put",
        other => other.as_str(),
    }
}

/// Name, type and description of a parameter of the query.
type Parameter = (&'static str, &'static str, &'static str);

const STRING: &str = "string";
const INTEGER: &str = "integer";
const BOOLEAN: &str = "boolean";

/// Session filters other than field selectors.
const SESSION: &[Parameter] = &[
    ("clientCIDR", STRING, "Only sessions whose client is in this CIDR."),
    ("minAge", STRING, "Only sessions older than this duration, such as 5m."),
    ("maxAge", STRING, "Only sessions younger than this duration."),
    ("minIdle", STRING, "Only sessions idle for longer than this duration."),
    ("maxIdle", STRING, "Only sessions idle for less than this duration."),
    (
        "minBytes",
        STRING,
        "Only sessions that transferred more bytes than this in both directions together, such as 4Mi.",
    ),
];

const REVISION: &[Parameter] = &[(
    "since",
    INTEGER,
    "Return all changes after this revision. Defaults to the previous revision.",
)];

const CONFIRM_WITHIN: &[Parameter] = &[(
    "confirmWithin",
    STRING,
    "The cluster rolls the change back unless a Confirmation follows within this duration.",
)];

const SESSION_ORDER: &[Parameter] = &[(
    "sortBy",
    STRING,
    "Sort key: name, age, idle, bytes, rate, client or endpoint. Prefix it with - for descending order.",
)];

const SESSION_GROUPS: &[Parameter] = &[(
    "groupBy",
    STRING,
    "Comma-separated list of client, endpoint, listener, node, protocol and route. Defaults to route,endpoint.",
)];

const TRAFFIC_STATS: &[Parameter] = &[
    (
        "history",
        STRING,
        "Include the history of this duration, such as 5m. At most 24h.",
    ),
    ("node", STRING, "Only the traffic of the node with this name."),
];

fn described((name, kind, text): &Parameter) -> Value {
    json!({ "name": name, "in": "query", "description": text, "schema": { "type": kind, "uniqueItems": true } })
}

#[expect(clippy::too_many_lines, reason = "tables of query parameters")]
fn parameters(verb: Verb) -> Vec<Value> {
    const WRITE: &[Parameter] = &[
        (
            "dryRun",
            STRING,
            "All: evaluate the write against the current state without persisting it.",
        ),
        (
            "fieldManager",
            STRING,
            "Name of the field manager in metadata.managedFields. Required for server-side apply; otherwise defaults \
             to the program in User-Agent.",
        ),
        (
            "fieldValidation",
            STRING,
            "Handling of unknown and duplicate fields: Strict rejects the request, Warn (default) returns warnings, \
             Ignore drops them.",
        ),
    ];
    const FORCE: &[Parameter] = &[(
        "force",
        BOOLEAN,
        "Force a server-side apply to take ownership of conflicting fields.",
    )];
    const SELECT: &[Parameter] = &[
        ("labelSelector", STRING, "Only objects with these labels."),
        (
            "fieldSelector",
            STRING,
            "Only objects with these fields: metadata.name, metadata.namespace, and those that docs/reference/api.md names.",
        ),
    ];
    const LIST: &[Parameter] = &[
        ("limit", INTEGER, "Maximum number of objects in the response."),
        ("continue", STRING, "The continue token from the previous response."),
        (
            "resourceVersion",
            STRING,
            "Unset: linearizable read. 0: this node's local state. Otherwise: at least this version.",
        ),
        ("resourceVersionMatch", STRING, "NotOlderThan or Exact."),
        ("watch", BOOLEAN, "Watch for changes instead of listing."),
        ("allowWatchBookmarks", BOOLEAN, "Send bookmarks on a watch."),
        (
            "sendInitialEvents",
            BOOLEAN,
            "Start the watch with an ADDED event for every existing object.",
        ),
        ("timeoutSeconds", INTEGER, "Timeout of the watch, in seconds."),
    ];
    const READ: &[Parameter] = &[(
        "resourceVersion",
        STRING,
        "Unset: linearizable read. 0: this node's local state. Otherwise: at least this version.",
    )];
    const DELETE: &[Parameter] = &[
        (
            "dryRun",
            STRING,
            "All: evaluate the delete against the current state without persisting it.",
        ),
        (
            "propagationPolicy",
            STRING,
            "Accepted and ignored; no object has dependents.",
        ),
        (
            "gracePeriodSeconds",
            INTEGER,
            "Accepted and ignored; deletes are immediate.",
        ),
    ];
    let tables: &[&[Parameter]] = match verb {
        Verb::Get => &[READ],
        Verb::List | Verb::Watch => &[SELECT, LIST],
        Verb::Create | Verb::Update => &[WRITE],
        Verb::Patch => &[WRITE, FORCE],
        Verb::Delete => &[DELETE],
        Verb::DeleteCollection => &[SELECT, DELETE],
    };
    tables.iter().flat_map(|table| table.iter()).map(described).collect()
}
