use std::time::Duration;

use guideway_plan::node::{BindAddress, Protocol, SocketKey};
use guideway_plan::plan::ListenerName;
use guideway_plan::traffic::{ClosedField, NameMatch};

use super::closed::CAPACITY;
use super::*;
use crate::close_reason::CloseReason;
use crate::counters::Counters;
use crate::external::{ExternalBatch, ExternalEvent, ExternalSession};
use crate::failure_counters::FailureRegistry;

fn names(route: &str) -> Arc<Names> {
    names_of(&format!("shop/{route}"))
}

/// The names of a route's `namespace/name` on a listener of the namespace `infra`.
pub(crate) fn names_of(route: &str) -> Arc<Names> {
    Arc::new(Names {
        first_port: None,
        is_quic: false,
        socket: SocketKey {
            protocol: Protocol::Tcp,
            address: BindAddress::NodeDefault,
            port: 5432,
        },
        listener: Arc::new(ListenerName {
            namespace: "infra".to_owned(),
            gateway: "edge".to_owned(),
            listener: "db".to_owned(),
        }),
        route: route.into(),
    })
}

fn address(port: u16) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 1], port))
}

fn route(name: &str) -> RouteName {
    RouteName {
        namespace: "shop".to_owned(),
        name: name.to_owned(),
        protocol: Protocol::Tcp,
    }
}

fn close(registry: &TrafficRegistry, route: &str, reason: CloseReason, count: usize) {
    let (counters, names) = (TrafficCounters::default(), names(route));
    for _ in 0..count {
        counters.record(ClosedRecord::new(Protocol::Tcp, address(1), reason));
        counters.flush(&names, None, registry, now());
    }
}

fn closed(registry: &TrafficRegistry, field: ClosedField) -> Vec<ClosedSession> {
    let query = ClosedQuery {
        at_eviction: false,
        tests: vec![(field, true)],
        before: None,
        limit: usize::MAX,
    };
    registry.closed_sessions(NodeId(1), &query)
}

fn stats(registry: &TrafficRegistry, key: Key) -> Option<Stats> {
    let query = StatsQuery {
        keys: vec![key],
        history: None,
    };
    registry.stats(&query, now()).remove(0)
}

#[test]
fn successes_denials_and_other_routes_do_not_evict_a_failure() {
    let registry = TrafficRegistry::new();
    close(&registry, "db", CloseReason::ConnectFailed, 5);
    close(&registry, "db", CloseReason::ClientFin, 2 * CAPACITY);
    close(&registry, "db", CloseReason::AclDenied, 2 * CAPACITY);
    close(&registry, "noisy", CloseReason::NoEndpoint, 2 * CAPACITY);
    assert_eq!(
        closed(&registry, ClosedField::Reason("connect_failed".to_owned())).len(),
        5
    );
    for reason in ["client_fin", "acl_denied", "no_endpoint"] {
        let kept = closed(&registry, ClosedField::Reason(reason.to_owned())).len();
        assert!((CAPACITY / 2..=CAPACITY).contains(&kept), "{reason}: {kept}");
    }
}

#[test]
fn a_burst_between_two_flushes_is_listed_up_to_the_capacity() {
    for burst in [CAPACITY, 3 * CAPACITY] {
        let (registry, counters) = (TrafficRegistry::new(), TrafficCounters::default());
        for port in (1..).take(burst) {
            counters.record(ClosedRecord::new(Protocol::Tcp, address(port), CloseReason::NoEndpoint));
        }
        counters.flush(&names("db"), None, &registry, now());
        let listed = closed(&registry, ClosedField::Error(true));
        let oldest = listed.iter().map(|session| usize::from(session.client.port())).min();
        assert_eq!((listed.len(), oldest), (CAPACITY, Some(burst - CAPACITY + 1)));
    }
}

#[test]
fn closed_sessions_are_bounded_with_more_routes_than_records() {
    let registry = TrafficRegistry::new();
    for number in 0..=CAPACITY {
        close(&registry, &number.to_string(), CloseReason::NoEndpoint, 1);
    }
    assert!(closed(&registry, ClosedField::Error(true)).len() <= CAPACITY);
    let kept = |number: usize| closed(&registry, ClosedField::Route(NameMatch(number.to_string()))).len();
    assert_eq!((kept(0), kept(CAPACITY)), (0, 1));
}

