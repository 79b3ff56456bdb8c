//! `guideway egress-policy`: firewall rules that allow traffic from the nodes to the endpoints.

mod network_policy;
mod nftables;
mod port;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use clap::{Args, ValueEnum};
use guideway_client::list;
use guideway_client::nodes::NODES;
use guideway_client::{self as client, Access, Client, RequestError};
use guideway_resources::resource::FloatingAddress;
use guideway_wire::{Computed, node::NodeBody, pool::PoolBody};
use hyper::StatusCode;

pub(crate) use self::nftables::Chain;
pub(crate) use self::port::Port;

/// Longer than the API waits for the stats of a node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Arguments of `guideway egress-policy`.
#[derive(Debug, Args)]
pub(crate) struct PolicyArgs {
    /// Output format
    #[arg(long, value_enum)]
    format: Format,
    /// Endpoint port to allow, such as 5432 or 53/udp; repeatable. Default: all ports
    #[arg(long = "port", value_name = "PORT[/tcp|/udp]", value_parser = port::parse)]
    ports: Vec<Port>,
    /// Print rules for the known addresses even if a member does not respond
    #[arg(long)]
    partial: bool,
    /// networkpolicy: namespace of the pods
    #[arg(long, value_name = "NAMESPACE", default_value = "default", value_parser = network_policy::label)]
    namespace: String,
    /// networkpolicy: pod label to select; repeatable. Default: all pods in the namespace
    #[arg(long = "selector", value_name = "KEY=VALUE", value_parser = network_policy::selector)]
    selectors: Vec<(String, String)>,
    /// nftables: chain to insert the rules into
    #[arg(long, value_name = "FAMILY/TABLE/CHAIN", default_value = "inet/filter/input", value_parser = nftables::chain)]
    chain: Chain,
}

/// The target firewall.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    /// Kubernetes NetworkPolicy, for kubectl apply
    Networkpolicy,
    /// nftables rules for an endpoint's host, for nft --file
    Nftables,
}

/// Why the rules could not be generated.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PolicyError {
    /// The API request failed.
    #[error("{0}")]
    Request(#[from] RequestError),
    /// Some members did not report their source addresses.
    #[error(
        "no response from {}: a rule without their addresses would block them; start these nodes, remove them from \
         the cluster if they are permanently lost, or use --partial to omit them", names.join(", ")
    )]
    Unknown { names: Vec<String> },
    /// No member has a source address.
    #[error(
        "no node has a source address yet: create a Gateway with a route that has endpoints, or set \
         data.source_addresses"
    )]
    Empty,
}

/// The addresses that members connect from.
#[derive(Debug, Default, PartialEq, Eq)]
struct Sources {
    v4: Vec<IpAddr>,
    v6: Vec<IpAddr>,
    /// Members whose addresses are missing.
    unknown: Vec<String>,
}

/// Renders the rules.
pub(crate) async fn print(access: Access, arguments: &PolicyArgs) -> Result<String, PolicyError> {
    let client = Client::new(access, REQUEST_TIMEOUT);
    let mut sources = Sources::default();
    for node in list::local::<Computed<NodeBody>>(&client, NODES).await? {
        match node.body.status.source_addresses {
            _ if node.body.status.witness => {}
            Some(addresses) => sources.add(addresses),
            None => sources.unknown.push(node.metadata.name),
        }
    }
    sources.add(nat_sources(&client).await?);
    if !sources.unknown.is_empty() && !arguments.partial {
        return Err(PolicyError::Unknown { names: sources.unknown });
    }
    if sources.v4.is_empty() && sources.v6.is_empty() {
        return Err(PolicyError::Empty);
    }
    Ok(match arguments.format {
        Format::Networkpolicy => network_policy::text(&sources, arguments),
        Format::Nftables => nftables::text(&sources, arguments),
    })
}

/// The source addresses of NAT, including those that no route uses yet. Empty if the user's role may not list them.
async fn nat_sources(api: &Client) -> Result<Vec<IpAddr>, RequestError> {
    let floating = match client::addresses::list(api).await {
        Err(error) if error.has_status(StatusCode::FORBIDDEN) => {
            client::warn(&["NAT source addresses, if any, are omitted: you may not list floatingaddresses".to_owned()]);
            return Ok(Vec::new());
        }
        listed => listed?,
    };
    let allocated = floating.iter().filter(|address| address.status.home.is_some());
    let pools: Vec<PoolBody> = list::read_all(api, &format!("{}/pools", client::addresses::GROUP), None).await?;
    let used = pools
        .into_iter()
        .filter_map(|pool| pool.spec.forwarding)
        .flat_map(|forwarding| forwarding.source_addresses);
    Ok(allocated.filter_map(FloatingAddress::address).chain(used).collect())
}

impl Sources {
    fn add(&mut self, addresses: Vec<IpAddr>) {
        let all = BTreeSet::from_iter(self.v4.drain(..).chain(self.v6.drain(..)).chain(addresses));
        (self.v4, self.v6) = all.into_iter().partition(IpAddr::is_ipv4);
    }

    /// A comment that lists the unresponsive members.
    fn remark(&self) -> String {
        match self.unknown.as_slice() {
            [] => String::new(),
            names => format!(
                "# Incomplete: no response from {}.\n",
                guideway_system::text::terminal::field(&names.join(", "))
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        arguments: PolicyArgs,
    }

    pub(super) fn arguments(words: &[&str]) -> PolicyArgs {
        let all = ["x"].iter().chain(words).copied();
        Line::try_parse_from(all).expect("a command line").arguments
    }

    pub(super) fn nodes() -> Sources {
        let mut sources = Sources {
            unknown: vec!["c".to_owned()],
            ..Sources::default()
        };
        for node in [["10.0.0.2", "2001:db8::1"], ["10.0.0.1", "10.0.0.2"]] {
            sources.add(node.map(|text| text.parse().expect("an address")).into());
        }
        sources
    }

    #[test]
    fn sources_are_deduplicated_and_missing_nodes_listed() {
        let sources = nodes();
        let text = |all: &[IpAddr]| all.iter().map(IpAddr::to_string).collect::<Vec<_>>();
        assert_eq!(text(&sources.v4), ["10.0.0.1", "10.0.0.2"]);
        assert_eq!(text(&sources.v6), ["2001:db8::1"]);
        assert_eq!(sources.unknown, ["c"]);
        assert_eq!(sources.remark(), "# Incomplete: no response from c.\n");
    }

    #[test]
    fn invalid_or_injected_arguments_are_rejected() {
        for words in [
            ["--port", "0"],
            ["--port", "53/sctp"],
            ["--chain", "inet/filter"],
            ["--chain", "inet/filter/input accept"],
            ["--chain", "bridge/filter/input"],
            ["--namespace", "a b"],
            ["--selector", "app"],
            ["--selector", "app=a\nb"],
        ] {
            let all = ["x", "--format", "nftables"].iter().chain(&words).copied();
            assert!(Line::try_parse_from(all).is_err(), "{words:?}");
        }
    }
}
