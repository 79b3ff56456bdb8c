//! Evaluates one listener, and derives its conditions.
//!
//! `Accepted` depends only on the configuration. Bind results affect only `Programmed`, so that a busy port on one node
//! does not disable the listener on the others.

mod overlap;

use std::collections::BTreeSet;

use guideway_plan::node::{BindAddress, SocketKey};
use guideway_resources::level;
use guideway_resources::name::Name;
use guideway_resources::resource::ListenerStatus;

use self::overlap::overlapping;
use crate::binds::{Binds, Verdict};
use crate::certificates::certificates;
use crate::condition::{
    ACCEPTED, CONFLICTED, Derived, OVERLAPPING_TLS_CONFIG, PROGRAMMED, RESOLVED_REFS, Stamp, UP_TO_DATE, enumerate,
    merge,
};
use crate::index::{Claim, ClaimScope, Claims, Conflict};
use crate::listener::{MERGED_LISTENERS, SERVED, Shape, rivals, shape};
use crate::owner::Owner;
use crate::view::StateView;
use crate::{gateway_tls, up_to_date, wording};

/// The condition types that this controller owns.
pub(crate) fn own(state: &dyn StateView) -> &'static [&'static str] {
    if state.level() >= level::LAST_GOOD {
        &[
            ACCEPTED,
            PROGRAMMED,
            RESOLVED_REFS,
            CONFLICTED,
            OVERLAPPING_TLS_CONFIG,
            UP_TO_DATE,
        ]
    } else {
        &[ACCEPTED, PROGRAMMED, RESOLVED_REFS, CONFLICTED, OVERLAPPING_TLS_CONFIG]
    }
}

/// Begins the `Programmed` message of a listener that has no certificate.
/// Part of the stored format: released levels mark such a listener by this prefix alone.
pub(crate) const NO_CERTIFICATE: &str = "without a certificate its connections are refused";

/// A listener, evaluated against the configuration alone.
pub(crate) struct EvaluatedListener<'a> {
    pub(crate) shape: Shape<'a>,
    pub(crate) accepted: Derived,
    pub(crate) resolved: Derived,
    conflicted: Derived,
    /// Whether it has a certificate, or needs none.
    certified: bool,
    claims: Vec<(SocketKey, Claim)>,
}

/// An evaluated listener with its bind status.
pub(crate) struct View<'a> {
    pub(crate) evaluated: EvaluatedListener<'a>,
    programmed: Derived,
    /// The bind status, if it is served.
    pub(crate) binds: Option<Verdict>,
}

impl<'a> EvaluatedListener<'a> {
    /// Evaluates each listener of `owner`.
    pub(crate) fn all(state: &'a dyn StateView, owner: &Owner<'a>) -> Vec<EvaluatedListener<'a>> {
        let claims = state.index().claims_of(&owner.key);
        let wanted = if state.has_held_back(&owner.key) {
            crate::claims::claims(state, owner)
        } else {
            Claims::new()
        };
        let (placed, beyond) = owner.listeners.split_at(owner.listeners_with_slots(state).len());
        let placed = placed.iter().map(|listener| {
            let shape = shape(state, listener);
            let own = claims.iter().filter(|(_, claim)| claim.listener == listener.name);
            let own: Vec<(SocketKey, Claim)> = own.cloned().collect();
            let mut waiting = wanted
                .iter()
                .filter(|(socket, claim)| claim.listener == listener.name && state.is_held_back(socket, claim));
            let conflict = waiting.find_map(|(socket, claim)| held_back(state, socket, claim));
            let conflict = conflict.or_else(|| self::conflict(state, owner, &shape, &own));
            let refusal = gateway_tls::refusal(state, owner, listener);
            let accepted = accepted(&shape, conflict.as_ref().or(refusal.as_ref()));
            EvaluatedListener::of(state, owner, shape, accepted, conflict, own)
        });
        let beyond = beyond.iter().map(|listener| {
            let accepted = Derived::fails(ACCEPTED, "TooManyListeners", too_many(owner));
            EvaluatedListener::of(state, owner, shape(state, listener), accepted, None, Vec::new())
        });
        placed.chain(beyond).collect()
    }

    fn of(
        state: &'a dyn StateView,
        owner: &Owner<'a>,
        shape: Shape<'a>,
        accepted: Derived,
        conflict: Option<(&'static str, String)>,
        claims: Vec<(SocketKey, Claim)>,
    ) -> EvaluatedListener<'a> {
        let (resolved, certified) = resolved(state, owner, &shape);
        EvaluatedListener {
            conflicted: match conflict {
                Some((reason, message)) => Derived::holds(CONFLICTED, reason, message),
                None => Derived::fails(CONFLICTED, "NoConflicts", wording::NO_CONFLICTS.at(state)),
            },
            shape,
            accepted,
            resolved,
            certified,
            claims,
        }
    }

    /// Whether it can be served, as far as the configuration goes.
    pub(crate) fn is_valid(&self) -> bool {
        self.accepted.is_true() && self.certified
    }

    /// The name and error of an invalid listener.
    pub(crate) fn error_summary(&self) -> String {
        let reason = if self.accepted.is_true() {
            self.resolved.reason
        } else {
            self.accepted.reason
        };
        format!("{:?} ({reason})", self.shape.listener.name)
    }

    /// Its claims, including lost ones.
    pub(crate) fn claims(&self) -> &[(SocketKey, Claim)] {
        &self.claims
    }

    /// Its sockets, if it won all its claims.
    pub(crate) fn sockets(&self) -> impl Iterator<Item = SocketKey> {
        let held = self.accepted.is_true().then_some(&self.claims);
        held.into_iter().flatten().map(|(socket, _)| *socket)
    }
}

