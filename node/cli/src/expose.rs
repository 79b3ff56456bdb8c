//! `guideway expose`: a Backend, a Gateway and a route from flags, applied as one change.

mod acme;
mod check;
mod endpoints;
mod objects;
mod readiness;
mod sharing;
mod stored;

use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, ValueEnum};
use guideway_client::change_set::{Applied, ChangeSet};
use guideway_client::{self as client, Client, RequestError};
use serde_json::Value;

use self::check::Check;
use self::endpoints::{Weight, endpoint, standby, weight};
use super::manifest::{self, Protocol, YamlError};
use super::wait::{self, WaitError};
use super::{apply, rollout};

/// The label of the objects that this command creates; its value is their name.
const LABEL: &str = "guideway.dev/expose";

/// Not the field manager of `guideway apply`, so that a second `expose` keeps the fields that were added since.
pub(super) const MANAGER: &str = "guideway-expose";

#[derive(Clone, Debug, Args)]
pub(super) struct ExposeArgs {
    /// Name of the Gateway, the route and the Backend; use it again to update them
    #[arg(value_parser = dns_label)]
    name: String,
    /// Port to listen on, or several separated by commas; required for a new service
    #[arg(long = "port", value_name = "PORT", value_delimiter = ',', value_parser = clap::value_parser!(u16).range(1..))]
    ports: Vec<u16>,
    /// Endpoint, by IP address or DNS name; repeatable, and required for a new service. Without a port, it has those of --port
    #[arg(long = "to", value_name = "HOST[:PORT]", value_parser = endpoint)]
    endpoints: Vec<Value>,
    /// Add an endpoint to the service, and keep the others; repeatable
    #[arg(long = "add", value_name = "HOST[:PORT]", value_parser = endpoint, conflicts_with_all = ["endpoints", "dry_run"])]
    added: Vec<Value>,
    /// Remove an endpoint, or every endpoint of a server, and keep the others; repeatable. Its TCP connections stay open
    #[arg(long = "remove", value_name = "HOST[:PORT]", value_parser = endpoint, conflicts_with_all = ["endpoints", "dry_run"])]
    removed: Vec<Value>,
    /// Share of an endpoint, or of every endpoint of a server, relative to the others; repeatable. Default: 1. With 0 it gets no new
    /// sessions
    #[arg(long = "weight", value_name = "HOST[:PORT]=N", value_parser = weight)]
    weights: Vec<Weight>,
    /// Standby endpoint, which takes traffic only while no endpoint of --to answers; repeatable
    #[arg(long = "standby", value_name = "HOST[:PORT]", value_parser = standby)]
    standbys: Vec<Value>,
    /// Send all connections to one healthy endpoint, in the order given, and never to two at once; needs a quorum of nodes
    #[arg(long, conflicts_with_all = ["udp", "quic"])]
    single_writer: bool,
    /// Balance UDP instead of TCP
    #[arg(long)]
    udp: bool,
    /// Pass through TLS connections with this server name, which lets services share a port; repeatable
    #[arg(long, value_name = "HOSTNAME", conflicts_with = "udp", value_parser = NonEmptyStringValueParser::new())]
    sni: Vec<String>,
    /// Terminate TLS for the names of --sni with a certificate that is ordered by ACME and renews itself; the endpoints get plaintext
    #[arg(long, requires = "sni")]
    acme: bool,
    /// The ACMEIssuer for --acme. Default: the one named default
    #[arg(long, value_name = "NAME", requires = "acme", value_parser = dns_label)]
    issuer: Option<String>,
    /// Also route QUIC (HTTP/3) with the names of --sni, from the same UDP port to the same endpoints
    #[arg(long, requires = "sni")]
    quic: bool,
    /// IP address to listen on, or the name of an IPAddressPool; repeatable. Default: an address from a pool with
    /// autoAssign, which is shared with other services if none is free; or else the nodes' own
    #[arg(long = "address", value_name = "ADDRESS", value_parser = NonEmptyStringValueParser::new())]
    addresses: Vec<String>,
    /// Health check: tcp, tls, http, http:PATH, https, https:PATH, grpc, grpc:SERVICE, dns, dns:ZONE, ntp, postgresql, mysql, galera,
    /// redis, mqtt, smtp, quic, passive or none.
    /// Default: tcp; with --udp passive, or none with DirectReturn
    #[arg(long, value_name = "TYPE", value_parser = check::parse)]
    check: Option<Check>,
    /// Close the TCP connections of an endpoint when it fails its health check, so that their clients reconnect to another
    #[arg(long, conflicts_with = "udp")]
    close_on_down: bool,
    /// Forwarding mode. Default: that of the IPAddressPool, or else Proxy
    #[arg(long, value_name = "MODE", value_enum, ignore_case = true)]
    forwarding: Option<Forwarding>,
    /// Let the endpoints see the clients' addresses; they need the rule of `guideway endpoint-config`. The mode defaults to Auto
    #[arg(long)]
    preserve_client_address: bool,
    /// Keep each client address on one server, across all of the service's ports
    #[arg(long)]
    affinity: bool,
    /// Like --affinity, and across every service of the namespace that names this group
    #[arg(long, value_name = "NAME", value_parser = dns_label)]
    affinity_group: Option<String>,
    /// Close sessions that have had no data for this long. Default: 1h, or 60s with --udp
    #[arg(long, value_name = "DURATION", value_parser = wait::duration_text)]
    idle_timeout: Option<String>,
    /// Flags to return to their defaults, separated by commas; other omitted flags keep their stored values
    #[arg(long, value_name = "FLAGS", value_enum, value_delimiter = ',')]
    reset: Vec<Setting>,
    /// Namespace of the objects
    #[arg(short, long, default_value = "default", value_parser = dns_label)]
    namespace: String,
    /// Print the manifests as YAML, without contacting the cluster
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Overwrite fields that were changed by other means since the last `expose`
    #[arg(long)]
    force_conflicts: bool,
    /// Return once the objects are written, and print no address
    #[arg(long)]
    no_wait: bool,
    /// How long to wait for the nodes to apply the change, and then for a healthy endpoint
    #[arg(long, value_name = "DURATION", default_value = "30s", conflicts_with = "no_wait")]
    #[arg(value_parser = wait::positive_duration)]
    timeout: Duration,
    /// How long to wait for the certificate of --acme
    #[arg(long, value_name = "DURATION", default_value = "5m", conflicts_with = "no_wait")]
    #[arg(value_parser = wait::positive_duration)]
    acme_timeout: Duration,
    /// The stored objects that the service no longer has: an ACMECertificate, or the routes of other ports.
    #[arg(skip)]
    obsolete: Vec<Value>,
    /// The stored endpoints that the service no longer has.
    #[arg(skip)]
    dropped: Vec<String>,
    /// Whether `guideway apply` has written the objects from an export, so that its fields count as this command's.
    #[arg(skip)]
    is_exported: bool,
}

