//! The catalog of served resources, stored and computed.

pub(crate) mod parameters;
pub(crate) mod selector;

use guideway_resources::Kind;

/// A served resource, as listed in discovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Resource {
    /// API group; empty for the core group.
    pub(crate) group: &'static str,
    /// Version that is stored and preferred.
    pub(crate) version: &'static str,
    /// Older versions, served by relabelling.
    pub(crate) accepted_versions: &'static [&'static str],
    /// `kind` in manifests.
    pub(crate) name: &'static str,
    /// Name in paths.
    pub(crate) plural: &'static str,
    /// Lower-case singular.
    pub(crate) singular: &'static str,
    /// kubectl's short names.
    pub(crate) short_names: &'static [&'static str],
    /// False for cluster-scoped resources.
    pub(crate) namespaced: bool,
    /// Whether `/status` is a sub-resource.
    pub(crate) has_status: bool,
    /// Where its objects come from.
    pub(crate) source: Source,
}

/// Where objects come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// The replicated state.
    Stored(Kind),
    /// Computed on request.
    Computed(Computed),
}

/// A resource that is computed on request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Computed {
    /// Kubernetes Events.
    Event,
    /// Cluster members.
    Node,
    /// The lines of the nodes' audit logs.
    AuditRecord,
    /// Active sessions.
    Session,
    /// Replicated pins.
    Pin,
    /// Active sessions, aggregated by common fields.
    SessionGroup,
    /// Pools and each endpoint's share of the table.
    Pool,
    /// Cluster-wide health of checked endpoints.
    EndpointHealth,
    /// Traffic statistics of listeners, routes and endpoints.
    TrafficStats,
    /// Names and expiry of the certificates in TLS Secrets.
    Certificate,
    /// Sessions that ended recently.
    ClosedSession,
    /// Predicts the endpoint for one client.
    RouteReview,
    /// Predicts an object's effect on the tables.
    PoolReview,
    /// Follows one client's traffic on every node.
    PacketTrace,
    /// Applies several objects atomically.
    ChangeSet,
    /// The settings in force for an object, with their sources.
    EffectivePolicy,
    /// One entry of the list of problems.
    Problem,
    /// The endpoints of one machine in a namespace.
    Server,
    /// The configuration history.
    Revision,
    /// Restores an earlier revision.
    Rollback,
    /// Confirms a revision that awaits it.
    Confirmation,
    /// A step of a planned change of a Backend's writer.
    Switchover,
    /// Reports whether the nodes serve a change.
    RolloutReview,
    /// Descriptions of the stored kinds that Kubernetes does not have built in.
    CustomResourceDefinition,
    /// Authentication and authorization reviews.
    Access(AccessReview),
}

/// An authentication or authorization query. Create-only and never stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AccessReview {
    /// Checks one of the caller's permissions.
    SelfSubjectAccess,
    /// Checks a permission of any user or group.
    SubjectAccess,
    /// Checks a user's or group's permission in one namespace.
    LocalSubjectAccess,
    /// Lists the caller's permissions in a namespace.
    SelfSubjectRules,
    /// Returns the caller's identity.
    SelfSubject,
}

/// A Kubernetes API verb.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verb {
    /// Reads one object.
    Get,
    /// Reads a collection.
    List,
    /// Streams changes to a collection.
    Watch,
    /// Adds an object.
    Create,
    /// Replaces an object.
    Update,
    /// Changes parts of an object.
    Patch,
    /// Removes an object.
    Delete,
    /// Deletes the objects that match a selector.
    DeleteCollection,
}

const fn computed(
    source: Computed,
    name: &'static str,
    plural: &'static str,
    singular: &'static str,
    short_names: &'static [&'static str],
) -> Resource {
    Resource {
        group: "guideway.dev",
        version: "v1alpha1",
        accepted_versions: &[],
        name,
        plural,
        singular,
        short_names,
        namespaced: !matches!(source, Computed::Node | Computed::AuditRecord),
        has_status: false,
        source: Source::Computed(source),
    }
}