impl<'a> View<'a> {
    /// Each listener of `owner`. `rejected` means that the whole owner is rejected.
    pub(crate) fn all(state: &'a dyn StateView, owner: &Owner<'a>, rejected: bool) -> Vec<View<'a>> {
        let evaluated = EvaluatedListener::all(state, owner);
        evaluated
            .into_iter()
            .map(|evaluated| View::of(state, evaluated, rejected))
            .collect()
    }

    fn of(state: &dyn StateView, evaluated: EvaluatedListener<'a>, rejected: bool) -> View<'a> {
        let sockets: BTreeSet<SocketKey> = evaluated.sockets().collect();
        let served = evaluated.is_valid() && !rejected && !sockets.is_empty();
        let binds = served.then(|| Binds::of(state, &sockets).verdict());
        View {
            programmed: programmed(&evaluated, rejected, binds.as_ref()),
            evaluated,
            binds,
        }
    }

    /// Its entry in the status.
    pub(crate) fn status(self, state: &dyn StateView, owner: &Owner<'_>, stamp: Stamp) -> ListenerStatus {
        let name = &self.evaluated.shape.listener.name;
        let previous = owner.status_of(name);
        let overlapping = overlapping(state, owner, &self.evaluated);
        let evaluated = self.evaluated;
        let conflicted = evaluated.conflicted.is_true();
        let mut conditions = vec![
            evaluated.accepted,
            self.programmed,
            evaluated.resolved,
            evaluated.conflicted,
        ];
        conditions.extend(overlapping);
        conditions.extend(up_to_date::of_listener(state, owner, evaluated.shape.listener));
        ListenerStatus {
            name: name.clone(),
            attached_routes: state.index().attached_count(&owner.point(name)),
            supported_kinds: if conflicted { Vec::new() } else { evaluated.shape.kinds },
            conditions: merge(
                previous.map_or(&[], |previous| previous.conditions.as_slice()),
                own(state),
                conditions,
                stamp,
            ),
        }
    }
}

fn accepted(shape: &Shape<'_>, error: Option<&(&'static str, String)>) -> Derived {
    match error {
        Some((reason, message)) => Derived::fails(ACCEPTED, reason, message.clone()),
        None if shape.carries.is_none() => {
            let message = format!("protocol {} is not served; {SERVED}", shape.listener.protocol);
            Derived::fails(ACCEPTED, "UnsupportedProtocol", message)
        }
        None => Derived::holds(ACCEPTED, "Accepted", "the listener is valid"),
    }
}

/// The message omits the listener count, so that it stays valid as other sets change.
fn too_many(owner: &Owner<'_>) -> String {
    let (gateway, limit) = (Name::of(&owner.gateway.metadata), MERGED_LISTENERS);
    format!(
        "Gateway {gateway} takes {limit} listeners, its own first, then those of its ListenerSets by age, and this one comes \
         after them: remove listeners that are not needed, or attach this ListenerSet to another Gateway"
    )
}

