//! Metrics of the API: names, units and labels.

use std::time::Duration;

use metrics::{counter, gauge, histogram};

guideway_metrics::declare! {
    /// Every metric of this module.
    const ALL = [];

    REQUESTS: Counter("guideway_api_requests_total", Count, ["verb", "resource", "code"]) =
        "API requests, by verb, resource and HTTP status code";
    DURATION: Histogram("guideway_api_request_duration_seconds", Seconds, ["verb", "resource"]) =
        "Time from request headers to response headers, excluding watches, by verb and resource";
    WATCHES_REVOKED: Counter("guideway_api_watches_revoked_total", Count, []) =
        "Watches closed because the caller lost authorization or its credentials are no longer valid";
    WATCHES: Gauge("guideway_api_watches_active", Count, ["resource"]) =
        "Open watches, by resource";
    REFUSED: Counter("guideway_api_requests_refused_total", Count, ["limit"]) =
        "Requests rejected by a limit (requests, watches, session_watches, looks, body, time, managers, change_set, \
         sign-ins, audit), and idle connections closed at the connection limit (connections)";
    DRY_RUNS_WAITING: Gauge("guideway_api_rehearsals_waiting", Count, []) =
        "Dry runs queued behind the one in progress";
    QUEUED: Gauge("guideway_api_requests_queued", Count, ["queue"]) =
        "Requests that wait behind others of the same tenant or user, by queue (writes, queries, rollouts)";
    SIGN_INS: Counter("guideway_api_sign_ins_total", Count, []) =
        "Dashboard sign-ins that issued a session cookie";
    SIGN_INS_FAILED: Counter("guideway_api_sign_ins_failed_total", Count, ["reason"]) =
        "Authentication failures, by reason (nothing, malformed, unknown, expired, certificate, impersonation, \
         cross-site, provider: the OIDC provider is unavailable, limited)";
    OIDC_DISCOVERIES: Counter("guideway_api_oidc_discoveries_total", Count, ["result"]) =
        "Fetches of an OIDC provider's metadata and signing keys, by result (success, failure)";
    HANDSHAKES_FAILED: Counter("guideway_api_handshakes_failed_total", Count, ["reason"]) =
        "Failed TLS handshakes with API clients, by reason (timeout, certificate, crowd: too many pending handshakes \
         from one address, other)";
    AUDIT_LINES: Counter("guideway_api_audit_lines_total", Count, []) =
        "Entries written to the audit log";
    AUDIT_LOST: Counter("guideway_api_audit_lines_lost_total", Count, ["reason"]) =
        "Audit log entries dropped, by reason (queue: the queue was full; write: writing the file failed; limit: the \
         rate limit on denials, failures and sign-ins)";
    CONNECTIONS: Gauge("guideway_api_connections_active", Count, []) =
        "Open connections to the API";
}

/// A limit that a request exceeded.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Bound {
    /// Open connections: an idle one was closed.
    Connections,
    /// Concurrent requests.
    Requests,
    /// Open watches.
    Watches,
    /// Open watches of sessions.
    SessionWatches,
    /// Pollers of computed resources.
    Pollers,
    /// Request body size.
    Body,
    /// Request timeout.
    Time,
    /// Managers of one object, or bytes of its managed fields.
    Managers,
    /// Objects of one ChangeSet.
    ChangeSet,
    /// Failed sign-ins from one address.
    SignIns,
    /// Audit log queue length, or a tenant's share of the audit log.
    Audit,
}

/// The reason for an authentication failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AuthFailureKind {
    /// Neither a certificate nor a token.
    Nothing,
    /// The `Authorization` header has no Guideway token.
    Malformed,
    /// No such token, or the wrong secret.
    Unknown,
    /// An expired token or cookie.
    Expired,
    /// An expired certificate, or one from another CA.
    Certificate,
    /// Impersonation was denied.
    Impersonation,
    /// A CSRF check failed.
    CrossSite,
    /// The OIDC provider is unreachable or misconfigured.
    Provider,
    /// Too many failures from the address.
    Limited,
}

/// Why an audit log entry was dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AuditLoss {
    /// The queue stayed full.
    Queue,
    /// Writing the file failed.
    Write,
    /// The rate limit was reached.
    Limit,
}

/// Registers the metric descriptions.
pub fn describe() {
    guideway_metrics::describe(ALL);
}

