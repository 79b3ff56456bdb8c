//! A node whose stored configuration cannot be made into a plan starts all the same, so that it can be corrected.

use std::path::Path;
use std::sync::Arc;

use guideway_chaos_tests::Addresses;
use guideway_config::Config;
use guideway_node::lifecycle::Node;
use guideway_node::parts::Parts;
use guideway_plan::Plan;

use crate::node::{TestNode, by_address, echo};
use crate::process::expect;
use crate::wait::until;

/// Stands for a bug that some configuration triggers: here, that of a new cluster.
struct PanicsWithoutListeners;

impl Parts for PanicsWithoutListeners {
    fn serve(&self, plan: Arc<Plan>) -> Arc<Plan> {
        assert!(!plan.listeners.is_empty(), "this panic is part of the test");
        plan
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn api_can_repair_an_uncompilable_configuration() {
    let block = Addresses::claim();
    let solo = TestNode::new("solo", block.host(1), "");
    expect(0, ["init", "--config", &solo.config()]).await;
    let (config, _) = Config::load(Path::new(&solo.config())).expect("it is valid");
    let node = Node::start(&config, Arc::new(PanicsWithoutListeners))
        .await
        .expect("it starts");
    assert!(!node.is_ready());
    solo.apply_route(by_address(echo().await)).await;
    until("ready", async || {
        node.is_ready().then_some(()).ok_or("no plan".to_owned())
    })
    .await;
    drop(solo.session().await);
    node.stop().await;
}
