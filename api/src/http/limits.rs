//! API server limits, and the behaviour when each is exceeded.

mod fair_queue;
mod fair_share;

use std::time::Duration;

pub(crate) use self::fair_queue::{FairGuard, FairQueue, KeyedPermit, KeyedSemaphore};
pub(crate) use self::fair_share::{Exhausted, FairShare, Permit};

/// Limits of one API server. Requests, watches, session watches and pollers are shared between users: one user gets at
/// most half of the capacity that others leave, and an eighth is reserved for administrators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Maximum request body size. Larger requests get 413.
    pub body_bytes: usize,
    /// Maximum body size of a ChangeSet, whose objects must fit into one log entry with their defaults and managers.
    pub change_set_bytes: usize,
    /// Maximum size of the request headers. Larger requests get 431.
    pub head_bytes: usize,
    /// Maximum open connections. At the limit an idle one is closed; if none is idle, new ones wait.
    pub connections: usize,
    /// Maximum concurrent requests, excluding watches. Further ones get 429 with `Retry-After`.
    pub requests: usize,
    /// Maximum open watches. Further ones get 429 with `Retry-After`.
    pub watches: usize,
    /// Maximum open session watches, each of which polls every node. Further ones get 429 with `Retry-After`.
    pub session_watches: usize,
    /// Poll interval of a session watch.
    pub session_watch_interval: Duration,
    /// How long a node may be unresponsive before a session watch ends with 410.
    pub session_watch_silence: Duration,
    /// Maximum pollers of computed resources; watches with the same query share one. Further queries get 429 with
    /// `Retry-After`.
    pub computed_watches: usize,
    /// Poll interval for watches of computed resources.
    pub look_interval: Duration,
    /// Timeout for requests other than watches, after which they get 504.
    pub request_timeout: Duration,
    /// Timeout for receiving the request headers, after which the connection is closed.
    pub head_timeout: Duration,
    /// How long a write to a client may make no progress before the connection is closed.
    pub write_stall_timeout: Duration,
    /// Maximum objects in a list response. The rest is fetched with `continue`.
    pub list_page: usize,
    /// Maximum duration of a watch. It then ends cleanly and the client reconnects.
    pub watch_duration: Duration,
    /// Time between two bookmarks of a watch that asked for them.
    pub bookmark_interval: Duration,
    /// How long to wait for a `resourceVersion` to be applied before returning 504.
    pub version_wait: Duration,
    /// Maximum concurrent TLS handshakes. Further ones wait, up to the handshake timeout.
    pub handshakes: usize,
    /// Maximum pending handshakes per client address. Further connections are closed.
    pub handshakes_per_address: usize,
    /// TLS handshake timeout, after which the connection is closed.
    pub handshake_timeout: Duration,
    /// Allowed burst of authentication failures per address. Further failures get 429 until the count decays.
    pub failed_sign_ins: u32,
    /// Time for the failure count to decay by one.
    pub failed_sign_in_memory: Duration,
    /// Lifetime of a dashboard cookie, which is renewed while in use.
    pub cookie_life: Duration,
    /// Maximum lifetime of a dashboard session, after which the token must be presented again.
    pub cookie_longest: Duration,
    /// Lifetime of the hand-off ticket with which the dashboard fails over to another node.
    pub pass_life: Duration,
    /// Time that open connections get to finish at shutdown; then they are closed.
    pub shutdown_grace: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            body_bytes: 3 * 1024 * 1024,
            change_set_bytes: 8 * 1024 * 1024,
            head_bytes: 64 * 1024,
            connections: 4096,
            requests: 512,
            watches: 2048,
            session_watches: 64,
            session_watch_interval: Duration::from_secs(1),
            session_watch_silence: Duration::from_secs(10),
            computed_watches: 64,
            look_interval: Duration::from_secs(2),
            request_timeout: Duration::from_secs(60),
            head_timeout: Duration::from_secs(10),
            write_stall_timeout: Duration::from_secs(60),
            list_page: 10_000,
            watch_duration: Duration::from_secs(45 * 60),
            bookmark_interval: Duration::from_secs(50),
            version_wait: Duration::from_secs(3),
            handshakes: 64,
            handshakes_per_address: 512,
            handshake_timeout: Duration::from_secs(10),
            failed_sign_ins: 20,
            failed_sign_in_memory: Duration::from_secs(3),
            cookie_life: Duration::from_secs(15 * 60),
            cookie_longest: Duration::from_secs(12 * 3600),
            pass_life: Duration::from_secs(120),
            shutdown_grace: Duration::from_secs(3),
        }
    }
}
