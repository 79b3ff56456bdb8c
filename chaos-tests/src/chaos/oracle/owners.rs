//! A floating address is on exactly one node's interface, during a fault and after it.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use serde_json::json;

use crate::{Cluster, manifest, wait};

/// Several, so that most faults hit an owner.
const LAST_BYTES: [u8; 4] = [250, 251, 252, 253];

/// The floating addresses of a run.
pub(super) fn addresses(cluster: &Cluster) -> [IpAddr; 4] {
    LAST_BYTES.map(|last| cluster.boxes().host(last).into())
}

/// Creates the addresses, and a Gateway that holds them.
pub(in crate::chaos) fn set_up(cluster: &Cluster) {
    let addresses = addresses(cluster).map(|address| address.to_string());
    let mut gateway = manifest::gateway("floating", &[("idle", cluster.free_port())]);
    gateway["spec"]["addresses"] = addresses.iter().map(|address| json!({"value": address})).collect();
    let pool = manifest::address_pool("chaos", &addresses, json!({"autoAssign": false}));
    cluster.api(0).apply_all(&[pool, gateway]);
}

/// Waits for one owner of each address.
///
/// # Errors
/// At the deadline an address has two owners, or none.
pub(in crate::chaos) fn check(cluster: &Cluster, deadline: Duration) -> Result<(), String> {
    let (began, boxes) = (Instant::now(), cluster.boxes());
    for address in addresses(cluster) {
        loop {
            let holders: Vec<u8> = (1..)
                .take(cluster.size())
                .filter(|number| boxes.has_address(*number, address))
                .collect();
            match holders.len() {
                1 => break,
                _ if began.elapsed() < deadline => wait::pause(),
                0 => return Err(format!("no owner of {address}")),
                _ => return Err(format!("two owners of {address}: boxes {holders:?}")),
            }
        }
    }
    Ok(())
}