/// A flag whose value is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Setting {
    Standby,
    Address,
    Check,
    CloseOnDown,
    Forwarding,
    PreserveClientAddress,
    Quic,
    Acme,
    SingleWriter,
    Weight,
    Affinity,
    AffinityGroup,
    IdleTimeout,
}

/// `spec.forwarding.mode` of a BackendTrafficPolicy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, serde::Serialize, serde::Deserialize)]
pub(super) enum Forwarding {
    #[value(name = "Proxy")]
    Proxy,
    #[value(name = "NAT")]
    #[serde(rename = "NAT")]
    Nat,
    #[value(name = "DirectReturn")]
    DirectReturn,
    #[value(name = "Auto")]
    Auto,
}

/// Why a service is not exposed.
#[derive(Debug, thiserror::Error)]
pub(super) enum ExposeError {
    #[error("{}", .0.message())]
    Request(#[from] RequestError),
    #[error(transparent)]
    Yaml(#[from] YamlError),
    #[error("{0}")]
    Usage(String),
    #[error("{object} exists and was not created by `guideway expose`; choose another name. Nothing was changed")]
    NameTaken { object: String },
    #[error("{name} is already exposed over {protocol}; choose another name, or first run `{delete}`")]
    OtherProtocol {
        name: String,
        protocol: &'static str,
        delete: String,
    },
    #[error("{message}\nNothing was changed. Use --force-conflicts to overwrite these fields.")]
    Conflict { message: String },
    #[error("{problem}\nNothing was changed.")]
    Rejected { problem: String },
    #[error("{cause}\nThe objects stay, and serve once this is resolved. To remove them, run `{delete}`.")]
    NotServing { cause: WaitError, delete: String },
    #[error("{problem}\nThe objects stay, and the cluster keeps trying. To remove them, run `{delete}`.")]
    NoCertificate { problem: String, delete: String },
}

/// The manifests as YAML.
pub(super) fn dry_run(args: &ExposeArgs) -> Result<String, ExposeError> {
    let mut args = args.clone();
    args.complete()?;
    Ok(manifest::yaml(&args.objects())?)
}

/// Sends the objects as a ChangeSet.
async fn send(client: &Client, args: &ExposeArgs, dry_run: bool) -> Result<Applied, ExposeError> {
    let change = ChangeSet {
        namespace: &args.namespace,
        objects: &args.objects(),
        manager: MANAGER,
        force: args.force_conflicts,
    };
    let exporter = args.is_exported.then_some(apply::MANAGER);
    (change
        .take_over(client, &args.obsolete, exporter.as_slice(), dry_run)
        .await)
        .map_err(refusal)
}

/// Applies the objects and waits until they serve. Returns the addresses, one a line.
pub(super) async fn execute(client: &Client, args: &ExposeArgs) -> Result<String, ExposeError> {
    let mut args = stored::fill_omitted(client, args.clone()).await?;
    check_names(client, &args, &args.objects()).await?;
    // The API stores a Gateway whose port is taken, and that would take a working service down.
    sharing::check_or_share(client, &mut args).await?;
    let args = &args;
    let applied = send(client, args, false).await?;
    client::warn(&applied.warnings);
    for (result, object) in &applied.objects {
        wait::report(&format!("{} {result}", readiness::reference(object)));
    }
    if !args.dropped.is_empty() {
        let hint = if args.removed.is_empty() {
            "; --to replaces the list, and --add extends it"
        } else {
            ""
        };
        wait::report(&format!("removed from the service: {}{hint}", args.dropped.join(", ")));
    }
    let is_new = applied.objects.first().is_some_and(|(result, _)| result == "created");
    (args.check.iter().filter(|_| is_new).flat_map(Check::log_advice)).for_each(|line| wait::report(line));
    if args.no_wait {
        return Ok(String::new());
    }
    if args.acme {
        acme::issued(client, args).await?;
    }
    let serving = async {
        // Until then, the status may describe the previous configuration.
        rollout::until_served(client, &applied.rollout, args.timeout).await?;
        readiness::serving(client, args).await
    };
    let serving = serving.await.map_err(|cause| ExposeError::NotServing {
        cause,
        delete: args.delete_command(),
    })?;
    client::warn(&serving.warnings);
    let route = &serving.route;
    wait::report(&format!(
        "survives the loss of a node: {}",
        super::survival::answer(route)
    ));
    let name = ["namespace", "name"].map(|field| route["metadata"][field].as_str().unwrap_or_default());
    // An older node, or a role without statistics, leaves the notice out.
    let unfiltered = super::firewall::unfiltered_routes(client, Some(name.into())).await;
    super::firewall::notice(&unfiltered.unwrap_or_default())
        .lines()
        .for_each(wait::report);
    Ok(serving
        .addresses
        .iter()
        .flat_map(|address| [address.as_str(), "\n"])
        .collect())
}

fn refusal(error: RequestError) -> ExposeError {
    if error.is_conflict() {
        ExposeError::Conflict {
            message: error.message(),
        }
    } else {
        ExposeError::Request(error)
    }
}

/// Refuses to overwrite objects of the same name, or a service of another protocol.
async fn check_names(client: &Client, args: &ExposeArgs, objects: &[Value]) -> Result<(), ExposeError> {
    for object in objects {
        let found = client.find(&manifest::path(object)).await?;
        if found.is_some() && !args.owns(found.as_ref()) {
            let object = readiness::reference(object);
            return Err(ExposeError::NameTaken { object });
        }
    }
    for protocol in [Protocol::Tcp, Protocol::Udp, Protocol::Tls] {
        let path = manifest::path(&args.route(protocol));
        if protocol != args.protocol() && args.owns(client.find(&path).await?.as_ref()) {
            return Err(ExposeError::OtherProtocol {
                name: args.name.clone(),
                protocol: protocol.name(),
                delete: args.delete_command(),
            });
        }
    }
    Ok(())
}

/// An RFC 1123 label, which is valid as a name, a label value and a path segment.
pub(super) fn dns_label(text: &str) -> Result<String, String> {
    let is_valid = (1..=63).contains(&text.len())
        && text
            .chars()
            .all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-')
        && !text.starts_with('-')
        && !text.ends_with('-');
    let rule = "must be 1 to 63 lower-case letters, digits and '-', with a letter or digit at both ends";
    is_valid.then(|| text.to_owned()).ok_or_else(|| rule.to_owned())
}
