//! Node-wide metrics and passive health checks. Per-session accounting is in [`guideway_accounting`].

pub(crate) mod ejections;
pub mod metrics;
pub(crate) mod trace;

use std::sync::Arc;

use self::ejections::PassiveCheck;

/// One worker's counters.
pub(crate) type Counters = guideway_accounting::Counters<Arc<PassiveCheck>>;
/// One endpoint's counters, with its passive health check.
pub(crate) type EndpointCounters = guideway_accounting::EndpointCounters<Arc<PassiveCheck>>;
