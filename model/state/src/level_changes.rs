//! The changes of behaviour that finalizing would bring, so that an operator sees them before they happen.
//!
//! A new default begins at a new cluster level if it refuses a client who is served today, sends one elsewhere, or changes a setting in
//! force. Each such default has a function here, which names what it changes in one cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use guideway_resources::level;
use guideway_resources::object::ObjectKey;
use guideway_resources::probe::{DatabaseRole, Exclusion, Probe};
use serde::{Deserialize, Serialize};

use crate::serving::{Sources, auto_routes_without_acl, settings_of, subject_owners};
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
    let after = state.with_level(level.max(state.level()));
    [
        inherited_settings(state, &after),
        health_defaults(state, &after),
        firewalled_routes(state, &after),
    ]
    .concat()
}

/// The routes that mode Auto forwards only through an open firewall. The state does not know the nodes' firewalls.
fn firewalled_routes(before: &State, after: &State) -> Vec<LevelChange> {
    if !(before.level() + 1..=after.level()).contains(&level::CLOSED_BY_DEFAULT) {
        return Vec::new();
    }
    let routes = auto_routes_without_acl(after, &crate::plan::compile(after, None));
    let change = |route: ObjectKey| LevelChange {
        object: route.to_string(),
        change: "unless the nodes' firewalls admit any client to its port, it is proxied and they apply".to_owned(),
        remedy: "give its listener an ACL, as with `guideway expose NAME --allow any`".to_owned(),
    };
    routes.into_iter().map(change).collect()
}

/// The health checks whose defaults change.
fn health_defaults(before: &State, after: &State) -> Vec<LevelChange> {
    let mut changes = Vec::new();
    for route in subject_owners(before) {
        let Some((today, then)) = before.desired_pool_of(&route).zip(after.desired_pool_of(&route)) else {
            continue;
        };
        let pairs = today.exclusions().zip(then.exclusions());
        let found = pairs.flat_map(|(old, new)| health_changes(old, new, today.candidates.is_some()));
        let (what, remedies): (Vec<String>, Vec<String>) = BTreeSet::from_iter(found).into_iter().unzip();
        changes.extend((!what.is_empty()).then(|| LevelChange {
            object: route.to_string(),
            change: what.join("; "),
            remedy: format!(
                "set {} in its healthCheck: edit the output of `guideway export`, and pass that to `guideway apply -f`",
                remedies.join(" and ")
            ),
        }));
    }
    changes
}

/// Each change, with the fields that prevent it.
fn health_changes(old: &Exclusion, new: &Exclusion, has_writer: bool) -> Vec<(String, String)> {
    let mut found = Vec::new();
    if old.panic_percent != new.panic_percent && old.check.probe != Probe::Sessions && !has_writer {
        found.push((
            "it refuses clients while all endpoints are down".to_owned(),
            "panicThreshold: 1".to_owned(),
        ));
    }
    for (field, old, new) in [
        ("interval", old.check.interval_ms, new.check.interval_ms),
        ("timeout", old.check.timeout_ms, new.check.timeout_ms),
    ] {
        found.extend((old != new).then(|| {
            (
                format!("the {field} of its probes becomes {new}ms"),
                format!("active.{field}: {old}ms"),
            )
        }));
    }
    if matches!(&new.check.probe, Probe::Database(probe) if probe.role == DatabaseRole::Primary)
        && old.check.probe != new.check.probe
    {
        found.push((
            "its check must log in and find a server that takes writes, or it has no writer".to_owned(),
            "active.type: TCP until you can add active.secretRef".to_owned(),
        ));
    }
    found
}

/// The settings that come into force once policies add up.
fn inherited_settings(before: &State, after: &State) -> Vec<LevelChange> {
    let mut changes = Vec::new();
    for key in subject_owners(before) {
        let today = settings_of(before, &key);
        for (subject, settings) in settings_of(after, &key) {
            let mut gained = BTreeMap::<ObjectKey, Vec<String>>::new();
            for (name, Sources { in_force, .. }) in settings {
                let old = today
                    .get(&subject)
                    .and_then(|settings| settings.get(name)?.in_force.as_ref());
                if let Some(source) = in_force.filter(|source| Some(source) != old) {
                    gained.entry(source).or_default().push(format!("spec.{name}"));
                }
            }
            changes.extend(gained.into_iter().map(|(source, fields)| LevelChange {
                object: subject.to_string(),
                change: format!("policies add up, so it gets {} from {source}", fields.join(", ")),
                remedy: format!(
                    "make {source} target only the listeners or routes where it is in force today, or delete it"
                ),
            }));
        }
    }
    changes
}
