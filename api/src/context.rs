//! State that all requests share: the cluster, limits and per-object write locks.

pub(crate) mod continuation;
pub(crate) mod oidc_providers;
pub(crate) mod pollers;
pub(crate) mod queues;

use std::sync::Arc;

use guideway_identity::CookieKey;
use guideway_resources::ObjectKey;
use guideway_state::State;
use guideway_state::rbac::{Attributes, ResourceAttributes, authorize};

use crate::audit::AuditLog;
use crate::context::continuation::Continuation;
use crate::context::oidc_providers::OidcProviders;
use crate::context::pollers::Pollers;
use crate::context::queues::Queues;
use crate::http::errors::read_failed;
use crate::http::limits::{Exhausted, FairGuard, FairQueue, FairShare, KeyedPermit, KeyedSemaphore, Limits, Permit};
use crate::http::login_throttle::LoginThrottle;
use crate::http::metrics::{self, Bound};
use crate::http::query::Freshness;
use crate::http::status::Status;
use crate::ports::Cluster;
use crate::request::caller::Caller;

/// Shared by all requests of one router.
pub(crate) struct Server {
    pub(crate) cluster: Arc<dyn Cluster>,
    /// Version of the binary.
    pub(crate) version: String,
    pub(crate) limits: Limits,
    pub(crate) audit: AuditLog,
    pub(crate) login_throttle: LoginThrottle,
    /// The signing key of dashboard cookies.
    pub(crate) cookie_key: CookieKey,
    pub(crate) oidc_providers: OidcProviders,
    /// Pollers of the computed resources that are being watched.
    pub(crate) pollers: Pollers,
    /// The rest of the last list of TrafficStats.
    pub(crate) stats_pages: Continuation,
    /// Text of `/metrics`.
    pub(crate) metrics: MetricsText,
    requests: FairShare,
    watches: FairShare,
    session_watches: FairShare,
    write_locks: KeyedSemaphore<ObjectKey, 1>,
    computed_watches: FairShare,
    /// Dry runs go one at a time: each may build the tables of every pool that it touches, and must leave the other
    /// cores to the data plane.
    dry_runs: FairQueue,
    queues: Queues,
}

impl Server {
    /// Creates the shared state, with the limits in `options`.
    pub(crate) fn new(cluster: Arc<dyn Cluster>, options: Options) -> Server {
        Server {
            cluster,
            version: options.version,
            requests: FairShare::new(options.limits.requests),
            watches: FairShare::new(options.limits.watches),
            session_watches: FairShare::new(options.limits.session_watches),
            computed_watches: FairShare::new(options.limits.computed_watches),
            dry_runs: FairQueue::default(),
            queues: Queues::default(),
            audit: options.audit,
            login_throttle: LoginThrottle::new(options.limits.failed_sign_ins, options.limits.failed_sign_in_memory),
            cookie_key: options.cookie_key,
            oidc_providers: OidcProviders::new(),
            pollers: Pollers::new(),
            stats_pages: Continuation::default(),
            metrics: options.metrics,
            write_locks: KeyedSemaphore::default(),
            limits: options.limits,
        }
    }

    /// A slot for a request in progress, or 429.
    pub(crate) fn admit_request(&self, caller: &Caller) -> Result<Permit, Status> {
        self.admit(&self.requests, caller, Bound::Requests, "requests in progress")
    }

    /// A slot for a watch, or 429.
    pub(crate) fn admit_watch(&self, caller: &Caller) -> Result<Permit, Status> {
        self.admit(&self.watches, caller, Bound::Watches, "open watches")
    }

    /// A slot for a watch of sessions, or 429.
    pub(crate) fn admit_session_watch(&self, caller: &Caller) -> Result<Permit, Status> {
        self.admit(
            &self.session_watches,
            caller,
            Bound::SessionWatches,
            "open session watches",
        )
    }

