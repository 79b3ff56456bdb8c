//! Sites whose requests a browser sends to another site's servers.
//!
//! A browser reuses an HTTP/2 connection for every name that has the same address and is in the certificate (RFC 9113, section 9.1.1).

use std::collections::BTreeSet;
use std::net::SocketAddr;

use guideway_compiler::record;
use guideway_plan::Explanation;
use guideway_plan::node::SocketKey;
use guideway_resources::object::ObjectKey;
use guideway_status::host::HostKey;
use guideway_status::listener::terminates;
use guideway_status::owner::Owner;
use guideway_status::view::StateView;
use guideway_status::{certificates, client_traffic};

use super::Problem;
use crate::state::State;

/// Whether a route terminates HTTP/2 with a certificate that is also for a site of the same port with other servers.
pub(super) fn problem(state: &State, route: &ObjectKey) -> Option<Problem> {
    state.index().attachments_of(route).iter().find_map(|(point, _)| {
        let owner = Owner::of(state, &point.owner)?;
        let mut listeners = owner.listeners.iter();
        let listener = listeners.find(|listener| listener.name == point.listener && terminates(listener))?;
        let policy = client_traffic::policies(state, &owner, &listener.name).merged()?;
        policy.spec.tls.alpn_protocols.iter().find(|protocol| *protocol == "h2")?;
        let (claims, own) = (state.index().claims_of(&point.owner), servers(state, route));
        let sockets = Vec::from_iter(claims.iter().filter(|(_, claim)| claim.listener == listener.name));
        let is_shared = |name: &HostKey| {
            (sockets.iter()).any(|(socket, _)| routes_of(state, socket, name).any(|other| servers(state, other) != own))
        };
        let name = certificates::names(state, &owner, listener).into_iter().find(is_shared)?;
        let explanation = Explanation::new(
            format!(
                "it offers HTTP/2 with a certificate for {name}, which covers another site of port {}, so browsers send that site's \
                 requests to this one's servers",
                listener.port
            ),
            "give it a certificate for its own names alone, or remove h2 from alpnProtocols",
        );
        Some(Problem::degraded("ConnectionCoalescing", explanation))
    })
}

/// The routes of a socket that have a hostname in a certificate's name. That has a wildcard for one label only.
fn routes_of<'a>(state: &'a State, socket: &SocketKey, name: &'a HostKey) -> impl Iterator<Item = &'a ObjectKey> {
    let index = state.index();
    let is_covered = move |host: &HostKey| host == name || host.parent_wildcard().as_ref() == Some(name);
    let claims = (index.names.iter_of(&(*socket, name.clone()))).chain(index.overlapping(socket, name));
    claims.flat_map(move |claim| {
        let point = claim.point();
        let carried = index.carried.from((point.clone(), HostKey::default()));
        let carried = carried.take_while(move |((other, _), _)| *other == point);
        carried
            .filter(move |((_, host), _)| is_covered(host))
            .map(|(_, route)| &route.key)
    })
}

fn servers(state: &State, route: &ObjectKey) -> BTreeSet<SocketAddr> {
    let pool = state.pool(route).into_iter();
    let down = state.down_endpoints(route);
    pool.flat_map(|pool| record::endpoints(pool.wanted()))
        .chain(down)
        .collect()
}
