//! `guideway export`: the configuration as manifests, for version control.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use clap::Args;
use guideway_client::{self as client, Client, addresses};
use guideway_resources::Kind;
use guideway_resources::resource::{AddressUserKind, FloatingAddress};

use super::configuration::{self, Class, Entry, Scope};
use super::get::GetError;
use super::{expose, manifest, output};

#[derive(Debug, Args)]
pub(super) struct ExportArgs {
    /// Export only a team's objects: those in this namespace, without its quotas and ExposurePolicies. Default: the whole cluster
    #[arg(short, long, value_parser = expose::dns_label)]
    namespace: Option<String>,
    /// Also print Secrets, unencrypted, and the hashes and role bindings of API tokens
    #[arg(long)]
    secrets: bool,
    /// Accepted for scripts: services are always printed as ExposedServices
    #[arg(long)]
    services: bool,
}

pub(super) async fn execute(client: &Client, args: &ExportArgs) -> Result<String, GetError> {
    let scope = Scope {
        namespace: args.namespace.as_deref(),
        secrets: args.secrets,
    };
    let (mut entries, others): (Vec<Entry>, Vec<Entry>) =
        (configuration::read(client, scope).await?.into_iter()).partition(|entry| entry.class == Class::Configuration);
    let mut warnings = omissions(&others);
    let has_address = |entry: &Entry| matches!(entry.kind, Kind::Gateway | Kind::ExposedService);
    let mut groups = entries.chunk_by_mut(|one, other| has_address(one) == has_address(other));
    if let Some(gateways) = groups.find(|all| has_address(&all[0])) {
        warnings.extend(order_gateways(gateways, &addresses::visible(client).await?));
    }
    client::warn(&warnings);
    Ok(manifest::yaml(&Vec::from_iter(
        entries.iter().map(Entry::without_defaults),
    ))?)
}

fn omissions(entries: &[Entry]) -> Vec<String> {
    let kinds = |class: Class| {
        let names = entries.iter().filter(|entry| entry.class == class);
        Vec::from_iter(BTreeSet::from_iter(names.map(|entry| entry.kind.info().plural))).join(", ")
    };
    let notes = [
        (kinds(Class::Credential), "--secrets exports them"),
        (kinds(Class::Operation), "they are not configuration"),
        (
            kinds(Class::Tenancy),
            "the cluster's administrator sets them; an export without -n has them",
        ),
    ];
    (notes.into_iter().filter(|(kinds, _)| !kinds.is_empty()))
        .map(|(kinds, reason)| format!("left out {kinds}: {reason}"))
        .chain(configuration::unreadable_warning(entries))
        .collect()
}

/// Addresses are assigned in the order of the manifests. So the Gateways and services that name their own come first, and those that share an
/// automatically assigned one last. Returns a warning about the latter addresses.
fn order_gateways(gateways: &mut [Entry], addresses: &[FloatingAddress]) -> Option<String> {
    let named = |gateway: &Entry| -> Vec<IpAddr> {
        let listed = gateway.manifest["spec"]["addresses"].as_array().into_iter().flatten();
        let texts = listed.filter_map(|address| address.as_str().or(address["value"].as_str()));
        texts.filter_map(|text| text.parse().ok()).collect()
    };
    let by_name = BTreeMap::from_iter(gateways.iter().map(|gateway| (gateway.name(), gateway)));
    let mut automatic: BTreeMap<IpAddr, String> = BTreeMap::new();
    for (address, ip) in addresses
        .iter()
        .filter_map(|address| Some((address, address.metadata.name.parse().ok()?)))
    {
        for user in address
            .status
            .users
            .iter()
            .filter(|user| user.kind == AddressUserKind::Gateway)
        {
            let gateway = by_name.get(&[user.namespace.as_str(), user.name.as_str()]);
            if gateway.is_some_and(|gateway| !named(gateway).contains(&ip)) {
                automatic.insert(ip, format!("{}/{} ({ip})", user.namespace, user.name));
            }
        }
    }
    gateways.sort_by_cached_key(|gateway| {
        let named = named(gateway);
        (named.iter().any(|ip| automatic.contains_key(ip)), named.is_empty())
    });
    let names = output::first_names(&Vec::from_iter(automatic.into_values()));
    (!names.is_empty()).then(|| {
        format!("a rebuilt cluster may assign other addresses to {names}; name them in spec.addresses to keep them")
    })
}
