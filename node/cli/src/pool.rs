//! `guideway pool`: creates, lists and changes IPAddressPools.

use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args, Subcommand};
use guideway_client::addresses::GROUP;
use guideway_client::{self as client, Client, RequestError};
use guideway_resources::resource::{AddressRange, IpAddressPool};
use guideway_system::text::percent::encoded;
use serde_json::{Value, json};

use super::exit::Failure;
use super::format::OutputArg;
use super::output::print;
use super::{get, manifest};

pub(super) const MANAGER: &str = "guideway-pool";

#[derive(Debug, Subcommand)]
pub(super) enum Task {
    /// Create an address pool. Its addresses move to another node when one is lost, and forwarded connections survive that
    Create(CreateArgs),
    /// Add addresses to an address pool
    Add {
        /// Name of the IPAddressPool
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        name: String,
        /// Addresses, CIDRs or ranges such as 192.0.2.100-192.0.2.109
        #[arg(required = true, value_delimiter = ',', value_parser = address_range)]
        addresses: Vec<AddressRange>,
    },
    /// Change an address pool's forwarding mode or API address; open connections keep their mode
    Set {
        /// Name of the IPAddressPool
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        name: String,
        /// With Auto, connections survive the loss of a node where they can
        #[arg(long, value_name = "MODE", value_parser = ["Auto", "Proxy"], required_unless_present = "api_address")]
        forwarding: Option<String>,
        /// One of the addresses, on which the nodes also serve the API and the dashboard
        #[arg(long, value_name = "ADDRESS")]
        api_address: Option<std::net::IpAddr>,
    },
    /// List the address pools, with their addresses and how many are in use
    List(OutputArg),
    /// Remove unused addresses from an address pool, or delete an unused address pool
    Remove {
        /// Name of the IPAddressPool
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        name: String,
        /// Entries of the address pool, as `guideway pool list` shows them. Default: the whole address pool
        #[arg(value_delimiter = ',', value_parser = address_range)]
        addresses: Vec<AddressRange>,
    },
}

/// Why a pool was not changed.
#[derive(Debug, thiserror::Error)]
pub(super) enum PoolError {
    #[error("{}", .0.message())]
    Request(#[from] RequestError),
    #[error(
        "IPAddressPool {name} has no entry {range}; it has {entries}. To split an entry, run `guideway edit ipaddresspool {name}`"
    )]
    NoEntry {
        name: String,
        range: String,
        entries: String,
    },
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
    /// Forwarding mode of routes that set none
    #[arg(long, value_name = "MODE", default_value = "Auto", value_parser = ["Auto", "Proxy"])]
    forwarding: String,
    /// One of the addresses, on which the nodes also serve the API and the dashboard
    #[arg(long, value_name = "ADDRESS")]
    api_address: Option<std::net::IpAddr>,
    /// Network interface, for Layer2 and Hook. Default for Layer2: the one whose subnet contains the address
    #[arg(long, value_name = "NAME")]
    interface: Option<String>,
    /// With --announce Hook: a name from failover.hooks in the nodes' configuration files
    #[arg(long, value_name = "NAME", required_if_eq("announce", "Hook"))]
    hook: Option<String>,
    /// Who may share an address. Tenants need SameNamespace. Default: AllNamespaces
    #[arg(long, value_name = "SCOPE", value_parser = ["AllNamespaces", "SameNamespace"])]
    sharing: Option<String>,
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

pub(super) async fn execute(client: &Client, task: &Task) -> Result<(), Failure> {
    print(&match task {
        Task::Create(args) => create(client, args).await?,
        Task::Add { name, addresses } => change(client, name, addresses, &[]).await?,
        Task::Set {
            name,
            forwarding,
            api_address,
        } => {
            let mut spec = serde_json::Map::new();
            spec.extend(
                forwarding
                    .as_ref()
                    .map(|mode| ("defaultForwardingMode".to_owned(), json!(mode))),
            );
            spec.extend(api_address.map(|address| ("apiAddress".to_owned(), json!(address))));
            patch(client, name, &json!({"spec": spec})).await?
        }
        Task::List(format) => get::all_of(client, "ipaddresspools", format.output).await?,
        Task::Remove { name, addresses } if addresses.is_empty() => delete(client, name).await?,
        Task::Remove { name, addresses } => change(client, name, &[], addresses).await?,
    })
}

fn path(name: &str) -> String {
    format!("{GROUP}/ipaddresspools/{}", encoded(name))
}

async fn change(
    client: &Client,
    name: &str,
    added: &[AddressRange],
    removed: &[AddressRange],
) -> Result<String, PoolError> {
    let pool: IpAddressPool = client.read(&path(name)).await?;
    let stored = pool.spec.addresses;
    if let Some(range) = removed.iter().find(|range| !stored.contains(range)) {
        return Err(PoolError::NoEntry {
            name: name.to_owned(),
            range: range.to_string(),
            entries: Vec::from_iter(stored.iter().map(ToString::to_string)).join(", "),
        });
    }
    let kept = stored.iter().filter(|range| !removed.contains(range));
    let addresses = Vec::from_iter(kept.chain(added.iter().filter(|range| !stored.contains(range))));
    let metadata = json!({"resourceVersion": pool.metadata.resource_version.to_string()});
    patch(
        client,
        name,
        &json!({"metadata": metadata, "spec": {"addresses": addresses}}),
    )
    .await
}

async fn patch(client: &Client, name: &str, patch: &Value) -> Result<String, PoolError> {
    let path = format!("{}?fieldManager={MANAGER}", path(name));
    client::warn(&client.merge_patch(&path, patch).await?.1);
    Ok(format!("ipaddresspool.guideway.dev/{name} configured\n"))
}

async fn delete(client: &Client, name: &str) -> Result<String, PoolError> {
    client::warn(&client.delete(&path(name)).await?.1);
    Ok(format!("ipaddresspool.guideway.dev/{name} deleted\n"))
}

pub(super) fn address_range(text: &str) -> Result<AddressRange, String> {
    AddressRange::try_from(text.to_owned()).map_err(|error| error.rule)
}

/// Fails if the pool exists, so that the defaults of the flags never change one.
async fn create(client: &Client, args: &CreateArgs) -> Result<String, PoolError> {
    let placement = (args.spread || !args.preferred_nodes.is_empty()).then(
        || json!({"spread": args.spread, "preferredNodes": args.preferred_nodes, "failbackAfter": args.failback_after}),
    );
    let spec = json!({
        "addresses": args.addresses, "announce": args.announce, "defaultForwardingMode": args.forwarding, "interface": args.interface,
        "hook": args.hook, "placement": placement, "apiAddress": args.api_address, "sharing": args.sharing,
    });
    let pool = manifest::object(
        "guideway.dev/v1alpha1",
        "IPAddressPool",
        &json!({"name": args.name}),
        &spec,
    );
    let path = format!("{GROUP}/ipaddresspools?fieldValidation=Strict&fieldManager={MANAGER}");
    client::warn(&client.post_warned(&path, &pool).await?.1);
    Ok(format!("ipaddresspool.guideway.dev/{} created\n", args.name))
}