#[test]
fn endpoints_leave_room_for_routes_and_idle_ones_are_evicted() {
    let (registry, names, start) = (TrafficRegistry::new(), names("db"), now());
    let count = |endpoint: Option<SocketAddr>, now: UnixMillis| {
        let counters = TrafficCounters::default();
        counters.count(|delta| delta.totals.sessions += 1);
        counters.flush(&names, endpoint, &registry, now);
    };
    for port in (1..).take(MAX_SERIES) {
        count(Some(address(port)), start);
    }
    assert_eq!(lock(&registry.table).series.len(), MAX_SERIES_FOR_ENDPOINTS);
    count(None, start);
    assert!(stats(&registry, Key::Route(route("db"))).is_some());
    count(Some(address(60_000)), UnixMillis(start.0 + SWEEP_INTERVAL_MS));
    assert!(stats(&registry, Key::Endpoint(route("db"), address(60_000))).is_some());
}

#[test]
fn external_sessions_count_across_batches() {
    let (registry, names) = (Arc::new(TrafficRegistry::new()), names("db"));
    let report = |endpoint: Option<SocketAddr>, events: &[ExternalEvent]| {
        let session = ExternalSession {
            id: None,
            socket: names.socket,
            listener: &names.listener,
            route: &names.route,
            labels: None,
            client: address(1),
            local: address(5432),
            source: None,
            endpoint,
        };
        let counters = Counters::new(&Arc::new(FailureRegistry::new()), &Arc::default(), &registry);
        let mut batch = ExternalBatch::new(counters, None, false);
        batch.count(&session, events.iter().copied());
        batch.finish();
    };
    let usage = |key: Key| {
        let stats = stats(&registry, key).expect("counted");
        (stats.active, stats.sessions, stats.bytes, stats.errors, stats.denials)
    };
    let endpoint = || Key::Endpoint(route("db"), address(80));
    let (to_endpoint, to_client) = (70, None);

    let transferred = ExternalEvent::Transferred { to_endpoint, to_client };
    report(Some(address(80)), &[ExternalEvent::Opened, transferred]);
    assert_eq!(usage(endpoint()), (1, 1, [70, 0], 0, 0));

    let closed_event = ExternalEvent::Closed {
        reason: CloseReason::BackendRst,
        duration: Duration::from_secs(1),
        to_endpoint,
        to_client,
        performance: Default::default(),
    };
    report(Some(address(80)), &[closed_event]);
    let reason = CloseReason::AclDenied;
    report(None, &[ExternalEvent::Denied { reason }]);
    assert_eq!(usage(endpoint()), (0, 1, [70, 0], 1, 0));
    for key in [
        Key::Cluster,
        Key::Namespace("shop".to_owned()),
        Key::Listener((*names.listener).clone()),
        Key::Route(route("db")),
    ] {
        assert_eq!(usage(key), (0, 2, [70, 0], 1, 1));
    }
    let failed = closed(&registry, ClosedField::Error(true));
    assert_eq!(failed.len(), 1);
    assert_eq!(failed[0].failed_endpoints, [address(80)]);
    assert_eq!(failed[0].bytes_from_endpoint, None);
}

#[test]
fn namespace_with_too_many_series_leaves_room_for_another() {
    let (registry, start) = (TrafficRegistry::new(), now());
    let resolved = |route: &str, endpoint| registry.resolve(&names_of(route), endpoint, start).len();
    for port in (1..).take(MAX_SERIES) {
        resolved("greedy/db", Some(address(port)));
    }
    for number in 0..MAX_SERIES {
        resolved(&format!("greedy/{number}"), None);
    }
    assert_eq!(
        (resolved("greedy/db", None), resolved("greedy/0", Some(address(1)))),
        (3, 0)
    );
    assert_eq!(
        (resolved("shop/db", None), resolved("shop/db", Some(address(1)))),
        (4, 1)
    );
}

#[test]
fn many_routes_of_one_namespace_do_not_evict_the_records_of_another() {
    let registry = TrafficRegistry::new();
    close(&registry, "db", CloseReason::ConnectFailed, 100);
    for number in 0..2 * CAPACITY {
        let counters = TrafficCounters::default();
        counters.record(ClosedRecord::new(Protocol::Tcp, address(1), CloseReason::NoEndpoint));
        counters.flush(&names_of(&format!("greedy/{number}")), None, &registry, now());
    }
    let kept = closed(&registry, ClosedField::Reason("connect_failed".to_owned()));
    assert_eq!(kept.len(), 100);
}