/// Records a response. Watches are excluded from the latency histogram.
pub(crate) fn answered(verb: &'static str, resource: &'static str, code: u16, took: Duration) {
    counter!(REQUESTS.name, "verb" => verb, "resource" => resource, "code" => code.to_string()).increment(1);
    if verb != "watch" {
        histogram!(DURATION.name, "verb" => verb, "resource" => resource).record(took.as_secs_f64());
    }
}

/// A limit refused a request.
pub(crate) fn refused(bound: Bound) {
    let limit = match bound {
        Bound::Connections => "connections",
        Bound::Requests => "requests",
        Bound::Watches => "watches",
        Bound::SessionWatches => "session_watches",
        Bound::Pollers => "looks",
        Bound::Body => "body",
        Bound::Time => "time",
        Bound::Managers => "managers",
        Bound::ChangeSet => "change_set",
        Bound::SignIns => "sign-ins",
        Bound::Audit => "audit",
    };
    counter!(REFUSED.name, "limit" => limit).increment(1);
}

/// A dashboard signed in.
pub(crate) fn signed_in() {
    counter!(SIGN_INS.name).increment(1);
}

/// Counts an authentication failure.
pub(crate) fn sign_in_failed(kind: AuthFailureKind) {
    let reason = match kind {
        AuthFailureKind::Nothing => "nothing",
        AuthFailureKind::Malformed => "malformed",
        AuthFailureKind::Unknown => "unknown",
        AuthFailureKind::Expired => "expired",
        AuthFailureKind::Certificate => "certificate",
        AuthFailureKind::Impersonation => "impersonation",
        AuthFailureKind::CrossSite => "cross-site",
        AuthFailureKind::Provider => "provider",
        AuthFailureKind::Limited => "limited",
    };
    counter!(SIGN_INS_FAILED.name, "reason" => reason).increment(1);
}

/// Counts a fetch of an OIDC provider's metadata and keys.
pub(crate) fn oidc_discovery(succeeded: bool) {
    counter!(OIDC_DISCOVERIES.name, "result" => if succeeded { "success" } else { "failure" }).increment(1);
}

/// A TLS handshake failed.
pub(crate) fn handshake_failed(reason: &'static str) {
    counter!(HANDSHAKES_FAILED.name, "reason" => reason).increment(1);
}

/// A line was written to the audit log.
pub(crate) fn audit_written(lines: usize) {
    counter!(AUDIT_LINES.name).increment(lines as u64);
}

/// Counts a dropped audit log entry.
pub(crate) fn audit_lost(loss: AuditLoss) {
    let reason = match loss {
        AuditLoss::Queue => "queue",
        AuditLoss::Write => "write",
        AuditLoss::Limit => "limit",
    };
    counter!(AUDIT_LOST.name, "reason" => reason).increment(1);
}

/// Counts a watch that was closed because it lost authorization.
pub(crate) fn watch_revoked() {
    counter!(WATCHES_REVOKED.name).increment(1);
}

/// Counts a watch from now until it is dropped.
pub(crate) struct WatchCount(metrics::Gauge);

impl WatchCount {
    pub(crate) fn start(resource: &'static str) -> WatchCount {
        let active = gauge!(WATCHES.name, "resource" => resource);
        active.increment(1);
        WatchCount(active)
    }
}

impl Drop for WatchCount {
    fn drop(&mut self) {
        self.0.decrement(1);
    }
}

/// Counts a queued request until dropped.
pub(crate) struct Waiting(metrics::Gauge);

impl Waiting {
    pub(crate) fn dry_run() -> Waiting {
        Waiting::start(gauge!(DRY_RUNS_WAITING.name))
    }

    pub(crate) fn in_queue(queue: &'static str) -> Waiting {
        Waiting::start(gauge!(QUEUED.name, "queue" => queue))
    }

    fn start(waiting: metrics::Gauge) -> Waiting {
        waiting.increment(1);
        Waiting(waiting)
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.decrement(1);
    }
}

/// Counts a connection from now until it is dropped.
pub(crate) struct ConnectionCount(metrics::Gauge);

impl ConnectionCount {
    pub(crate) fn start() -> ConnectionCount {
        let active = gauge!(CONNECTIONS.name);
        active.increment(1);
        ConnectionCount(active)
    }
}

impl Drop for ConnectionCount {
    fn drop(&mut self) {
        self.0.decrement(1);
    }
}