const fn access(
    source: AccessReview,
    group: &'static str,
    name: &'static str,
    plural: &'static str,
    singular: &'static str,
) -> Resource {
    Resource {
        group,
        version: "v1",
        namespaced: matches!(source, AccessReview::LocalSubjectAccess),
        ..computed(Computed::Access(source), name, plural, singular, &[])
    }
}

const AUTHORIZATION: &str = "authorization.k8s.io";

const TRAFFIC_STATS: Resource = computed(
    Computed::TrafficStats,
    "TrafficStats",
    "trafficstats",
    "trafficstats",
    &[],
);

const COMPUTED: [Resource; 29] = [
    Resource {
        group: "apiextensions.k8s.io",
        version: "v1",
        namespaced: false,
        ..computed(
            Computed::CustomResourceDefinition,
            "CustomResourceDefinition",
            "customresourcedefinitions",
            "customresourcedefinition",
            &["crd", "crds"],
        )
    },
    Resource {
        group: "",
        version: "v1",
        ..computed(Computed::Event, "Event", "events", "event", &["ev"])
    },
    computed(Computed::Node, "Node", "nodes", "node", &["no"]),
    computed(
        Computed::AuditRecord,
        "AuditRecord",
        "auditrecords",
        "auditrecord",
        &["audit"],
    ),
    computed(Computed::Session, "Session", "sessions", "session", &[]),
    computed(Computed::Pin, "Pin", "pins", "pin", &[]),
    computed(
        Computed::SessionGroup,
        "SessionGroup",
        "sessiongroups",
        "sessiongroup",
        &[],
    ),
    computed(Computed::Pool, "Pool", "pools", "pool", &[]),
    computed(Computed::Certificate, "Certificate", "certificates", "certificate", &[]),
    TRAFFIC_STATS,
    computed(
        Computed::ClosedSession,
        "ClosedSession",
        "closedsessions",
        "closedsession",
        &[],
    ),
    computed(
        Computed::EndpointHealth,
        "EndpointHealth",
        "endpointhealths",
        "endpointhealth",
        &["eph"],
    ),
    computed(Computed::RouteReview, "RouteReview", "routereviews", "routereview", &[]),
    computed(Computed::PoolReview, "PoolReview", "poolreviews", "poolreview", &[]),
    Resource {
        namespaced: false,
        ..computed(Computed::PacketTrace, "PacketTrace", "packettraces", "packettrace", &[])
    },
    computed(
        Computed::EffectivePolicy,
        "EffectivePolicy",
        "effectivepolicies",
        "effectivepolicy",
        &[],
    ),
    computed(Computed::Problem, "Problem", "problems", "problem", &[]),
    computed(Computed::Server, "Server", "servers", "server", &[]),
    computed(Computed::Switchover, "Switchover", "switchovers", "switchover", &[]),
    Resource::CHANGE_SET,
    Resource {
        namespaced: false,
        ..computed(Computed::Revision, "Revision", "revisions", "revision", &[])
    },
    Resource {
        namespaced: false,
        ..computed(Computed::Rollback, "Rollback", "rollbacks", "rollback", &[])
    },
    Resource {
        namespaced: false,
        ..computed(
            Computed::Confirmation,
            "Confirmation",
            "confirmations",
            "confirmation",
            &[],
        )
    },
    Resource {
        namespaced: false,
        ..computed(
            Computed::RolloutReview,
            "RolloutReview",
            "rolloutreviews",
            "rolloutreview",
            &[],
        )
    },
    access(
        AccessReview::SelfSubjectAccess,
        AUTHORIZATION,
        "SelfSubjectAccessReview",
        "selfsubjectaccessreviews",
        "selfsubjectaccessreview",
    ),
    access(
        AccessReview::SubjectAccess,
        AUTHORIZATION,
        "SubjectAccessReview",
        "subjectaccessreviews",
        "subjectaccessreview",
    ),
    access(
        AccessReview::LocalSubjectAccess,
        AUTHORIZATION,
        "LocalSubjectAccessReview",
        "localsubjectaccessreviews",
        "localsubjectaccessreview",
    ),
    access(
        AccessReview::SelfSubjectRules,
        AUTHORIZATION,
        "SelfSubjectRulesReview",
        "selfsubjectrulesreviews",
        "selfsubjectrulesreview",
    ),
    access(
        AccessReview::SelfSubject,
        "authentication.k8s.io",
        "SelfSubjectReview",
        "selfsubjectreviews",
        "selfsubjectreview",
    ),
];

