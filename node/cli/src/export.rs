//! `guideway export`: the configuration as manifests, for version control.

mod services;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use clap::Args;
use guideway_client::{self as client, Client, addresses};
use guideway_resources::resource::{AddressUserKind, FloatingAddress};
use guideway_resources::{Kind, Object};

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
    /// Print an ExposedService in place of the objects that it describes exactly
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
    if let Some(gateways) =
        (entries.chunk_by_mut(|one, other| one.kind == other.kind)).find(|all| all[0].kind == Kind::Gateway)
    {
        warnings.extend(order_gateways(gateways, &addresses::visible(client).await?));
    }
    client::warn(&warnings);
    let manifests = match args.services {
        true => services::manifests(&entries),
        false => entries.iter().map(Entry::without_defaults).collect(),
    };
    Ok(manifest::yaml(&manifests)?)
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

/// Addresses are assigned in the order of the manifests. So the Gateways that name their own come first, and those that share an
/// automatically assigned one last. Returns a warning about the latter addresses.
fn order_gateways(gateways: &mut [Entry], addresses: &[FloatingAddress]) -> Option<String> {
    let named = |gateway: &Entry| -> Vec<IpAddr> {
        let Some(Object::Gateway(gateway)) = configuration::decode(Kind::Gateway, &gateway.manifest) else {
            return Vec::new();
        };
        let listed = gateway.spec.addresses.iter();
        listed
            .filter_map(|address| address.value.as_ref()?.parse().ok())
            .collect()
    };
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
            let gateway = gateways
                .iter()
                .find(|gateway| gateway.name() == [&user.namespace, &user.name]);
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
        format!("a rebuilt cluster may assign other addresses to the Gateways {names}; name them in spec.addresses to keep them")
    })
}