    /// A slot for a new poller of a computed resource, or 429.
    pub(crate) fn admit_computed_watch(&self, caller: &Caller) -> Result<Permit, Status> {
        self.admit(
            &self.computed_watches,
            caller,
            Bound::Pollers,
            "distinct watches of computed resources",
        )
    }

    fn admit(&self, slots: &FairShare, caller: &Caller, bound: Bound, what: &str) -> Result<Permit, Status> {
        let user = caller.account();
        let connection = caller.connection.as_ref().map(|connection| connection.in_use());
        let permit = slots.acquire((user, caller.tenant()), connection, || is_administrator(self, caller));
        permit.map_err(|exhausted| {
            metrics::refused(bound);
            Status::too_many_requests(match exhausted {
                Exhausted::Node(limit) => format!("this node has {limit} {what}, which is the limit"),
                Exhausted::Share(held) => format!(
                    "user {user:?} has {held} {what} on this node, and the remaining capacity is reserved for other \
                     users and administrators; close some, or try again later"
                ),
                Exhausted::Tenant(held) => format!(
                    "the group {:?} has {held} {what} on this node, and the remaining capacity is reserved for other \
                     users and administrators; close some, or try again later",
                    caller.tenant().unwrap_or_default()
                ),
            })
        })
    }

    /// Serializes this node's read-modify-write cycles on an object, so that concurrent patches do not conflict.
    pub(crate) async fn lock_object(&self, key: &ObjectKey) -> KeyedPermit {
        self.write_locks.acquire(key.clone(), 1).await
    }

    /// Waits for exclusive access to compile dry-run plans. The request timeout bounds the wait.
    pub(crate) async fn lock_dry_run(&self, caller: &Caller) -> FairGuard<'_> {
        let _waiting = metrics::Waiting::dry_run();
        self.dry_runs.lock(caller.queue()).await
    }

    /// A state with the requested freshness.
    pub(crate) async fn state(&self, freshness: Freshness) -> Result<Arc<State>, Status> {
        match freshness {
            Freshness::Linearizable => {
                let applied = self
                    .cluster
                    .linearizable()
                    .await
                    .map_err(|failure| read_failed(&failure))?;
                Ok(applied.state)
            }
            Freshness::Local => Ok(Arc::clone(&self.cluster.watch().borrow().state)),
            Freshness::NotOlderThan(version) | Freshness::Exact(version) => self.state_at_least(version).await,
        }
    }

    async fn state_at_least(&self, version: u64) -> Result<Arc<State>, Status> {
        let mut receiver = self.cluster.watch();
        let reached = receiver.wait_for(|applied| applied.state.revision() >= version);
        match tokio::time::timeout(self.limits.version_wait, reached).await {
            Ok(Ok(applied)) => Ok(Arc::clone(&applied.state)),
            Ok(Err(_closed)) => Err(Status::unavailable("this node is shutting down")),
            Err(_late) => {
                let applied = self.cluster.watch().borrow().state.revision();
                Err(Status::version_too_large(version, applied))
            }
        }
    }
}

/// The API server's options.
#[derive(Clone)]
pub struct Options {
    /// Version of the binary, such as `0.1.0`.
    pub version: String,
    /// Resource limits and timeouts.
    pub limits: Limits,
    /// Records writes, session closes, drains, and authentication and authorization failures.
    pub audit: AuditLog,
    /// The signing key of dashboard cookies; the same on every node.
    pub cookie_key: CookieKey,
    /// Text of `/metrics`, in the exposition format of Prometheus.
    pub metrics: MetricsText,
}

/// Renders the process's metrics. `None` disables `/metrics`.
pub type MetricsText = Option<Arc<dyn Fn() -> String + Send + Sync>>;

/// Whether a caller may do everything to every resource, as `cluster-admin` may.
pub(crate) fn is_administrator(server: &Server, caller: &Caller) -> bool {
    let state = server.cluster.watch().borrow().state.clone();
    let everything = ResourceAttributes {
        group: "*",
        resource: "*",
        ..ResourceAttributes::default()
    };
    authorize(&state, &caller.user, &Attributes::resource("*", everything)).allowed
}
