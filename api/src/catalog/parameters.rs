//! The query parameters of each resource and verb. OpenAPI publishes them, and a write with any other is refused.

use guideway_resources::{Kind, parts};

use super::{Computed, Resource, Source, Verb};

/// Name, type and description of a parameter of the query.
pub(crate) type Parameter = (&'static str, &'static str, &'static str);

/// The parameters that have a meaning for a request.
pub(crate) fn of(resource: &Resource, verb: Verb) -> impl Iterator<Item = &'static Parameter> + use<> {
    let of_verb: &[&[Parameter]] = match verb {
        Verb::Get => &[READ],
        Verb::List | Verb::Watch => &[SELECT, LIST],
        Verb::Create | Verb::Update => &[WRITE],
        Verb::Patch => &[WRITE, FORCE],
        Verb::Delete => &[DELETE],
        Verb::DeleteCollection => &[SELECT, PAGE, DELETE],
    };
    let selects = matches!(verb, Verb::List | Verb::DeleteCollection);
    let own: &[&[Parameter]] = match resource.source {
        Source::Computed(Computed::Session) if verb == Verb::DeleteCollection => &[SESSION, SESSION_ORDER, CONTINUE],
        Source::Computed(Computed::Session) if selects => &[SESSION, SESSION_ORDER, SKIP],
        Source::Computed(Computed::Revision) if verb == Verb::Get => &[REVISION],
        Source::Computed(Computed::SessionGroup) if selects => &[SESSION, SESSION_GROUPS],
        Source::Computed(Computed::ClosedSession) if selects => &[PERIOD],
        Source::Computed(Computed::TrafficStats) => &[TRAFFIC_STATS],
        Source::Stored(_) if resource.is_service() && verb.writes() => &[CONFIRM_WITHIN, NAME_FLAGS, IGNORE_PROBLEMS],
        Source::Stored(Kind::Secret | Kind::Namespace) if verb.writes() => &[IGNORE_PROBLEMS],
        Source::Stored(kind) if verb == Verb::List && parts::KINDS.contains(&kind) => &[OMIT_PARTS],
        Source::Computed(Computed::ChangeSet) => &[IGNORE_PROBLEMS],
        Source::Computed(Computed::Server) if !selects => &[WAIT],
        Source::Computed(_) | Source::Stored(_) => &[],
    };
    of_verb.iter().chain(own).copied().flatten()
}

const STRING: &str = "string";
const INTEGER: &str = "integer";
pub(crate) const BOOLEAN: &str = "boolean";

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

const PERIOD: &[Parameter] = &[
    (
        "since",
        STRING,
        "Only sessions that ended at or after this RFC 3339 time, or within this duration, such as 10m.",
    ),
    (
        "until",
        STRING,
        "Only sessions that ended at or before this RFC 3339 time, or at least this duration ago.",
    ),
];

const WAIT: &[Parameter] = &[(
    "wait",
    STRING,
    "With the subresource drain, how long to wait for the result, such as 5m; at most 1h. Default: not at all.",
)];

const CONFIRM_WITHIN: &[Parameter] = &[(
    "confirmWithin",
    STRING,
    "The cluster rolls the change back unless a Confirmation follows within this duration.",
)];

const IGNORE_PROBLEMS: &[Parameter] = &[(
    "ignoreProblems",
    BOOLEAN,
    "Apply a change even if it is known to break an ExposedService, one of them awaits confirmation, or it cannot be rolled back.",
)];

const OMIT_PARTS: &[Parameter] = &[(
    "omitParts",
    BOOLEAN,
    "Leave the parts of ExposedServices out of the list.",
)];

const NAME_FLAGS: &[Parameter] = &[(
    "nameFlags",
    BOOLEAN,
    "The rule of an invalid field names other settings by the flags of guideway expose.",
)];

const SESSION_ORDER: &[Parameter] = &[(
    "sortBy",
    STRING,
    "Sort key: name, age, idle, bytes, rate, client or endpoint. Prefix it with - for descending order.",
)];

const SKIP: &[Parameter] = &[(
    "skip",
    INTEGER,
    "Begin the list after this many sessions of its order; at most 1000000.",
)];

const SESSION_GROUPS: &[Parameter] = &[
    (
        "groupBy",
        STRING,
        "Comma-separated list of client, endpoint, listener, node, protocol and route. Defaults to route,endpoint.",
    ),
    (
        "rankBy",
        STRING,
        "Which groups come first: those with the most throughput, the default, or sessions.",
    ),
    (
        "acrossNamespaces",
        BOOLEAN,
        "Sum the sessions of all namespaces in one group, which then has no namespace.",
    ),
];

const TRAFFIC_STATS: &[Parameter] = &[
    (
        "history",
        STRING,
        "Include the history of this duration, such as 5m. At most 24h.",
    ),
    ("node", STRING, "Only the traffic of the node with this name."),
];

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

const PAGE: &[Parameter] = &[("limit", INTEGER, "Maximum number of objects to delete.")];

const CONTINUE: &[Parameter] = &[("continue", STRING, "The continue token from the previous response.")];
