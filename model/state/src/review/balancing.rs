//! Explains the balancing settings of a pool, and what each means when a node is lost.

use guideway_plan::plan::Pool;
use guideway_resources::resource::Failback;
use guideway_resources::settings::Algorithm;

use super::messages::enumerate;

/// A sentence or two for each setting of a pool that is not the default; RouteReviews and the status of a Pool show them.
pub fn balancing_notes(pool: &Pool) -> Vec<String> {
    let mut notes = Vec::new();
    let selects = match pool.balancing.algorithm {
        Algorithm::Maglev => None,
        Algorithm::LeastConnections => Some("the endpoint to which it has the fewest sessions, relative to the weight"),
        Algorithm::RoundRobin => Some("the endpoints in turn, by weight"),
    };
    if pool.balancing.per_datagram {
        notes.push(
            "balancing is PerDatagram: each node sends datagrams to the endpoints in turn, by weight; nothing is pinned, and \
             if a node is lost another one continues in its own order"
                .to_owned(),
        );
    } else if let Some(selects) = selects {
        let name = pool.balancing.algorithm.name();
        notes.push(format!("the load balancer is {name}: each node selects {selects}"));
        notes.push(
            "every UDP flow and affinity entry is pinned, and keeps its endpoint if its node is lost after the pin is \
             committed; a client without affinity that reconnects by TCP is balanced anew"
                .to_owned(),
        );
    }
    if let Some(group) = &pool.group {
        notes.push(format!(
            "the route is in the affinity group {:?} (routes: {}): a client gets the same server on all of their ports and \
             protocols; if its node is lost, other nodes find that server by the group's pins and tables",
            group.name,
            group.pools.len()
        ));
    }
    for (failback, consequence) in [
        (
            Failback::Keep,
            "their sessions stay when a primary endpoint is back, and their flows and affinity entries are pinned, so they also \
             stay if a node is lost",
        ),
        (
            Failback::Close,
            "their sessions are closed when a primary endpoint is back, and if a node is lost its clients try the primary \
             endpoints that are UP first",
        ),
    ] {
        let entries = pool.standby.iter().flat_map(|standby| &standby.failback);
        let entries = entries.filter(|(_, own)| **own == failback);
        let addresses = entries.filter_map(|(entry, _)| pool.address(*entry));
        let addresses: Vec<String> = addresses.map(|address| address.to_string()).collect();
        if !addresses.is_empty() {
            notes.push(format!(
                "standby endpoints ({}) take sessions only while no primary endpoint answers; {consequence}",
                enumerate(&addresses)
            ));
        }
    }
    notes
}
