//! Tells the next owner of a floating address how this node uses it, for the report of a move.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use guideway_plan::Incarnation;
use guideway_resources::resource::MoveReport;
use guideway_vip::{Sender, SenderCapture};
use serde::{Deserialize, Serialize};

use crate::data_path::DataPath;

/// A capture lasts a second, and reads this often.
const READS: u32 = 20;
const READ_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct AddressUse {
    pub(crate) incarnation: Incarnation,
    /// Proxied TCP connections.
    pub(crate) connections: BTreeMap<IpAddr, u64>,
    pub(crate) has_second_chance: bool,
    /// The neighbours other than nodes that have sent to the requested addresses; `None` without a capture.
    pub(crate) senders: Option<BTreeMap<IpAddr, Vec<String>>>,
}

/// Captures the senders to `captured`, unless that is empty.
pub(super) async fn respond(
    data_path: DataPath,
    incarnation: Incarnation,
    captured: BTreeSet<IpAddr>,
) -> Option<AddressUse> {
    let senders = if captured.is_empty() {
        None
    } else {
        senders(&data_path, captured).await
    };
    Some(AddressUse {
        incarnation,
        has_second_chance: data_path
            .block_on_forwarder(|forwarder| forwarder.has_second_chance())
            .await?,
        connections: data_path.connections_by_address()?,
        senders,
    })
}

async fn senders(data_path: &DataPath, addresses: BTreeSet<IpAddr>) -> Option<BTreeMap<IpAddr, Vec<String>>> {
    let mut capture = SenderCapture::start(addresses).ok()?;
    for _ in 0..READS {
        tokio::time::sleep(READ_INTERVAL).await;
        capture.read();
    }
    // Closing a packet socket blocks for a grace period of the kernel.
    let found = tokio::task::spawn_blocking(|| capture.finish()).await.ok()?.ok()?;
    // Nodes pass second chances on.
    let nodes = data_path
        .block_on_forwarder(|forwarder| forwarder.peer_addresses())
        .await?;
    let names = |senders: Vec<Sender>| {
        let others = senders
            .into_iter()
            .filter(|sender| sender.addresses.is_disjoint(&nodes));
        others
            .take(MoveReport::MAX_NEIGHBORS)
            .map(|sender| name(&sender))
            .collect()
    };
    Some(
        found
            .into_iter()
            .map(|(address, senders)| (address, names(senders)))
            .collect(),
    )
}

fn name(sender: &Sender) -> String {
    let mac = sender.mac.map(|byte| format!("{byte:02x}")).join(":");
    sender
        .addresses
        .first()
        .map_or(mac.clone(), |address| format!("{mac} ({address})"))
}