const STORED_VERBS: &[Verb] = &[
    Verb::Create,
    Verb::Delete,
    Verb::DeleteCollection,
    Verb::Get,
    Verb::List,
    Verb::Patch,
    Verb::Update,
    Verb::Watch,
];

const READ_VERBS: &[Verb] = &[Verb::Get, Verb::List];
const WATCH_VERBS: &[Verb] = &[Verb::Get, Verb::List, Verb::Watch];
const GROUP_VERBS: &[Verb] = &[Verb::List, Verb::Watch];
const LIST_VERBS: &[Verb] = &[Verb::List];
const REVIEW_VERBS: &[Verb] = &[Verb::Create];
const SESSION_VERBS: &[Verb] = &[Verb::Delete, Verb::DeleteCollection, Verb::Get, Verb::List, Verb::Watch];

/// Verbs of the subresource `drain` of a Server.
pub(crate) const DRAIN_VERBS: &[Verb] = &[Verb::Delete, Verb::Get, Verb::Update];

/// Verbs of the `/status` subresource.
pub(crate) const STATUS_VERBS: &[Verb] = &[Verb::Get, Verb::Patch, Verb::Update];

impl Resource {
    /// Several writes as one.
    pub(crate) const CHANGE_SET: Resource = computed(Computed::ChangeSet, "ChangeSet", "changesets", "changeset", &[]);

    /// The statistics, whose permission also covers other counts of sessions.
    pub(crate) const TRAFFIC_STATS: Resource = TRAFFIC_STATS;

    /// Every resource, grouped by API group.
    pub(crate) fn all() -> impl Iterator<Item = Resource> {
        Kind::all().map(Resource::stored).chain(COMPUTED)
    }

    /// The resource for a stored kind.
    pub(crate) fn stored(kind: Kind) -> Resource {
        let info = kind.info();
        Resource {
            group: info.group,
            version: info.version,
            accepted_versions: info.accepted_versions,
            name: info.name,
            plural: info.plural,
            singular: info.singular,
            short_names: info.short_names,
            namespaced: info.namespaced,
            has_status: info.has_status,
            source: Source::Stored(kind),
        }
    }

    /// The resource at a path, with the served version as a static string.
    pub(crate) fn find(group: &str, version: &str, plural: &str) -> Option<(Resource, &'static str)> {
        let resource = Resource::all().find(|row| row.group == group && row.plural == plural)?;
        let version = resource.versions().find(|served| *served == version)?;
        Some((resource, version))
    }

    /// The resource for a manifest's `apiVersion` and `kind`, with the served version as a static string.
    pub(crate) fn of_manifest(api_version: &str, kind: &str) -> Option<(Resource, &'static str)> {
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        let resource = Resource::all().find(|row| row.group == group && row.name == kind)?;
        let version = resource.versions().find(|served| *served == version)?;
        Some((resource, version))
    }

