//! Rewrites a store so that its node is the only member, after quorum is permanently lost.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use guideway_plan::NodeId;
use guideway_state::{Command, Proposal, State, wire};
use openraft::RaftLogReader;
use openraft::impls::BasicNode;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt};

use crate::raft::context::{Context, blocking};
use crate::runtime::clock;
use crate::runtime::raft_types::{Entry, EntryPayload, LeaderId, LogId, Membership, Payload, Vote};
use crate::store::Store;

/// Opens the closed store, rebuilds it and closes it again.
pub(crate) async fn rebuild_store(context: &Context) -> io::Result<()> {
    let data_dir = context.config.data_dir.clone();
    let opened = blocking(move || Store::open(&data_dir, false)).await;
    let store = opened.map_err(io::Error::other)?.map_err(io::Error::other)?;
    let rebuilt = rebuild(
        &store,
        context.node_id(),
        &context.config.facts.peer_address,
        &context.applied.current().state,
    )
    .await;
    let closed = blocking(move || store.close()).await;
    rebuilt?;
    closed.map_err(io::Error::other)
}

/// Appends the entries that make `node` the only voter and member.
pub(crate) async fn rebuild(store: &Store, node: NodeId, peer_address: &str, state: &State) -> io::Result<()> {
    let mut log = store.log.clone();
    let last = log.get_log_state().await?.last_log_id;
    let vote = log.read_vote().await?;
    let term = vote.map_or(0, |vote| vote.leader_id.term);
    let term = term.max(last.map_or(0, |last| last.leader_id.term)) + 1;
    let leader_id = LeaderId { term, node_id: node.0 };
    let nodes = BTreeMap::from([(node.0, BasicNode::new(peer_address))]);
    let membership = Membership::new(vec![BTreeSet::from([node.0])], nodes).map_err(io::Error::other)?;
    let removals = state.nodes().filter(|(id, _)| *id != node).map(|(id, _)| {
        let command = Command::RemoveNode { node: id };
        let time = clock::now();
        EntryPayload::Normal(Payload(wire::encode_proposal(&Proposal { time, command }).into()))
    });
    let payloads = std::iter::once(EntryPayload::Membership(membership)).chain(removals);
    let first = last.map_or(0, |last| last.index + 1);
    let entries = (first..).zip(payloads).map(|(index, payload)| Entry {
        log_id: LogId { leader_id, index },
        payload,
    });
    let entries: Vec<Entry> = entries.collect();
    // Use a new term, so that these log IDs cannot collide with another leader's.
    log.save_vote(&Vote::new(term, node.0)).await?;
    log.blocking_append(entries).await.map_err(io::Error::other)
}