fn conflict(
    state: &dyn StateView,
    owner: &Owner<'_>,
    shape: &Shape<'_>,
    claims: &[(SocketKey, Claim)],
) -> Option<(&'static str, String)> {
    conflict_with_unserved(state, owner, shape).or_else(|| conflict_on_sockets(state, owner, shape, claims))
}

/// Describes the conflict of a held-back listener.
fn held_back(state: &dyn StateView, socket: &SocketKey, claim: &Claim) -> Option<(&'static str, String)> {
    let (taken, incumbent) = state.incumbent(socket, claim)?;
    let is_alike = taken == *socket && claim.preread.is_http == incumbent.preread.is_http;
    let (reason, what) = match (&claim.scope, &incumbent.scope) {
        (ClaimScope::Name(own), ClaimScope::Name(theirs)) if is_alike && own == theirs => {
            ("HostnameConflict", format!("{own} at "))
        }
        (ClaimScope::Name(_), ClaimScope::Name(_))
            if is_alike && let Some(setting) = claim.preread.disagreement(&incumbent.preread) =>
        {
            let message = format!(
                "{setting} applies to the whole port {} of {}, where it does not agree with that of {}; give all of them the same \
                 setting in one change, or choose another port or address",
                socket.port,
                describe_socket(socket),
                incumbent.rank.owner
            );
            return Some(("PortSettingConflict", message));
        }
        (ClaimScope::Name(own), ClaimScope::Name(theirs)) if is_alike => {
            ("HostnameConflict", format!("{own}, as part of {theirs}, at "))
        }
        _ => ("ProtocolConflict", String::new()),
    };
    let message = format!(
        "{what}port {} of {} is already served by listener {:?} of {}, which keeps it; choose another port, address or hostname",
        socket.port,
        describe_socket(&taken),
        incumbent.listener,
        incumbent.rank.owner
    );
    Some((reason, message))
}

fn describe_socket(socket: &SocketKey) -> String {
    match socket.address {
        BindAddress::NodeDefault => "the nodes' data address".to_owned(),
        BindAddress::Exactly(address) => address.to_string(),
    }
}

/// Describes a port conflict with a sibling listener of an unsupported protocol.
fn conflict_with_unserved(
    state: &dyn StateView,
    owner: &Owner<'_>,
    shape: &Shape<'_>,
) -> Option<(&'static str, String)> {
    let rivals = rivals(owner.listeners_with_slots(state), shape.listener);
    let by_name = |protocol: &str| matches!(protocol, "TLS" | "HTTPS");
    let first = rivals.first()?;
    let reason = if by_name(&first.protocol) && by_name(&shape.listener.protocol) {
        "HostnameConflict"
    } else {
        "ProtocolConflict"
    };
    let names = rivals
        .iter()
        .map(|rival| format!("{:?} ({})", rival.name, rival.protocol));
    Some((reason, siblings_message(owner, shape, &names.collect::<Vec<_>>())))
}

fn siblings_message(owner: &Owner<'_>, shape: &Shape<'_>, rivals: &[String]) -> String {
    format!(
        "{} at port {} cannot be told apart from listener {} of the same {}; none of them is served",
        shape.listener.protocol,
        shape.listener.port,
        enumerate(rivals, ", "),
        owner.key.kind.info().name
    )
}

fn conflict_on_sockets(
    state: &dyn StateView,
    owner: &Owner<'_>,
    shape: &Shape<'_>,
    claims: &[(SocketKey, Claim)],
) -> Option<(&'static str, String)> {
    let index = state.index();
    let conflicts: Vec<(SocketKey, Conflict)> = claims
        .iter()
        .filter_map(|(socket, claim)| {
            let holder = index.holder(socket);
            Some((*socket, index.conflict(socket, claim, holder.as_ref())?))
        })
        .collect();
    // A protocol conflict takes priority over a hostname conflict.
    let reason = conflicts.iter().map(|(_, conflict)| conflict.reason()).max()?;
    let messages: Vec<String> = conflicts
        .iter()
        .map(|(socket, conflict)| conflict_message(owner, shape, socket, conflict))
        .collect();
    Some((reason, enumerate(&messages, "; ")))
}

