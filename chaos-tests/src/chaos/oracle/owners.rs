//! A floating address is on exactly one node's interface, during a fault and after it.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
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

/// The boxes that have an address on their interface.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::chaos) struct Owners {
    address: IpAddr,
    boxes: Vec<u8>,
}

/// Polls until each address has one owner or the deadline passes, and returns the last samples.
pub(in crate::chaos) fn sample(cluster: &Cluster, deadline: Duration) -> [Owners; 4] {
    let began = Instant::now();
    addresses(cluster).map(|address| {
        loop {
            let boxes = (1..)
                .take(cluster.size())
                .filter(|number| cluster.boxes().has_address(*number, address))
                .collect();
            let owners = Owners { address, boxes };
            if owners.check().is_ok() || began.elapsed() >= deadline {
                break owners;
            }
            wait::back_off(began);
        }
    })
}

impl Owners {
    pub(in crate::chaos) fn check(&self) -> Result<(), String> {
        let Owners { address, boxes } = self;
        match boxes.len() {
            0 => Err(format!("no owner of {address}")),
            1 => Ok(()),
            _ => Err(format!("two owners of {address}: boxes {boxes:?}")),
        }
    }
}
