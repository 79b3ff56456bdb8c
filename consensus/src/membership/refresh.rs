//! Refreshes the member list, and disconnects removed members.
//!
//! Who lives here: one task, [`keep_members`], which owns nothing and ends when the node stops.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use guideway_model::NodeId;

use crate::raft::context::Context;
use crate::transport::authentication::{MemberList, membership};
use crate::transport::{Call, Target};

/// Pause after members were asked: whoever is not let in makes a node ask, and may come often.
const ASK_INTERVAL: Duration = Duration::from_millis(500);
/// How long a member may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Follows who is a member; runs until the node stops.
pub(crate) async fn keep_members(context: Arc<Context>) {
    let mut applied = context.applied.subscribe();
    let mut heard = context.trust.heard();
    let mut group = context.trust.group();
    let mut stopping = context.shutdown.subscribe();
    let mut known = None;
    loop {
        let doubts = tokio::select! {
            _ = stopping.wait_for(|stopping| *stopping) => return,
            changed = applied.changed() => if changed.is_err() { return } else { false },
            changed = heard.changed() => if changed.is_err() { return } else { false },
            changed = group.changed() => if changed.is_err() { return } else { false },
            () = context.trust.doubt.notified() => true,
        };
        if doubts {
            ask_members(&context).await;
            if context.shutdown.pause(ASK_INTERVAL).await {
                return;
            }
        }
        let now = (
            heard.borrow_and_update().index,
            membership(&applied.borrow_and_update().state),
            group.borrow_and_update().clone(),
        );
        if known.as_ref() != Some(&now) {
            known = Some(now);
            context.trust.notify_members_changed();
            context.peers.leave_strangers(&context.trust).await;
        }
    }
}

/// Asks every member that is known for the members it knows, and takes what is later.
async fn ask_members(context: &Context) {
    let others = context
        .trust
        .addresses()
        .into_iter()
        .filter(|(number, _)| *number != context.id());
    let asked = others.map(|(number, address)| async move {
        let target = Target {
            address,
            node: Some(number),
        };
        let answer = context
            .peers
            .call::<_, MemberList>(&target, Call::MemberList, &(), ANSWER_TIMEOUT)
            .await;
        answer.ok().map(|roster| (number, roster))
    });
    for (number, roster) in join_all(asked).await.into_iter().flatten() {
        let index = roster.index;
        if context.trust.hear(roster) {
            tracing::info!(
                node = context.applied.name_of(NodeId(number)),
                index,
                "updated the member list from a peer"
            );
        }
    }
}
