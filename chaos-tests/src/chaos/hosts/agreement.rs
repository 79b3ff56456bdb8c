//! Once a fault has healed, each client with affinity reaches one endpoint, whichever node its session passes.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Instant;

use crate::chaos::oracle::agreement::{Reached, policy};
use crate::lab::OUTSIDE;
use crate::lab::route::{Mode, Route};
use crate::lab::site::{FAMILIES, Site};
use crate::wait;
use crate::workload::clients::Connection;

/// ECMP sends so many sessions of a client through more than one node.
const SESSIONS: usize = 8;

/// The last bytes of the clients' addresses.
const CLIENTS: [u8; 2] = [60, 61];

/// Adds the clients' addresses, and returns a route with affinity for each data path.
pub(super) fn routes(site: &Site) -> [Route; 2] {
    for address in CLIENTS.into_iter().flat_map(|last| site.host(last)) {
        // A deprecated address is no other client's source.
        let options = if address.is_ipv6() { "nodad preferred_lft 0" } else { "" };
        site.lab
            .must(OUTSIDE, &format!("ip addr add {address} dev eth0 {options}"));
    }
    [Mode::Proxy, Mode::Nat].map(|mode| {
        let mut route = Route::new(site, "TCP", mode);
        route.policy = policy();
        route
    })
}

/// Gives the nodes an occasion to disagree.
pub(super) fn visit(site: &Site, routes: &[Route]) {
    clients(site, routes).for_each(|(route, family, client)| drop(round(route, family, client)));
}

/// Waits for agreement, and describes the clients without it.
pub(super) fn check(site: &Site, routes: &[Route]) -> Vec<String> {
    let deadline = Instant::now() + wait::DEADLINE;
    let problems = clients(site, routes).filter_map(|(route, family, client)| {
        let name = format!("{client} on {}", route.name);
        (Reached::sample(name, deadline, || round(route, family, client)).check()).err()
    });
    problems.collect()
}

fn clients<'a>(site: &'a Site, routes: &'a [Route]) -> impl Iterator<Item = (&'a Route, usize, IpAddr)> {
    let routes = routes.iter().filter(|route| route.policy.get("affinity").is_some());
    let listeners = routes.flat_map(|route| FAMILIES.map(|family| (route, family)));
    listeners.flat_map(|(route, family)| CLIENTS.map(|last| (route, family, site.host(last)[family])))
}

fn round(route: &Route, family: usize, client: IpAddr) -> BTreeSet<Result<String, String>> {
    let sessions = (0..SESSIONS).map(|_| match Connection::open(route.target(family), client) {
        Ok(connection) => Ok(connection.greeting.endpoint.to_string()),
        Err(error) => Err(error.to_string()),
    });
    sessions.collect()
}
