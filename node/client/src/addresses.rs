//! Reads floating addresses and their pools.

use guideway_resources::meta::{Condition, ConditionStatus};
use guideway_resources::resource::FloatingAddress;
use hyper::StatusCode;
use serde::de::DeserializeOwned;

use crate::nodes::NodeRow;
use crate::{Client, RequestError};

pub const GROUP: &str = "/apis/guideway.dev/v1alpha1";

/// Every floating address as the queried node knows it, which needs no quorum.
pub async fn list(client: &Client) -> Result<Vec<FloatingAddress>, RequestError> {
    let mut addresses: Vec<FloatingAddress> = objects(client, "floatingaddresses").await?;
    addresses.sort_by_key(FloatingAddress::address);
    Ok(addresses)
}

/// [`list`], but empty where the user's role does not include floating addresses.
pub async fn visible(client: &Client) -> Result<Vec<FloatingAddress>, RequestError> {
    match list(client).await {
        Err(RequestError::Refused {
            status: StatusCode::FORBIDDEN,
            ..
        }) => Ok(Vec::new()),
        listed => listed,
    }
}

/// Where the queried node has no leader, replaces the stored holders by those that it knows from heartbeats.
pub fn correct_holders(addresses: &mut [FloatingAddress], nodes: &[NodeRow]) {
    for staleness in nodes.iter().filter_map(|node| node.staleness.as_ref()) {
        for FloatingAddress { metadata, status, .. } in &mut *addresses {
            let holders = staleness.address_holders.get(&metadata.name);
            if let Some(holders) = holders.filter(|holders| **holders != status.nodes) {
                status.owner = holders.first().filter(|_| status.announce.has_owner()).cloned();
                (status.nodes, status.last_move) = (holders.clone(), None);
            }
        }
    }
}

/// The conditions of an address that are not True.
pub fn failures(address: &FloatingAddress) -> impl Iterator<Item = &Condition> {
    let conditions = address.status.conditions.iter();
    conditions.filter(|condition| condition.status != ConditionStatus::True)
}

/// The objects of a cluster-scoped kind of Guideway's own group.
pub async fn objects<T: DeserializeOwned>(client: &Client, plural: &str) -> Result<Vec<T>, RequestError> {
    crate::list::local(client, &format!("{GROUP}/{plural}")).await
}
