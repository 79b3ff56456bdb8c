//! Drain status, derived from the state and the last progress report.

use guideway_resources::kind::Kind;
use guideway_resources::level;
use guideway_resources::meta::{Timestamp, UnixMillis};
use guideway_resources::name::Name;
use guideway_resources::resource::{AtDeadline, Drain, DrainAffinity, DrainDetails, DrainPhase, DrainStatus, Drained};

use crate::condition::{ACCEPTED, DRAINED, Derived, Stamp, enumerate, merge};
use crate::view::StateView;

/// The condition types that this controller owns.
pub(crate) const OWNED_TYPES: [&str; 2] = [ACCEPTED, DRAINED];

/// A Drain's status. Reported progress is preserved from the stored status.
pub fn derive(state: &dyn StateView, drain: &Drain, stamp: Stamp) -> DrainStatus {
    let phase = phase(drain, state.time());
    let before = &drain.status;
    let over = matches!(phase, DrainPhase::Drained | DrainPhase::Kept);
    let conditions = vec![accepted(state, drain), drained(state, drain, phase)];
    DrainStatus {
        phase,
        remaining: before.remaining.clone(),
        departed: before.departed.clone(),
        started_at: drain.metadata.creation_timestamp,
        deadline_at: drain.deadline().map(Timestamp::from),
        reported_at: before.reported_at,
        estimated_end: before
            .estimated_end
            .filter(|end| !over && UnixMillis::from(*end) > state.time()),
        conditions: merge(&before.conditions, &OWNED_TYPES, conditions, stamp),
    }
}

/// A Drain's phase at `now`.
pub fn phase(drain: &Drain, now: UnixMillis) -> DrainPhase {
    let passed = drain.deadline().is_some_and(|deadline| deadline <= now);
    match (drain.remaining(), passed, drain.spec.at_deadline) {
        (Some(0), _, _) if passed || drain.details().kept_clients == 0 => DrainPhase::Drained,
        (_, true, AtDeadline::Close) => DrainPhase::Closing,
        (_, true, AtDeadline::Keep) => DrainPhase::Kept,
        (_, false, _) => DrainPhase::Draining,
    }
}

/// Says what is missing, if the target of a Drain does not exist.
pub fn missing_target(state: &dyn StateView, target: Drained<'_>) -> Option<String> {
    match target {
        Drained::Endpoint(address) if !state.is_endpoint(address) => {
            Some(format!("no Backend and no EndpointSlice has an endpoint {address}"))
        }
        Drained::Backend { namespace, name } => {
            let key = Name::new(namespace, name).key(Kind::Backend);
            state.get(&key).is_none().then(|| format!("there is no {key}"))
        }
        Drained::Node(name) if state.node_named(name).is_none() => Some(format!("there is no {target}")),
        Drained::Server { namespace, name } if !state.is_server(namespace, name) => {
            Some(format!("there is no {target}"))
        }
        Drained::Endpoint(_) | Drained::Server { .. } | Drained::Node(_) => None,
    }
}

/// Whether the target exists.
fn accepted(state: &dyn StateView, drain: &Drain) -> Derived {
    let not_found = |message| Derived::fails(ACCEPTED, "TargetNotFound", message);
    let Some(target) = drain.spec.target.drained() else {
        return not_found("the target names nothing".to_owned());
    };
    match missing_target(state, target) {
        Some(message) => not_found(message),
        None => {
            let message = match target {
                Drained::Endpoint(_) | Drained::Backend { .. } | Drained::Server { .. }
                    if drain.spec.affinity == DrainAffinity::Keep =>
                {
                    format!("{target} takes no new clients")
                }
                Drained::Endpoint(_) | Drained::Server { .. } => format!("{target} takes no new sessions"),
                Drained::Backend { .. } => format!("the endpoints of {target} take no new sessions"),
                Drained::Node(_) if state.level() >= level::FLOATING_ADDRESSES => format!(
                    "{target} gives up its floating addresses and Raft leadership, and is not ready (/readyz); clients that \
                     use its own address must go elsewhere"
                ),
                Drained::Node(_) => {
                    format!("{target} is not ready (/readyz) and does not lead; whoever sends clients there must stop")
                }
            };
            Derived::holds(ACCEPTED, "Accepted", message)
        }
    }
}

/// The reason and message if the remaining sessions cannot be counted.
fn uncounted(state: &dyn StateView, drain: &Drain) -> Option<(&'static str, String)> {
    let Some(target @ Drained::Node(name)) = drain.spec.target.drained() else {
        return None;
    };
    match state.node_named(name).and_then(|node| state.node(node)) {
        None => Some((
            "TargetNotFound",
            format!("there is no {target}: nobody counts its sessions"),
        )),
        Some(node) if !node.live => Some((
            "NodeNotLive",
            format!("{target} is not live: whether it still carries sessions is not known"),
        )),
        Some(_) => None,
    }
}

