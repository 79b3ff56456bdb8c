//! The names that a Gateway takes from under the wildcards of other namespaces, which needs a permission.

use guideway_plan::node::SocketKey;
use guideway_resources::object::ObjectKey;
use guideway_status::claims::claims;
use guideway_status::exposure::policies;
use guideway_status::host::HostKey;
use guideway_status::index::{Claim, ClaimScope};
use guideway_status::owner::Owner;

use crate::state::State;

/// A name whose clients would leave another namespace.
#[derive(Debug)]
pub struct TakenName {
    /// The hostname.
    pub name: HostKey,
    /// The Gateway or ListenerSet with the wildcard.
    pub from: ObjectKey,
}

/// The names that a Gateway wants `after` a write and did not have `before`, unless an ExposurePolicy of its namespace lists them. A
/// Gateway that has no address yet may get any.
pub fn taken_names(before: &State, after: &State, gateway: &ObjectKey) -> Vec<TakenName> {
    let Some(owner) = Owner::of(after, gateway) else {
        return Vec::new();
    };
    let (had, mut wanted) = (before.index().claims_of(gateway), Vec::from_iter(claims(after, &owner)));
    if wanted.is_empty() {
        wanted = on_any_address(after, &owner);
    }
    let is_new =
        |(socket, claim): &(SocketKey, Claim)| !had.iter().any(|(own, old)| own == socket && old.scope == claim.scope);
    let taken = wanted.iter().filter(|one| is_new(one)).filter_map(|(socket, claim)| {
        let ClaimScope::Name(name) = &claim.scope else {
            return None;
        };
        let from = after.foreign_wildcard(socket, claim)?.rank.owner.clone();
        let mut listed =
            policies(after, Some(&gateway.namespace)).flat_map(|policy| policy.spec.hostnames.iter().flatten());
        let is_listed = listed.any(|listed| listed != "*" && HostKey::of(Some(listed)).covers(name));
        (!is_listed).then(|| TakenName {
            name: name.clone(),
            from,
        })
    });
    taken.collect()
}

/// A claim for each listener on every socket of its port that has a name.
fn on_any_address(state: &State, owner: &Owner<'_>) -> Vec<(SocketKey, Claim)> {
    let mut sockets = Vec::from_iter(state.index().names.iter().map(|((socket, _), _)| *socket));
    sockets.dedup();
    let mut wanted = Vec::new();
    for listener in owner.listeners {
        let claim = Claim {
            rank: owner.rank(),
            scope: ClaimScope::Name(HostKey::of(listener.hostname.as_deref())),
            ..Claim::default()
        };
        let on_port = sockets.iter().filter(|socket| socket.port == listener.port);
        wanted.extend(on_port.map(|socket| (*socket, claim.clone())));
    }
    wanted
}
