//! Invariants of generations, pools and pins that hold after every command.

use std::collections::BTreeSet;

use guideway_compiler::desired::DesiredPool;
use guideway_compiler::record::{endpoints, names};
use guideway_plan::node::NodeId;
use guideway_plan::pin::Holder;
use guideway_resources::kind::Kind;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::probe::CheckTarget;

use crate::command::Command;
use crate::outcome::Outcome;
use crate::state::{State, Verdict};

pub(super) fn check_phases(state: &State) {
    check_generations(state);
    check_pools(state);
    check_health(state);
    check_pins(state);
}

fn check_generations(state: &State) {
    let active = state.active_generation();
    if let Some(preparation) = state.generations.prepared() {
        assert_eq!(preparation.generation, active + 1);
        assert!(
            !state.preparing_nodes().is_empty(),
            "the prepared generation waits for no node"
        );
        for route in &preparation.pools {
            let record = state.pool(route).expect("an existing pool");
            assert!(record.prepared.is_some(), "{route}");
        }
    } else {
        assert!(state.pools.waiting().is_empty(), "a queued list was not prepared");
    }
    assert!(state.generations.graces().len() <= State::GRACES);
    assert!(
        state
            .generations
            .graces()
            .keys()
            .all(|generation| *generation <= active)
    );
    let losses = state.generations.graces().values().map(|grace| grace.lost);
    assert!(
        losses.max().is_none_or(|last| last <= state.time),
        "a loss time is in the future"
    );
    for (node, behind) in state.generations.behind() {
        assert!(
            behind.generation < active,
            "node {node} is marked as lagging but is current"
        );
        let record = state.node(*node).expect("a member");
        assert!(
            record.live && record.incarnation == Some(behind.incarnation),
            "lagging node {node} is not live"
        );
    }
}

fn check_pools(state: &State) {
    let kinds = [Kind::TcpRoute, Kind::UdpRoute, Kind::TlsRoute];
    let routes = kinds.into_iter().flat_map(|kind| state.list(kind, None, None));
    let routes: BTreeSet<ObjectKey> = routes.map(Object::key).collect();
    let pools: BTreeSet<ObjectKey> = state.pool_records().keys().cloned().collect();
    assert_eq!(pools, routes);
    assert_eq!(state.pools.number_count(), pools.len());
    for (route, record) in state.pool_records() {
        let desired = state.desired_pool_of(route).expect("a route");
        assert_eq!(
            *record.wanted(),
            desired.weighted(&record.health.out, &record.health.ramp),
            "the pool of {route} is stale"
        );
        check_health_of(state, route, &desired);
        assert_eq!((&record.draining, record.idle_ms), (&desired.draining, desired.idle_ms));
        assert_eq!(record.waiting.is_some(), state.pools.waiting().contains(route));
        assert_eq!(!record.past.is_empty(), state.pools.with_past().contains(route));
        let preparation = state.generations.prepared();
        let is_preparing = preparation.is_some_and(|preparation| preparation.pools.contains(route));
        assert_eq!(record.prepared.is_some(), is_preparing);
        assert_ne!(
            record.prepared.as_ref(),
            Some(&record.active),
            "the prepared list equals the active one"
        );
        assert_ne!(
            record.waiting.as_ref(),
            Some(record.prepared.as_ref().unwrap_or(&record.active))
        );
        assert!(record.since <= state.active_generation());
        let mut before = None;
        for past in &record.past {
            let graces = state.generations.graces().keys().copied();
            let behind = state.generations.behind().values().map(|behind| behind.generation);
            let mut named = graces.chain(behind);
            assert!(named.any(|generation| past.since <= generation && generation <= past.through));
            assert!(before < Some(past.since) && past.since <= past.through && past.through < record.since);
            before = Some(past.through);
        }
        assert_eq!(state.pool_route(record.number), Some((route.clone(), 0)));
    }
}

