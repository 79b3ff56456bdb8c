//! Application-defined peer RPCs.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use guideway_consensus::{PeerRpcError, Tuning};
use guideway_plan::NodeId;

use crate::fixture::{Cluster, TIMEOUT, answer};

#[tokio::test(flavor = "multi_thread")]
async fn rpc_reaches_every_member_including_self() {
    let mut cluster = Cluster::start(2, Tuning::default()).await;
    let request = Bytes::from_static(b"\x00how many?\xff");
    for caller in &cluster.members {
        for asked in &cluster.members {
            let answered = caller.node().call_peer(asked.id, request.clone(), TIMEOUT).await;
            assert_eq!(answered, Ok(answer(asked.id, &request)));
        }
    }
    let unknown = cluster.members[0]
        .node()
        .call_peer(NodeId(9), request.clone(), TIMEOUT)
        .await;
    assert_eq!(unknown, Err(PeerRpcError::NotAMember { node: NodeId(9) }));

    let lost = cluster.members[1].id;
    cluster.members[1].stop().await;
    let unanswered = cluster.members[0].node().call_peer(lost, request, TIMEOUT).await;
    assert!(
        matches!(&unanswered, Err(PeerRpcError::NoAnswer { node, .. }) if *node == cluster.members[1].facts.name),
        "{unanswered:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn rpc_size_limits_and_timeout_apply() {
    let cluster = Cluster::start(2, Tuning::default()).await;
    let second = cluster.members[1].id;
    for caller in &cluster.members {
        let ask = |length: usize, timeout| caller.node().call_peer(second, vec![0; length].into(), timeout);
        let whole = ask(32, TIMEOUT).await.expect("at the response limit");
        assert_eq!(whole.len(), 32 << 20);
        assert!(ask(33, TIMEOUT).await.is_err(), "above the response limit");
        let endless = ask((1 << 20) + 1, TIMEOUT).await;
        assert!(
            matches!(endless, Err(PeerRpcError::QuestionTooLong { .. })),
            "{endless:?}"
        );
        let silent = ask(0, Duration::from_millis(50)).await;
        assert!(
            matches!(&silent, Err(PeerRpcError::TimedOut { node, .. }) if *node == cluster.members[1].facts.name),
            "{silent:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_rpcs_do_not_delay_others() {
    let cluster = Cluster::start(1, Tuning::default()).await;
    let (member, request) = (&cluster.members[0], Bytes::from_static(b"urgent"));
    let hanging = join_all((0..20).map(|_| member.node().call_peer(member.id, Bytes::new(), TIMEOUT)));
    tokio::select! {
        biased;
        _ = hanging => panic!("the request waited for the slow ones"),
        answered = member.node().call_peer(member.id, request.clone(), TIMEOUT) => {
            assert_eq!(answered, Ok(answer(member.id, &request)));
        }
    }
}