/// The floating addresses that a drained node has not handed over yet.
fn addresses_held(state: &dyn StateView, drain: &Drain) -> Option<String> {
    let target @ Drained::Node(name) = drain.spec.target.drained()? else {
        return None;
    };
    let held: Vec<_> = state.addresses_held_by(state.node_named(name)?).into_iter().collect();
    (!held.is_empty()).then(|| {
        format!(
            "{target} keeps {} until another node can take over; see `kubectl get floatingaddresses`",
            enumerate(&held, ", ")
        )
    })
}

/// Whether no session is left.
fn drained(state: &dyn StateView, drain: &Drain, phase: DrainPhase) -> Derived {
    if phase != DrainPhase::Drained
        && let Some((reason, message)) = uncounted(state, drain)
    {
        return Derived::unknown(DRAINED, reason, message);
    }
    if phase != DrainPhase::Drained
        && let Some(message) = addresses_held(state, drain)
    {
        return Derived::fails(DRAINED, "AddressesHeld", message);
    }
    let left = || {
        let nodes = drain.status.remaining.iter().filter(|node| node.sessions > 0);
        let nodes: Vec<String> = nodes
            .map(|node| format!("{} on {}", node.sessions, node.node))
            .collect();
        match drain.remaining() {
            Some(1) if state.level() >= level::SINGULAR_SESSION => {
                format!("1 session is left: {}", enumerate(&nodes, ", "))
            }
            Some(total) => format!("{total} sessions are left: {}", enumerate(&nodes, ", ")),
            None => "no node has reported yet how many sessions are left".to_owned(),
        }
    };
    match phase {
        DrainPhase::Drained => Derived::holds(DRAINED, "Drained", "no session is left"),
        DrainPhase::Draining if drain.remaining().is_none() => Derived::unknown(DRAINED, "Pending", left()),
        DrainPhase::Draining if state.level() >= level::GENTLE_DRAINS => {
            let sessions = (drain.remaining() != Some(0)).then(left);
            let parts = Vec::from_iter(sessions.into_iter().chain(awaited(drain, Remedies::at(state))));
            Derived::fails(DRAINED, "Draining", parts.join("; "))
        }
        DrainPhase::Draining => Derived::fails(DRAINED, "Draining", left()),
        DrainPhase::Closing => {
            let pace = drain.spec.pace.sessions_per_second;
            let what = match drain.spec.target.drained() {
                Some(Drained::Node(_)) => "connections",
                _ => "sessions",
            };
            let message = format!(
                "the deadline has passed; {}; {pace} {what} are closed each second",
                left()
            );
            Derived::fails(DRAINED, "Closing", message)
        }
        DrainPhase::Kept => {
            let message = format!("the deadline has passed; {}; they stay until they end", left());
            Derived::fails(DRAINED, "Kept", message)
        }
    }
}

/// The settings that overcome an obstacle to a drain, as its messages name them.
#[derive(Clone, Copy)]
pub struct Remedies {
    /// For a Drain that is refused.
    pub force: &'static str,
    busy: &'static str,
    idle: &'static str,
    affinity: &'static str,
}

impl Remedies {
    /// The wording of the cluster's level.
    pub fn at(state: &dyn StateView) -> Remedies {
        if state.level() < level::COMMANDS_IN_MESSAGES {
            return Remedies {
                force: "set spec.force",
                busy: "spec.deadline with atDeadline: Close would cut them",
                idle: "spec.closeIdleAfter would close them",
                affinity: "spec.affinity: Move would move these clients",
            };
        }
        Remedies {
            force: "use --force (the field force)",
            busy: "--close-after, or a deadline with atDeadline: Close, would cut them",
            idle: "--close-idle, or closeIdleAfter, would close them",
            affinity: "--reset keep-affinity, or affinity: Move, would move these clients",
        }
    }
}

/// Describes the busy sessions, idle sessions and sticky clients that delay a Drain, each with the setting that would end the wait.
fn awaited(drain: &Drain, remedies: Remedies) -> impl Iterator<Item = String> {
    let (spec, DrainDetails { idle, kept_clients }) = (&drain.spec, drain.details());
    let busy = drain.remaining().unwrap_or(0).saturating_sub(idle);
    let closes = spec.deadline.is_some() && spec.at_deadline == AtDeadline::Close;
    let at_deadline = |has_it: bool, otherwise| if has_it { "until the deadline" } else { otherwise };
    let of_idle = match spec.close_idle_after {
        Some(_) => "being closed",
        None => remedies.idle,
    };
    [
        (busy, "busy", at_deadline(closes, remedies.busy)),
        (idle, "idle", of_idle),
        (
            kept_clients,
            "kept by affinity",
            at_deadline(spec.deadline.is_some(), remedies.affinity),
        ),
    ]
    .into_iter()
    .filter(|(count, ..)| *count > 0)
    .map(|(count, what, remedy)| format!("{count} {what} ({remedy})"))
}
