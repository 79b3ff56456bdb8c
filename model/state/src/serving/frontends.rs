//! Maps routes to the addresses, ports and hostnames at which clients reach them.

use std::collections::BTreeSet;

use guideway_plan::node::SocketKey;
use guideway_resources::meta::UnixMillis;
use guideway_resources::object::ObjectKey;
use guideway_resources::resource::ListenerStatus;
use guideway_status::healthy::refusal_of;
use guideway_status::host::HostKey;
use guideway_status::index::{AttachPoint, ClaimScope};
use guideway_status::owner::Owner;
use guideway_status::view::StateView;

use crate::history::{Frontend, RemovedFrontend};
use crate::state::State;

/// The frontends that recent unconfirmed revisions took from routes with traffic, and that nothing serves again.
pub fn removed_frontends(state: &State, now: UnixMillis) -> impl Iterator<Item = &RemovedFrontend> {
    let recorded = state.history().unconfirmed().removed.iter();
    recorded.filter(move |one| now < one.until && successor(state, &one.route, &one.frontend).is_none())
}

/// The frontends whose clients go to a route.
pub(super) fn of_route(state: &State, route: &ObjectKey) -> BTreeSet<Frontend> {
    let mut frontends = BTreeSet::new();
    for (point, host) in state.index().attachments_of(route).iter() {
        let claims = state.index().claims_of(&point.owner);
        for (socket, _) in claims.iter().filter(|(_, claim)| claim.listener == point.listener) {
            frontends.insert(Frontend {
                socket: *socket,
                last_port: last_port(state, point, *socket),
                hostname: (*host != HostKey::any()).then(|| host.to_string()),
            });
        }
    }
    frontends.retain(|frontend| successor(state, route, frontend) == Some(route));
    frontends
}

/// The route that now serves a frontend of `route`. Another route's wildcard does not count: it leads to another service.
pub(super) fn successor<'a>(state: &'a State, route: &ObjectKey, frontend: &Frontend) -> Option<&'a ObjectKey> {
    let (index, socket) = (state.index(), frontend.socket);
    let host = HostKey::of(frontend.hostname.as_deref());
    let mut patterns: Vec<HostKey> = host.wider().chain([host.clone()]).collect();
    patterns.reverse();
    let holder = index.holder(&socket)?;
    let by_name = patterns
        .iter()
        .flat_map(|name| index.names.iter_of(&(socket, name.clone())));
    let by_port = index.claims.iter_of(&socket).take_while(|_| !holder.by_name);
    let mut claims = by_name.chain(by_port.filter(|claim| claim.scope == ClaimScope::Port));
    let point = claims
        .find(|claim| index.conflict(&socket, claim, Some(&holder)).is_none())?
        .point();
    if refusal_of(listener_status(state, &point)?).is_some() || last_port(state, &point, socket) < frontend.last_port {
        return None;
    }
    let winner = |name: &HostKey| Some((*name == host, index.carried.first(&(point.clone(), name.clone()))?));
    let (is_exact, winner) = patterns.iter().find_map(winner)?;
    (is_exact || winner.key == *route).then_some(&winner.key)
}

pub(super) fn listener_status<'a>(state: &'a State, point: &AttachPoint) -> Option<&'a ListenerStatus> {
    let mut statuses = Owner::of(state, &point.owner)?.statuses.iter();
    statuses.find(|status| status.name == point.listener)
}

fn last_port(state: &State, point: &AttachPoint, socket: SocketKey) -> u16 {
    match StateView::port_range(state, point) {
        Some(Ok(range)) => range.end,
        Some(Err(_)) | None => socket.port,
    }
}
