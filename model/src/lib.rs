//! The replicated state of a Guideway cluster: resource types, the transition function
//! [`State::apply`], and [`plan::compile`], which turns state into what a data plane needs.
//!
//! Pure: no I/O, no clock, no randomness, no async. The same commands give byte-equal state and
//! byte-equal plans on every node.
//!
//! This crate only re-exports the stable items of five crates, each of which depends on those before it:
//! `guideway-resources`, `guideway-plan`, `guideway-status`, `guideway-compiler` and `guideway-state`.
//! Their other public items exist for each other, and may change.
#![forbid(unsafe_code)]

mod compat;

pub use guideway_plan::{ban, diagnosis, digest, floating, flow, lease, session, trace};
pub use guideway_resources::{certificate, duration, fields, kind, object, resource, schema, sealing};
pub use guideway_state::{
    admin_request, cluster_keys, command, history, impact, naming, outcome, problems, review, serving, user_event, wire,
};

pub use crate::command::{Command, Proposal};
#[expect(deprecated, reason = "keeps the old module paths")]
pub use crate::compat::{authority, deed, errand};
pub use crate::kind::Kind;
pub use crate::node::{Incarnation, NodeId};
pub use crate::object::{Object, ObjectKey};
pub use crate::outcome::{Outcome, Refusal};
pub use crate::plan::Plan;
pub use crate::state::State;

/// Health checks, votes and ejections.
pub mod health {
    #[doc(hidden)]
    #[deprecated(note = "use `CheckTarget`")]
    pub use guideway_plan::health::CheckTarget as Watched;
    #[doc(hidden)]
    #[deprecated(note = "use `LocalHealth`")]
    pub use guideway_plan::health::LocalHealth as Opinion;
    pub use guideway_plan::health::{
        AgentProbe, Check, CheckOptions, CheckTarget, Data, DnsProbe, Ejection, EjectionCause, Exchange, Expectation,
        GrpcProbe, HttpProbe, LastProbe, LocalHealth, Met, Passive, Pattern, Probe, SecretKey, SecretScope, Step,
        TlsProbe, Trust,
    };
    pub use guideway_state::state::{FirstCheck, Verdict, Vote};
}

/// Object metadata.
pub mod meta {
    pub use guideway_resources::meta::{
        Condition, ConditionStatus, FieldsType, FieldsV1, LabelSelector, LabelSelectorRequirement, ManagedFieldsEntry,
        ManagedFieldsOperation, ObjectMeta, OwnerReference, Timestamp, Uid, UnixMillis,
    };
}

/// Objects mirrored from Kubernetes.
pub mod mirror {
    pub use guideway_resources::mirror::{
        DIRECT_RETURN, MIRRORED_KINDS, Mirror, OTHER_SOURCE, PREVIOUS_ADDRESSES, SOURCE_LABEL, has_direct_return,
        mirrored_from, mirrored_uid, previous_addresses, source_of,
    };
}

/// Cluster members and their sockets.
pub mod node {
    pub use guideway_plan::member::{NodeRecord, NodeView};
    #[doc(hidden)]
    #[deprecated(note = "use `DriverInfo`")]
    pub use guideway_plan::node::DriverInfo as DriverFacts;
    #[doc(hidden)]
    #[deprecated(note = "use `NodeInfo`")]
    pub use guideway_plan::node::NodeInfo as NodeFacts;
    #[doc(hidden)]
    #[deprecated(note = "use `NodeStats`")]
    pub use guideway_plan::node::NodeStats as NodeFigures;
    pub use guideway_plan::node::{
        BindAddress, BindFailure, BindResult, DriverInfo, Incarnation, NodeId, NodeInfo, NodeStats, Protocol, Role,
        SocketKey,
    };
}

/// Replicated assignments of flows to endpoints.
pub mod pin {
    pub use guideway_plan::pin::{Hold, Holder, PinBatch, PinChange, PinKey, Pins, PoolNumber, Replacement};
}

/// What a data plane serves, and the compiler that derives it from the state.
pub mod plan {
    pub use guideway_compiler::compile::Means;
    #[doc(hidden)]
    #[deprecated(note = "use `EndpointPhase`")]
    pub use guideway_plan::plan::EndpointPhase as Standing;
    pub use guideway_plan::plan::{
        AcceptLimit, Affinity, AffinityGroup, AffinityKind, Algorithm, Amplification, BackendSettings, BackendTls,
        Balancing, Certificate, Choice, ClientPrefix, ClientSettings, ClientTrust, ClusterGuard, DatagramBounds,
        EndpointPhase, Entry, GuardSettings, HostPattern, Keepalive, KeyKind, LimitScope, Listener, ListenerName,
        ListenerService, NoChoice, OpaqueListener, Phase, Plan, PlanFilter, Pool, PoolId, ProxyIn, ProxyOut,
        ProxyVersion, Rate, Refusal, Replication, Roots, Route, SourceFilter, Specificity, Standby, TlsHandling,
        TlsListener, TlsParameters, TlsPort, UdpSettings, Unmatched, Upstream, Why,
    };
    pub use guideway_state::plan::{compile, compile_on, compile_opened, compile_with};
}

/// Role-based access control.
pub mod rbac {
    pub use guideway_state::rbac::{
        ANONYMOUS, AUTHENTICATED, Attributes, Decision, Grant, GrantRefusal, Held, MASTERS, ResourceAttributes,
        Subject, UNAUTHENTICATED, User, authorize, check_binding, check_rules, held,
    };

    /// The built-in ClusterRoles.
    pub mod built_in {
        pub use guideway_state::built_in_roles::{
            ADDED_ROLES, BUILT_IN_ROLES, MAINTAINER_ROLE, MONITORING_ROLE, is_viewed, rules_of,
        };
    }
}

/// The replicated state.
pub mod state {
    pub use guideway_state::state::{
        AcmeObstacle, Applied, BUILT_IN_CLASS, CONTROLLER_NAME, Change, ChangeKind, ChangesExpired, DEFAULT_NAMESPACE,
        DueFailback, Event, Happening, JoinTokenRecord, RebalanceEvent, RebalancedPool, Renaming, Sighting,
        SnapshotDecodeError, State,
    };
}

/// Derived status.
pub mod status {
    /// Condition types.
    pub mod condition {
        pub use guideway_status::condition::{
            ACCEPTED, ANNOUNCED, BALANCED, CLIENT_ADDRESS_PRESERVED, CONFLICTED, DRAINED, FAILOVER_READY, HEALTHY,
            INSECURE_FRONTEND_VALIDATION, LOAD_BALANCER_READY, NO_ENDPOINT_SLICES, OVERLAPPING_TLS_CONFIG,
            PARTIALLY_INVALID, PROGRAMMED, RESOLVED_REFS, SUPERSEDED, SUPPORTED_VERSION, SURVIVES_NODE_LOSS,
            UP_TO_DATE,
        };
    }
}

/// Traffic statistics and closed sessions.
pub mod traffic {
    pub use guideway_plan::traffic::{
        AddressMatch, ClosedField, ClosedId, ClosedQuery, ClosedSession, History, Key, Latencies, NameMatch, Outcome,
        Rates, Resolution, RouteName, Stats, StatsQuery, Window,
    };
    pub use guideway_state::inventory::{Availability, Item, inventory, inventory_with};
}

#[doc(hidden)]
pub use guideway_plan::fair;
#[doc(hidden)]
pub use guideway_resources::srv;