/// A pool's health state is consistent with the health statuses and its rate limit.
fn check_health_of(state: &State, route: &ObjectKey, desired: &DesiredPool) {
    let health = &state.pool(route).expect("a pool").health;
    let excluded = desired.excluded(|watched| state.is_down(watched));
    let [now, due] = [&health.out, &excluded].map(|out| desired.weighted(out, &health.ramp));
    assert_eq!(
        now != due,
        health.damped.is_some(),
        "{route}: exclusions are stale without damping"
    );
    let lost = desired.lost(&excluded, |watched| state.is_down(watched));
    assert_eq!(health.down, state.health.down_of(route, desired, &lost));
    assert_eq!(health.closing, desired.closing(&lost));
    assert!(health.turns.len() <= guideway_compiler::record::PoolHealth::MAX_TURNS && health.turns.is_sorted());
    let masked = endpoints(&now).filter(|address| !names(&due, *address));
    assert_eq!(health.masked.to_vec(), masked.collect::<Vec<_>>());
    let serves = |address| names(&due, address) && health.down.binary_search(&address).is_err();
    assert!(
        now == due || endpoints(&now).any(serves) || endpoints(&due).next().is_none(),
        "{route}: all healthy endpoints are deferred"
    );
    let next = health.next().map(|next| (next, route.clone()));
    assert!(next.is_none_or(|next| state.pools.timers().contains(&next)));
    assert_eq!(*state.check_targets_of(route), desired.check_targets());
}

/// Every status has a target, and every vote is from a member's current incarnation.
fn check_health(state: &State) {
    let watched: BTreeSet<&CheckTarget> = state.check_targets().collect();
    let mut rising = 0;
    for (about, verdict) in state.verdicts() {
        assert!(watched.contains(about) && *verdict != Verdict::default());
        rising += usize::from(verdict.rises.is_some());
        assert!(verdict.rises.is_none() || verdict.down);
        for (node, vote) in &verdict.votes {
            let record = state.node(*node).expect("a member");
            assert_eq!(record.incarnation, Some(vote.incarnation));
            assert!(verdict.down || !vote.opinion.up, "an implicit up vote is stored");
        }
    }
    let damped = state.pool_records().values();
    let damped = damped.filter(|record| record.health.next().is_some()).count();
    assert_eq!(
        (state.health.hold_down_count(), state.pools.timers().len()),
        (rising, damped)
    );
}

fn check_pins(state: &State) {
    let mut holders = BTreeSet::new();
    let mut count = 0;
    for (key, holds) in state.pins().iter() {
        assert!(!holds.is_empty());
        let (route, _) = state.pool_route(key.pool).expect("the pool is there");
        let record = state.pool(&route).expect("a record");
        for hold in &holds {
            assert!(
                record.knows(hold.endpoint),
                "a pin to the unknown endpoint {}",
                hold.endpoint
            );
            holders.insert(hold.holder);
        }
        count += 1;
    }
    assert_eq!(count, state.pins().len());
    assert_eq!(holders, state.pins().holders().collect());
    for holder in holders {
        let node = state.node(holder.node);
        let exists = node.is_some_and(|node| node.live && node.incarnation == Some(holder.incarnation));
        assert_eq!(state.pins().lost(holder).is_none(), exists, "{holder:?}");
    }
}

/// Invariants of a single transition.
pub(super) fn check_step(before: &State, command: &Command, outcome: &Outcome, after: &State) {
    let (was, is) = (before.active_generation(), after.active_generation());
    assert!(was <= is);
    if is > was {
        let preparation = before.generations.prepared();
        let ready = |node: NodeId| {
            let ready = preparation.and_then(|preparation| preparation.ready.get(&node));
            let current = after.node(node).and_then(|record| record.incarnation);
            ready.is_some_and(|ready| Some(ready.incarnation) == current)
        };
        let acknowledges = |id: NodeId| match command {
            Command::Prepared { node, .. } | Command::PassOver { node, .. } => *node == id,
            _ => false,
        };
        let mut live = after.nodes().filter(|(_, record)| record.live).peekable();
        if live.peek().is_some() {
            assert_eq!(is, was + 1, "generations must be consecutive");
        }
        for (id, _) in live {
            assert!(
                ready(id) || acknowledges(id),
                "node {id} has not prepared generation {is}"
            );
        }
    }
    match command {
        Command::Pins(batch) if *outcome == Outcome::Done && batch.sequence > before.pin_sequence(batch.node) => {
            let holder = Holder {
                node: batch.node,
                incarnation: batch.incarnation,
            };
            for (index, change) in batch.changes.iter().enumerate() {
                let later = &batch.changes[index + 1..];
                if change.endpoint.is_none() && later.iter().all(|later| later.key != change.key) {
                    assert_eq!(after.pins().held(&change.key, holder), None);
                }
            }
        }
        Command::Expire { before: over } if *outcome == Outcome::Done => {
            let over = (*over).min(after.time());
            assert!(after.next_expiry().is_none_or(|next| next > over));
        }
        _ => {}
    }
}