    /// Served versions, the preferred one first.
    pub(crate) fn versions(&self) -> impl Iterator<Item = &'static str> + use<> {
        std::iter::once(self.version).chain(self.accepted_versions.iter().copied())
    }

    /// The supported verbs, excluding subresources.
    pub(crate) fn verbs(&self) -> &'static [Verb] {
        match self.source {
            Source::Stored(_) => STORED_VERBS,
            Source::Computed(
                Computed::Event | Computed::Node | Computed::Pool | Computed::EndpointHealth | Computed::Server,
            ) => WATCH_VERBS,
            Source::Computed(Computed::Pin | Computed::CustomResourceDefinition) => READ_VERBS,
            Source::Computed(Computed::SessionGroup | Computed::Problem) => GROUP_VERBS,
            Source::Computed(Computed::Certificate) => READ_VERBS,
            Source::Computed(Computed::TrafficStats | Computed::ClosedSession) => READ_VERBS,
            Source::Computed(Computed::AuditRecord) => LIST_VERBS,
            Source::Computed(Computed::EffectivePolicy) => &[Verb::Get],
            Source::Computed(Computed::Revision) => READ_VERBS,
            Source::Computed(Computed::Rollback | Computed::Confirmation | Computed::RolloutReview) => REVIEW_VERBS,
            Source::Computed(Computed::Session) => SESSION_VERBS,
            Source::Computed(Computed::PacketTrace | Computed::Switchover) => REVIEW_VERBS,
            Source::Computed(
                Computed::RouteReview | Computed::PoolReview | Computed::ChangeSet | Computed::Access(_),
            ) => REVIEW_VERBS,
        }
    }

    /// The resource whose permissions a request needs. A kind that only presents others has none of its own, so that existing roles cover it.
    pub(crate) fn authorized_as(&self) -> Resource {
        match self.source {
            Source::Stored(Kind::ExposedService) | Source::Computed(Computed::EffectivePolicy) => {
                Resource::stored(Kind::Gateway)
            }
            Source::Computed(Computed::Problem) => TRAFFIC_STATS,
            Source::Computed(Computed::Server) => Resource {
                plural: "pools",
                ..*self
            },
            Source::Computed(_) | Source::Stored(_) => *self,
        }
    }

    /// The verb whose permission a request needs.
    pub(crate) fn authorized_verb<'a>(&self, verb: &'a str) -> &'a str {
        match (self.source, verb) {
            (Source::Computed(Computed::Problem), "watch") => "list",
            _ => verb,
        }
    }

    /// Whether it is the kind ExposedService.
    pub(crate) fn is_service(&self) -> bool {
        self.source == Source::Stored(Kind::ExposedService)
    }

    /// Whether it has the subresource `drain`.
    pub(crate) fn has_drain(&self) -> bool {
        self.source == Source::Computed(Computed::Server)
    }

    /// Whether a create is only a query, with no side effects.
    pub(crate) fn is_review(&self) -> bool {
        self.verbs() == REVIEW_VERBS
            && !matches!(
                self.source,
                Source::Computed(
                    Computed::ChangeSet | Computed::Rollback | Computed::Confirmation | Computed::Switchover
                )
            )
    }

    /// Whether the resource supports list but not watch.
    pub(crate) fn is_read_without_watch(&self) -> bool {
        self.verbs().contains(&Verb::List) && !self.verbs().contains(&Verb::Watch)
    }

    /// The name used in messages, such as `services` or `gateways.gateway.networking.k8s.io`.
    pub(crate) fn qualified(&self) -> String {
        if self.group.is_empty() {
            self.plural.to_owned()
        } else {
            format!("{}.{}", self.plural, self.group)
        }
    }

    /// Whether a delete returns the object instead of a `Status`. This must match Kubernetes, because generated clients
    /// decode only one of the two.
    pub(crate) fn delete_returns_object(&self) -> bool {
        (self.group.is_empty() && self.name == "Service") || self.is_service()
    }

    /// Whether strategic merge patch is supported. As in Kubernetes, only built-in groups support it.
    pub(crate) fn supports_strategic_merge(&self) -> bool {
        matches!(self.group, "" | "discovery.k8s.io" | "rbac.authorization.k8s.io")
    }
}

/// `group/version`, or only the version in the core group.
pub(crate) fn api_version(group: &str, version: &str) -> String {
    if group.is_empty() {
        version.to_owned()
    } else {
        format!("{group}/{version}")
    }
}

impl Verb {
    /// The name used in discovery and metrics.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Verb::Get => "get",
            Verb::List => "list",
            Verb::Watch => "watch",
            Verb::Create => "create",
            Verb::Update => "update",
            Verb::Patch => "patch",
            Verb::Delete => "delete",
            Verb::DeleteCollection => "deletecollection",
        }
    }

    /// Whether the verb changes state, so that a timeout leaves its outcome unknown.
    pub(crate) fn writes(self) -> bool {
        !matches!(self, Verb::Get | Verb::List | Verb::Watch)
    }
}
