//! `guideway tenant create`: a namespace, a role binding, a quota and an ExposurePolicy with safe values, as one change.

mod objects;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand, ValueEnum};
use guideway_client::addresses::GROUP;
use guideway_client::change_set::ChangeSet;
use guideway_client::list::read_all;
use guideway_client::{self as client, Client, RequestError};
use guideway_resources::meta::ObjectMeta;
use guideway_resources::resource::{AddressRange, AddressSharing, IpAddressPool};
use guideway_wire::object_head::ObjectHead;
use serde_json::json;

use super::expose::{Forwarding, dns_label};
use super::manifest::{self, YamlError};

/// The name of the role binding, the quota and the policy.
pub(super) const NAME: &str = "tenant";

/// The label of the objects that this command creates; its value is the tenant's name.
const LABEL: &str = "guideway.dev/tenant";

/// Not the field manager of `guideway apply`, so that a second run keeps the fields that were added since.
const MANAGER: &str = "guideway-tenant";

/// `--endpoints any`: unicast addresses, without loopback and link-local ones. The policy itself excludes the addresses of nodes and pools.
const ANY_ENDPOINT: [&str; 5] = [
    "1.0.0.0-126.255.255.255",
    "128.0.0.0-169.253.255.255",
    "169.255.0.0-223.255.255.255",
    "2000::/3",
    "fc00::/7",
];

/// Subcommands of `guideway tenant`.
#[derive(Debug, Subcommand)]
pub(super) enum Task {
    /// Create a namespace with a role binding, a quota and an ExposurePolicy that keep its users away from the nodes and from
    /// other tenants
    Create(CreateArgs),
}

/// The users and limits of a tenant.
#[derive(Debug, Args)]
pub(super) struct CreateArgs {
    /// Name of the namespace; use it again to change the tenant's settings
    #[arg(value_parser = dns_label)]
    name: String,
    /// User who gets the role, beside the group tenant:NAME; repeatable
    #[arg(long = "user", value_name = "USER", value_parser = NonEmptyStringValueParser::new())]
    users: Vec<String>,
    /// Further group that gets the role; repeatable
    #[arg(long = "group", value_name = "GROUP", value_parser = NonEmptyStringValueParser::new())]
    groups: Vec<String>,
    /// Role in the namespace. Default: edit
    #[arg(long, value_name = "ROLE", value_parser = ["edit", "admin"])]
    role: Option<String>,
    /// IPAddressPool whose addresses the tenant may listen on; repeatable. Default: every address pool with sharing: SameNamespace
    #[arg(long = "pool", value_name = "POOL", value_parser = NonEmptyStringValueParser::new())]
    pools: Vec<String>,
    /// Address, range or CIDR of the tenant's servers, or any for all but loopback addresses; repeatable, and required for a new
    /// tenant. Those of nodes and address pools are never allowed
    #[arg(long, value_name = "CIDR", value_parser = endpoint_ranges)]
    endpoints: Vec<Ranges>,
    /// Forwarding mode to allow beside Proxy; repeatable
    #[arg(long, value_name = "MODE", value_enum, ignore_case = true)]
    forwarding: Vec<Forwarding>,
    /// Maximum floating addresses. Default: 2
    #[arg(long, value_name = "COUNT")]
    max_addresses: Option<u16>,
    /// Maximum concurrent connections and UDP flows on each node. Default: 4096
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    max_flows: Option<u32>,
    /// Flags to return to their defaults, separated by commas; other omitted flags keep their stored values
    #[arg(long, value_name = "FLAGS", value_enum, value_delimiter = ',')]
    reset: Vec<Setting>,
    /// Print the manifests as YAML, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Overwrite fields that were changed by other means since the last `tenant create`
    #[arg(long)]
    force_conflicts: bool,
}

/// The ranges that one `--endpoints` stands for.
type Ranges = Box<[AddressRange]>;

fn endpoint_ranges(text: &str) -> Result<Ranges, String> {
    let texts = if text == "any" { &ANY_ENDPOINT[..] } else { &[text] };
    texts.iter().map(|text| super::pool::address_range(text)).collect()
}

/// A flag whose value is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Setting {
    User,
    Group,
    Role,
    Pool,
    Endpoints,
    Forwarding,
    MaxAddresses,
    MaxFlows,
}

