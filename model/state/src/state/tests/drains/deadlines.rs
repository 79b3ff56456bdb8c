//! Tests Drain deadlines and estimates.

use guideway_plan::plan::KeyKind;
use guideway_resources::kind::Kind;
use guideway_resources::meta::{Timestamp, UnixMillis};
use guideway_resources::resource::DrainPhase;
use serde_json::json;

use super::{
    CLOSING, DRAINING, address, check_snapshot, conditions, forced, get, of_endpoint, report, standings, world,
};
use crate::fixture::{deletion, refused, service};
use crate::plan::tests::compile_small;

#[test]
fn deadline_applies_on_next_command() {
    for (at_deadline, phase, reason) in [
        ("Keep", DrainPhase::Kept, "Drained=False/Kept"),
        ("Close", DrainPhase::Closing, "Drained=False/Closing"),
    ] {
        let mut world = world();
        let mut json = of_endpoint("d", "10.0.0.1", 80);
        json["spec"]["deadline"] = json!("3s");
        json["spec"]["atDeadline"] = json!(at_deadline);
        json["spec"]["pace"] = json!({"sessionsPerSecond": 2});
        world.create(json.clone());
        let start = world.seconds();
        let deadline = Timestamp {
            unix_seconds: start + 3,
        };
        assert_eq!(get(&world, "d").status.deadline_at, Some(deadline));
        report(&mut world, "d", &[(1, 9)]);
        let closed = Timestamp {
            unix_seconds: start + 3 + 5,
        };
        let expected = (at_deadline == "Close").then_some(closed);
        assert_eq!(get(&world, "d").status.estimated_end, expected);
        world.create(service("x1", 1));
        world.create(service("x2", 1));
        assert_eq!(
            get(&world, "d").status.phase,
            DrainPhase::Draining,
            "the deadline is rounded up to a whole second"
        );
        world.create(service("x3", 1));
        assert_eq!(get(&world, "d").status.phase, phase);
        assert_eq!(conditions(&world, "d")[1], reason);
        report(&mut world, "d", &[(1, 8)]);
        let end = Timestamp {
            unix_seconds: world.seconds() + 4,
        };
        let expected = (at_deadline == "Close").then_some(end);
        assert_eq!(get(&world, "d").status.estimated_end, expected);
        // Extending the deadline returns to the Draining phase.
        json["spec"]["deadline"] = json!("10s");
        world.replace(json);
        assert_eq!(get(&world, "d").status.phase, DrainPhase::Draining);
        for number in 0..8 {
            world.create(service(&format!("y{number}"), 1));
        }
        assert_eq!(get(&world, "d").status.phase, phase);
        report(&mut world, "d", &[(1, 0)]);
        assert_eq!(get(&world, "d").status.phase, DrainPhase::Drained);
    }
}

#[test]
fn refused_command_does_not_process_deadlines() {
    let mut world = world();
    let mut plan = compile_small(&world.state, None);
    let mut json = forced(of_endpoint("d", "10.0.0.1", 80));
    json["spec"]["deadline"] = json!("10s");
    json["spec"]["atDeadline"] = json!("Close");
    world.create(json);
    world.wait(60);
    refused(world.apply(deletion(Kind::Drain, "", "other")));
    assert_eq!(
        standings(&world, "10.0.0.1:80", &mut plan),
        [DRAINING, DRAINING, DRAINING]
    );
    check_snapshot(&world.state);
    // The leader still sees the timer as due.
    assert!(world.state.next_expiry().is_some_and(|next| next < world.state.time()));
    world.expire();
    assert_eq!(get(&world, "d").status.phase, DrainPhase::Closing);
    assert_eq!(world.state.next_expiry(), None);
    assert_eq!(standings(&world, "10.0.0.1:80", &mut plan), [CLOSING, CLOSING, CLOSING]);
    check_snapshot(&world.state);
}

#[test]
fn flows_keep_endpoint_until_closed() {
    let mut world = world();
    let mut plan = compile_small(&world.state, None);
    // An older Drain without a deadline does not block another from closing.
    world.create(of_endpoint("older", "10.0.0.1", 80));
    let mut json = of_endpoint("d", "10.0.0.1", 80);
    json["spec"]["deadline"] = json!("10s");
    json["spec"]["atDeadline"] = json!("Close");
    world.create(json.clone());
    world.wait(60);
    world.expire();
    assert_eq!(standings(&world, "10.0.0.1:80", &mut plan), [CLOSING, CLOSING, CLOSING]);
    let pool = &plan.listeners[2].service.routes()[0].pool;
    let endpoint = address("10.0.0.1:80");
    let entry = pool.entry(endpoint).expect("endpoint in the pool");
    assert!(pool.serves(entry));
    let next = pool.choose(KeyKind::Flow, 1, Some(endpoint));
    assert_ne!(
        next.expect("another endpoint").entry,
        entry,
        "a closed flow returned to its endpoint"
    );
    // Extending the deadline returns to the Draining phase.
    json["spec"]["deadline"] = json!("1h");
    world.replace(json);
    assert_eq!(
        standings(&world, "10.0.0.1:80", &mut plan),
        [DRAINING, DRAINING, DRAINING]
    );
}

#[test]
fn completed_drain_ignores_pins() {
    let mut world = world();
    let mut plan = compile_small(&world.state, None);
    world.create(of_endpoint("d", "10.0.0.1", 80));
    for (left, standing) in [(1, DRAINING), (0, CLOSING)] {
        report(&mut world, "d", &[(1, left)]);
        assert_eq!(standings(&world, "10.0.0.1:80", &mut plan), [standing; 3]);
        check_snapshot(&world.state);
    }
}

#[test]
fn expired_estimate_is_cleared() {
    let mut world = world();
    world.create(of_endpoint("d", "10.0.0.1", 80));
    report(&mut world, "d", &[(1, 3)]);
    report(&mut world, "d", &[(1, 2)]);
    let end = get(&world, "d").status.estimated_end.expect("an estimate");
    let due = world.state.next_expiry().expect("a timer for the estimate");
    assert!(due <= UnixMillis::from(end));
    world.wait(2);
    world.expire();
    assert_eq!(get(&world, "d").status.estimated_end, None);
}
