//! Refreshes the member list, and disconnects removed members.
//!
//! One task, [`track_members`], runs on every node. It owns nothing and ends when the node stops.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use guideway_plan::NodeId;

use crate::raft::context::Context;
use crate::transport::authentication::{MemberList, membership};
use crate::transport::{Call, Target};

/// Minimum interval between refreshes, because every rejected peer can trigger one.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout of the request to each member.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Tracks membership changes until the node stops.
pub(crate) async fn track_members(context: Arc<Context>) {
    let mut applied = context.applied.subscribe();
    let mut fetched = context.trust.fetched();
    let mut group = context.trust.group();
    let mut stopping = context.shutdown.subscribe();
    let mut known = None;
    loop {
        let needs_refresh = tokio::select! {
            _ = stopping.wait_for(|stopping| *stopping) => return,
            changed = applied.changed() => if changed.is_err() { return } else { false },
            changed = fetched.changed() => if changed.is_err() { return } else { false },
            changed = group.changed() => if changed.is_err() { return } else { false },
            () = context.trust.refresh_needed.notified() => true,
        };
        if needs_refresh {
            fetch_member_lists(&context).await;
            if context.shutdown.pause(MIN_REFRESH_INTERVAL).await {
                return;
            }
        }
        let index = fetched.borrow_and_update().index;
        let members = membership(&applied.borrow_and_update().state);
        let now = (index, members, group.borrow_and_update().clone());
        if known.as_ref() != Some(&now) {
            known = Some(now);
            context.trust.notify_members_changed();
            context.peers.disconnect_untrusted(&context.trust).await;
        }
    }
}

/// Fetches the member list from every known member, and keeps the newest.
async fn fetch_member_lists(context: &Context) {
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
        let reply = context
            .peers
            .call::<_, MemberList>(&target, Call::MemberList, &(), RESPONSE_TIMEOUT)
            .await;
        reply.ok().map(|member_list| (number, member_list))
    });
    for (number, member_list) in join_all(asked).await.into_iter().flatten() {
        let index = member_list.index;
        if context.trust.update_member_list(member_list) {
            tracing::info!(
                node = context.applied.name_of(NodeId(number)),
                index,
                "updated the member list from a peer"
            );
        }
    }
}
