//! `guideway pool create`: an IPAddressPool from flags.

use clap::{ArgGroup, Args, Subcommand};
use guideway_client::addresses::GROUP;
use guideway_client::{self as client, Client, RequestError};
use serde_json::json;

use super::manifest;

#[derive(Debug, Subcommand)]
pub(super) enum Task {
    /// Create a pool of floating addresses, on which connections survive the loss of a node where they can
    Create(CreateArgs),
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("placement").multiple(true))]
pub(super) struct CreateArgs {
    /// Name of the IPAddressPool
    name: String,
    /// Addresses, CIDRs or ranges such as 192.0.2.100-192.0.2.109
    #[arg(required = true, value_delimiter = ',')]
    addresses: Vec<String>,
    /// How traffic for the addresses reaches the nodes
    #[arg(long, value_name = "METHOD", default_value = "Layer2", value_parser = ["Layer2", "BGP", "Hook", "None"])]
    announce: String,
    /// Forwarding mode of routes that set none. With Auto, forwarded packets bypass the nodes' firewalls
    #[arg(long, value_name = "MODE", default_value = "Auto", value_parser = ["Auto", "Proxy"])]
    forwarding: String,
    /// Network interface, for Layer2 and Hook. Default for Layer2: the one whose subnet contains the address
    #[arg(long, value_name = "NAME")]
    interface: Option<String>,
    /// With --announce Hook: a name from failover.hooks in the nodes' configuration files
    #[arg(long, value_name = "NAME", required_if_eq("announce", "Hook"))]
    hook: Option<String>,
    /// Spread the addresses evenly over the nodes, and put those of one Gateway on different nodes
    #[arg(long, group = "placement")]
    spread: bool,
    /// Nodes that should own the addresses, best first
    #[arg(long, value_name = "NODES", value_delimiter = ',', group = "placement")]
    preferred_nodes: Vec<String>,
    /// How long a node must be free of faults before addresses move to it. Default: 60s
    #[arg(long, value_name = "DURATION", requires = "placement")]
    failback_after: Option<String>,
}

/// Fails if the pool exists, so that the defaults of the flags never change one.
pub(super) async fn execute(client: &Client, Task::Create(args): &Task) -> Result<String, RequestError> {
    let placement = (args.spread || !args.preferred_nodes.is_empty()).then(
        || json!({"spread": args.spread, "preferredNodes": args.preferred_nodes, "failbackAfter": args.failback_after}),
    );
    let spec = json!({
        "addresses": args.addresses, "announce": args.announce, "defaultForwardingMode": args.forwarding, "interface": args.interface,
        "hook": args.hook, "placement": placement,
    });
    let pool = manifest::object(
        "guideway.dev/v1alpha1",
        "IPAddressPool",
        &json!({"name": args.name}),
        &spec,
    );
    let path = format!("{GROUP}/ipaddresspools?fieldValidation=Strict&fieldManager=guideway-pool");
    client::warn(&client.post_warned(&path, &pool).await?.1);
    Ok(format!("ipaddresspool.guideway.dev/{} created\n", args.name))
}