fn conflict_message(owner: &Owner<'_>, shape: &Shape<'_>, socket: &SocketKey, conflict: &Conflict) -> String {
    let location = describe_socket(socket);
    match conflict {
        Conflict::Siblings(names) => {
            let names: Vec<String> = names.iter().map(|name| format!("{name:?}")).collect();
            siblings_message(owner, shape, &names)
        }
        Conflict::Protocol(holder) => {
            let whole = if holder.is_http {
                "with other HTTP listeners"
            } else if holder.by_name {
                "with other TLS listeners"
            } else {
                "as a whole"
            };
            format!(
                "port {} of {location} belongs {whole} to listener {:?} of {}, which goes before this one",
                socket.port, holder.listener, holder.rank.owner
            )
        }
        Conflict::Hostname { owner, listener } => format!(
            "host name {:?} at port {} of {location} belongs to listener {listener:?} of {owner}, which goes before this one",
            shape.listener.hostname.as_deref().unwrap_or_default(),
            socket.port
        ),
    }
}

fn programmed(evaluated: &EvaluatedListener<'_>, rejected: bool, binds: Option<&Verdict>) -> Derived {
    if !evaluated.accepted.is_true() {
        let reason = match evaluated.accepted.reason {
            reason @ ("ProtocolConflict" | "HostnameConflict") => reason,
            _ => "Invalid",
        };
        return Derived::fails(PROGRAMMED, reason, evaluated.accepted.message.clone());
    }
    if rejected {
        return Derived::fails(PROGRAMMED, "Invalid", "the object that it belongs to is not accepted");
    }
    if !evaluated.certified {
        let message = format!("{NO_CERTIFICATE}: {}", evaluated.resolved.message);
        return Derived::fails(PROGRAMMED, "Invalid", message);
    }
    match binds {
        Some(Verdict::Bound) => Derived::holds(PROGRAMMED, "Programmed", "every live node listens"),
        Some(Verdict::Failed(message) | Verdict::NotLocal(message)) => {
            Derived::fails(PROGRAMMED, "Invalid", message.clone())
        }
        Some(Verdict::Pending(message)) => Derived::fails(PROGRAMMED, "Pending", message.clone()),
        None if evaluated.shape.kinds.is_empty() => Derived::fails(
            PROGRAMMED,
            "Invalid",
            "no route can attach, so there is nothing to listen for",
        ),
        None => Derived::fails(PROGRAMMED, "Invalid", "the Gateway has no address to listen on"),
    }
}

/// The `ResolvedRefs` condition, and whether the listener has a certificate or needs none. One valid certificate of
/// several suffices.
fn resolved(state: &dyn StateView, owner: &Owner<'_>, shape: &Shape<'_>) -> (Derived, bool) {
    let mut messages = Vec::new();
    let mut reason = None;
    let mut certified = true;
    if shape.terminates() {
        let found = certificates(state, owner, shape.listener);
        certified = !found.valid.is_empty();
        reason = found
            .errors
            .iter()
            .map(|error| error.reason)
            .min()
            .map(|reason| reason.as_str());
        messages.extend(found.errors.into_iter().map(|error| error.message));
    }
    if let Some(frontend) = gateway_tls::frontend(state, owner, shape.listener, None) {
        reason = reason.or(frontend.errors.first().map(|(reason, _)| *reason));
        messages.extend(frontend.errors.into_iter().map(|(_, message)| message));
    }
    if !shape.wrong_kinds.is_empty() {
        let wrong = shape
            .wrong_kinds
            .iter()
            .map(|kind| format!("{} {:?}", kind.kind, kind.group));
        let wrong: Vec<String> = wrong.collect();
        reason = reason.or(Some("InvalidRouteKinds"));
        messages.push(format!(
            "protocol {} carries none of allowedRoutes.kinds {}",
            shape.listener.protocol,
            enumerate(&wrong, ", ")
        ));
    }
    let derived = match reason {
        Some(reason) => Derived::fails(RESOLVED_REFS, reason, enumerate(&messages, "; ")),
        None => Derived::holds(RESOLVED_REFS, "ResolvedRefs", wording::LISTENER_REFS_RESOLVED.at(state)),
    };
    (derived, certified)
}
