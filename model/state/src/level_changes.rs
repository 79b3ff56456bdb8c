//! The changes of behaviour that finalizing would bring, so that an operator sees them before they happen.
//!
//! A new default begins at a new cluster level if it refuses a client who is served today, sends one elsewhere, or changes a setting in
//! force. Each such default has a function here, which names what it changes in one cluster.

use std::fmt;

use guideway_resources::level;
use guideway_resources::probe::{CheckTarget, Engine, Probe};
use serde::{Deserialize, Serialize};

use crate::serving::auto_routes_with_acl;
use crate::state::State;

/// A change to one listener or route.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LevelChange {
    /// The listener or route, such as `TCPRoute shop/db`.
    pub object: String,
    /// Its behaviour after finalizing.
    pub change: String,
    /// The edit that keeps today's behaviour.
    pub remedy: String,
}

impl fmt::Display for LevelChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let LevelChange { object, change, remedy } = self;
        write!(f, "{object}: {change}\n  To keep today's behaviour, {remedy}.")
    }
}

/// The changes that raising the cluster to `level` would make.
pub fn level_changes(state: &State, level: u32) -> Vec<LevelChange> {
    [firewalled_routes(state, level), redis_checks(state, level)].concat()
}

/// The routes whose ACL has taken the place of the nodes' firewalls. The state does not know those firewalls.
fn firewalled_routes(state: &State, level: u32) -> Vec<LevelChange> {
    if !(state.level() + 1..=level).contains(&level::FIREWALL_BESIDE_ACL) {
        return Vec::new();
    }
    let mut changes = Vec::new();
    for (route, ranges) in auto_routes_with_acl(&crate::plan::compile(state, None)) {
        let ports = Vec::from_iter(ranges.into_iter().map(|(first, last)| match first == last {
            true => first.to_string(),
            false => format!("{first}-{last}"),
        }));
        changes.push(LevelChange {
            object: route.to_string(),
            change: "the nodes' firewalls begin to apply beside its ACL".to_owned(),
            remedy: format!(
                "open port {} for its clients in every node's firewall, or set its forwarding mode to NAT, as with `guideway expose \
                 NAME --forwarding NAT`",
                ports.join(" and ")
            ),
        });
    }
    changes
}

/// The routes whose Redis checks begin to need `PING`. The state does not know the privileges of their users.
fn redis_checks(state: &State, level: u32) -> Vec<LevelChange> {
    if !(state.level() + 1..=level).contains(&level::FULL_SERVERS) {
        return Vec::new();
    }
    let is_redis =
        |target: &CheckTarget| matches!(&target.check.probe, Probe::Database(probe) if probe.engine == Engine::Redis);
    let routes = state
        .watching_routes()
        .filter(|(_, targets)| targets.iter().any(is_redis));
    let changes = routes.map(|(route, _)| LevelChange {
        object: route.to_string(),
        change: "its Redis check fails on a server where the check's user may not run PING".to_owned(),
        remedy: "run `ACL SETUSER USER +ping` on each such server".to_owned(),
    });
    changes.collect()
}
