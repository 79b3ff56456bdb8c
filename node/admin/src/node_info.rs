//! The metadata that this node registers with the cluster.

use guideway_config::Config;
use guideway_consensus::Names;
use guideway_plan::node::NodeInfo;
use guideway_resources::level;

/// Version of this binary.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The subject alternative names of this node's certificate.
pub fn names(config: &Config) -> Names {
    let listens = [config.peer_listen.ip(), config.api_listen.ip()];
    Names {
        dns: Vec::new(),
        ips: listens.into_iter().chain(config.data.address).collect(),
    }
}

pub fn node_info(config: &Config) -> NodeInfo {
    NodeInfo {
        name: config.name.clone(),
        peer_address: config.peer_listen.to_string(),
        api_url: config.api_url(),
        metrics_url: format!("http://{}/metrics", config.metrics_listen),
        data_address: config.data.address,
        version: VERSION.to_owned(),
        level: level::CURRENT,
        witness: false,
    }
}
