//! The limits, lease and cursors of traces.

use std::sync::Arc;

use guideway_plan::plan::ListenerName;
use guideway_plan::trace::Step;

use super::*;

fn query(user: &str, name: &str, namespace: Option<&str>) -> TraceQuery {
    TraceQuery {
        user: user.to_owned(),
        name: name.to_owned(),
        filter: TraceFilter {
            client: "192.0.2.0/24".parse().expect("a CIDR"),
            to: ([198, 51, 100, 1], 443).into(),
            protocol: None,
            namespace: namespace.map(str::to_owned),
            skip_data: false,
        },
        after: None,
        stop: false,
    }
}

/// An event on a listener of the namespace `edge`.
fn event(route: Option<&str>, step: Step) -> TraceEvent {
    TraceEvent {
        unix_us: 0,
        protocol: Protocol::Tcp,
        client: ([192, 0, 2, 7], 40_000).into(),
        to: ([198, 51, 100, 1], 443).into(),
        listener: Some(Arc::new(ListenerName {
            namespace: "edge".to_owned(),
            gateway: "front".to_owned(),
            listener: "tls".to_owned(),
        })),
        route: route.map(Arc::from),
        mode: None,
        packet: None,
        endpoint: None,
        step,
    }
}

fn poll(tracer: &Tracer, query: &TraceQuery) -> TracePage {
    tracer.renew(query, Instant::now()).expect("below the limits");
    tracer.page(query).expect("it exists")
}

#[test]
fn events_stay_until_acknowledged_and_overflow_is_counted() {
    let (tracer, mut query) = (Tracer::default(), query("ann", "a", None));
    query.after = Some(poll(&tracer, &query).cursor);
    (0..CAPACITY + 5).for_each(|_| tracer.record(&event(None, Step::Accepted)));
    let page = poll(&tracer, &query);
    assert_eq!((page.events.len(), page.cursor.lost), (CAPACITY, 5));
    assert_eq!(poll(&tracer, &query), page);
    query.after = Some(page.cursor);
    assert_eq!(poll(&tracer, &query).events, []);
    tracer.record(&event(None, Step::Established));
    query.stop = true;
    assert_eq!(poll(&tracer, &query).events, [event(None, Step::Established)]);
    assert!(!tracer.is_active());
}

#[test]
fn a_trace_expires_with_its_lease() {
    let (tracer, start) = (Tracer::default(), Instant::now());
    let covers = || tracer.covers(Protocol::Udp, [192, 0, 2, 7].into(), 443);
    for now in [start, start + LEASE / 2] {
        assert_eq!(tracer.renew(&query("ann", "a", None), now), Ok(()));
    }
    assert_eq!(tracer.active(start + LEASE)[0].remaining, LEASE / 2);
    assert!(covers());
    assert_eq!(tracer.active(start + 2 * LEASE), []);
    assert!(!tracer.is_active() && !covers());
}

#[test]
fn a_namespace_sees_only_its_own_events() {
    let tracer = Tracer::default();
    let queries = [Some("shop"), Some("edge"), None].map(|namespace| query(namespace.unwrap_or("ann"), "a", namespace));
    queries.iter().for_each(|query| drop(poll(&tracer, query)));
    let events = [
        event(None, Step::Accepted),
        event(Some("shop/web"), Step::Established),
        event(Some("bank/web"), Step::Refused("banned".to_owned())),
        event(None, Step::Refused("no_sni_match".to_owned())),
    ];
    events.iter().for_each(|event| tracer.record(event));
    let [shop, edge, all] = queries.map(|query| poll(&tracer, &query).events);
    assert_eq!(
        [&shop[..], &edge[..], &all[..]],
        [&events[1..2], &events[3..], &events[..]]
    );
    // A narrower filter under the same name does not inherit the events.
    assert_eq!(poll(&tracer, &query("ann", "a", Some("bank"))).events, []);
}

#[test]
fn tenants_leave_room_for_each_other_and_an_operator() {
    let tracer = Tracer::default();
    let start = |user, name, namespace| tracer.renew(&query(user, name, namespace), Instant::now());
    for user in ["a", "b"] {
        let results = ["1", "2", "3"].map(|name| start(user, name, Some("shop")));
        assert_eq!(results, [Ok(()), Ok(()), Err(TraceRefusal::UserLimit(2))]);
    }
    let results = ["1", "2"].map(|name| start("c", name, Some("shop")));
    assert_eq!(results, [Ok(()), Err(TraceRefusal::NamespaceLimit(5))]);
    assert_eq!(start("c", "2", Some("bank")), Ok(()));
    assert_eq!(start("d", "1", Some("mail")), Err(TraceRefusal::NamespaceLimit(6)));
    let results = ["d", "e", "f"].map(|user| start(user, "1", None));
    assert_eq!(results, [Ok(()), Ok(()), Err(TraceRefusal::NodeLimit(8))]);
}
