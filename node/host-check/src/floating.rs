//! Checks for floating addresses: capabilities and heartbeat delivery.
//!
//! Only a running node can tell whether heartbeats arrive, and its capabilities are not those of a shell, so it is asked.

use std::time::Duration;

use guideway_admin::kubeconfig::ADMIN_KUBECONFIG;
use guideway_client::{Access, Client, addresses};
use guideway_config::Config;
use guideway_resources::resource::{Announce, FloatingAddress};

use super::item::{Item, Subject, Verdict};

const TIMEOUT: Duration = Duration::from_secs(3);

static CAPABILITIES: Subject = Subject {
    name: "capabilities for floating addresses",
    title: "capabilities for floating addresses",
    wanted: "CAP_NET_ADMIN and CAP_NET_RAW",
    why: "a node adds floating addresses to its interfaces and announces them by ARP and NDP; without an IPAddressPool it needs neither",
    set: "AmbientCapabilities=CAP_NET_ADMIN CAP_NET_RAW in the systemd unit, and the same in CapabilityBoundingSet",
};

static HEARTBEATS: Subject = Subject {
    name: "heartbeats of floating addresses",
    title: "failover heartbeats",
    wanted: "delivered between all live nodes",
    why: "without them failover takes seconds, and a drain cannot move addresses",
    set: "allow UDP port 7446 (failover.port) on the address pool's interface, to 255.255.255.255 and ff02::1",
};

pub(super) static SUBJECTS: [&Subject; 2] = [&CAPABILITIES, &HEARTBEATS];

pub(super) async fn items(config: &Config) -> [Item; 2] {
    let addresses = from_node(config).await.unwrap_or_default();
    let serves = |address: &FloatingAddress| {
        address.status.nodes.contains(&config.name) || address.status.successors.contains(&config.name)
    };
    // A node without the capabilities is neither a holder nor a successor.
    let failure = |reason: &str, is_served: bool| {
        let own = addresses.iter().filter(|address| serves(address) == is_served);
        let found = own
            .flat_map(addresses::failures)
            .find(|failure| failure.reason == reason);
        found.map(|failure| failure.message.replace(char::is_control, " "))
    };
    let is_serving = addresses
        .iter()
        .any(|address| address.status.announce == Announce::Layer2 && serves(address));
    let capabilities = match (
        failure("MissingCapabilities", false).filter(|_| !is_serving),
        guideway_vip::host::missing_capabilities(true).as_slice(),
    ) {
        (Some(message), _) => CAPABILITIES.found(Verdict::Change, message),
        (None, _) if is_serving => CAPABILITIES.found(Verdict::Ok, "the running node has them"),
        (None, []) => CAPABILITIES.found(Verdict::Ok, "this process has them"),
        (None, missing) => CAPABILITIES.found(Verdict::Change, format!("this process lacks {}", missing.join(" and "))),
    };
    let heartbeats = match failure("HeartbeatsBlocked", true) {
        Some(message) => HEARTBEATS.found(Verdict::Change, message),
        None if is_serving => HEARTBEATS.found(Verdict::Ok, "passing"),
        None => HEARTBEATS.found(Verdict::Unknown, "requires a running node with a Layer2 address"),
    };
    [capabilities, heartbeats]
}

async fn from_node(config: &Config) -> Option<Vec<FloatingAddress>> {
    let access = Access::from_kubeconfig(&config.data_dir.join(ADMIN_KUBECONFIG), Some(&config.api_url())).ok()?;
    addresses::list(&Client::new(access, TIMEOUT)).await.ok()
}