/// Why a tenant was not created.
#[derive(Debug, thiserror::Error)]
pub(super) enum TenantError {
    #[error("{}", .0.message())]
    Request(#[from] RequestError),
    #[error(transparent)]
    Yaml(#[from] YamlError),
    #[error("--pool: there is no IPAddressPool {0:?}; `guideway get ipaddresspools` lists them. Nothing was changed")]
    NoPool(String),
    #[error(
        "--pool: IPAddressPool {0:?} lets a tenant listen on the addresses of the API and of other namespaces; set its \
         spec.sharing to SameNamespace. Nothing was changed"
    )]
    SharedPool(String),
    #[error(
        "--endpoints is required, or the tenant could publish the servers of other teams; name its network, as in --endpoints \
         10.20.0.0/16, or use --endpoints any. Nothing was changed"
    )]
    NoEndpoints,
    #[error("{message}\nNothing was changed. Use --force-conflicts to overwrite these fields.")]
    Conflict { message: String },
}

/// Runs the subcommand, and returns its output.
pub(super) async fn execute(client: &Client, task: &Task) -> Result<String, TenantError> {
    let Task::Create(args) = task;
    let pools = read_all(client, &format!("{GROUP}/ipaddresspools"), None).await?;
    let addresses = args.listener_addresses(pools)?;
    let policy = objects::policy(client, args, addresses).await?;
    if policy.spec.endpoint_addresses == Some(Vec::new()) && args.endpoints.is_empty() {
        return Err(TenantError::NoEndpoints);
    }
    if policy.spec.addresses == Some(Vec::new()) {
        client::warn(&[
            "the tenant has no address to listen on; use `guideway pool create --sharing SameNamespace`, and run this \
             command again with --pool"
                .to_owned(),
        ]);
    }
    let quota = objects::quota(client, args).await?;
    let (binding, has_other_role) = objects::binding(client, args).await?;
    let binding = manifest::of(binding);
    let replaced = has_other_role.then(|| binding.clone());
    let metadata = json!({ "name": args.name, "labels": { LABEL: args.name } });
    let namespace = json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": metadata });
    let objects = [namespace, manifest::of(policy), manifest::of(quota), binding];
    if args.dry_run {
        return Ok(manifest::yaml(&objects)?);
    }
    let change = ChangeSet {
        namespace: "default",
        objects: &objects,
        manager: MANAGER,
        force: args.force_conflicts,
    };
    let applied = change.apply_and_delete(client, replaced.as_slice()).await;
    let applied = applied.map_err(|error| match error.is_conflict() {
        true => TenantError::Conflict {
            message: error.message(),
        },
        false => TenantError::Request(error),
    })?;
    client::warn(&applied.warnings);
    let mut text = String::new();
    for (result, object) in applied.objects() {
        text += &format!("{} {result}\n", ObjectHead::of(object).short_reference());
    }
    let group = args.own_group();
    Ok(format!(
        "{text}Give a user access with: guideway token create USER --group {group}\n"
    ))
}

impl CreateArgs {
    /// The ranges of the selected pools. Only a pool that forbids sharing keeps a tenant off the addresses of others.
    fn listener_addresses(&self, mut pools: Vec<IpAddressPool>) -> Result<Vec<AddressRange>, TenantError> {
        let is_exclusive = |pool: &IpAddressPool| pool.spec.sharing == AddressSharing::SameNamespace;
        for name in &self.pools {
            match pools.iter().find(|pool| pool.metadata.name == *name) {
                None => return Err(TenantError::NoPool(name.clone())),
                Some(pool) if !is_exclusive(pool) => return Err(TenantError::SharedPool(name.clone())),
                Some(_) => {}
            }
        }
        pools.retain(|pool| is_exclusive(pool) && (self.pools.is_empty() || self.pools.contains(&pool.metadata.name)));
        Ok(pools.into_iter().flat_map(|pool| pool.spec.addresses).collect())
    }

    fn own_group(&self) -> String {
        format!("{}{}", guideway_oidc::TENANT_GROUP_PREFIX, self.name)
    }

    fn metadata(&self) -> ObjectMeta {
        ObjectMeta {
            name: NAME.to_owned(),
            namespace: self.name.clone(),
            labels: [(LABEL.to_owned(), self.name.clone())].into(),
            ..ObjectMeta::default()
        }
    }
}
