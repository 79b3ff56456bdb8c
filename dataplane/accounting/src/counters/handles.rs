//! The registered metrics of a listener and of an endpoint.

use std::cell::OnceCell;
use std::net::SocketAddr;

use metrics::{Counter, Gauge, Histogram};

use super::labels::{endpoint_labels, listener_labels};
use super::{Names, REASONS};
use crate::close_reason::CloseReason;
use crate::metrics as list;

#[derive(Debug)]
pub(super) struct ListenerHandles {
    pub(super) accepted: Counter,
    pub(super) active: Gauge,
    pub(super) redispatches: Counter,
    pub(super) bytes: [Counter; 2],
    pub(super) durations: Histogram,
    pub(super) connects: Histogram,
    pub(super) closed: [OnceCell<Counter>; REASONS],
}

impl ListenerHandles {
    pub(super) fn register(names: &Names) -> ListenerHandles {
        let labels = listener_labels(names);
        let relayed = |direction: &'static str| {
            let mut labels = labels.clone();
            labels.push(metrics::Label::from_static_parts("direction", direction));
            metrics::counter!(list::RELAYED_BYTES.name, labels)
        };
        ListenerHandles {
            accepted: metrics::counter!(list::SESSIONS_ACCEPTED.name, labels.clone()),
            active: metrics::gauge!(list::SESSIONS_ACTIVE.name, labels.clone()),
            redispatches: metrics::counter!(list::REDISPATCHES.name, labels.clone()),
            bytes: [relayed("to_endpoint"), relayed("to_client")],
            durations: metrics::histogram!(list::SESSION_DURATION.name, labels.clone()),
            connects: metrics::histogram!(list::CONNECT_DURATION.name, labels.clone()),
            closed: std::array::from_fn(|_| OnceCell::new()),
        }
    }

    pub(super) fn closed(&self, names: &Names, reason: usize) -> &Counter {
        self.closed[reason].get_or_init(|| {
            let mut labels = listener_labels(names);
            labels.push(metrics::Label::from_static_parts(
                "reason",
                CloseReason::ALL[reason].as_str(),
            ));
            metrics::counter!(list::SESSIONS_CLOSED.name, labels)
        })
    }
}

#[derive(Debug)]
pub(super) struct EndpointHandles {
    pub(super) attempts: Counter,
    pub(super) ports: Gauge,
}

impl EndpointHandles {
    pub(super) fn register(route: &str, address: SocketAddr) -> EndpointHandles {
        let labels = endpoint_labels(route, address);
        EndpointHandles {
            attempts: metrics::counter!(list::CONNECT_ATTEMPTS.name, labels.clone()),
            ports: metrics::gauge!(list::LOCAL_PORTS_USED.name, labels),
        }
    }
}
