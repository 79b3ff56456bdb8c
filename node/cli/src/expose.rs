//! `guideway expose`: sends its flags to the API as an ExposedService, and waits until that serves.

mod acme;
mod readiness;
mod request;

use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, ValueEnum};
use guideway_client::{self as client, Client, RequestError};
pub(super) use guideway_expose::dns_label;
use guideway_resources::Kind;
use guideway_wire::object_head::ObjectHead;
use hyper::StatusCode;
use serde_json::{Map, Value};

use self::request::Written;
use super::configuration::defaults;
use super::manifest::{self, YamlError};
use super::rollout;
use super::wait::{self, WaitError};

/// How long a dry run waits to learn whether the service exists.
pub(super) const PREVIEW_TIMEOUT: Duration = Duration::from_secs(5);

// The groups of flags in the help. The usual flags come first, and are in none.
const SERVERS: &str = "Servers";
const SITES: &str = "Sites and TLS";
const HEALTH: &str = "Health checks";
const CONNECTIONS: &str = "Connections";
const CHANGING: &str = "Changing and waiting";

#[derive(Clone, Debug, Args)]
pub(super) struct ExposeArgs {
    /// Name of the service; use it again to update the service
    #[arg(value_parser = dns_label)]
    name: String,
    /// Port to listen on, or several separated by commas; required for a new service
    #[arg(long = "port", value_name = "PORT", value_delimiter = ',', value_parser = clap::value_parser!(u16).range(1..))]
    ports: Vec<u16>,
    /// Endpoint, by IP address or DNS name; repeatable, and required for a new service. Without a port, it has those of --port.
    /// NAME names its server, for `drain` and in statistics
    #[arg(long = "to", value_name = "[NAME=]HOST[:PORT]", value_parser = endpoint)]
    endpoints: Vec<String>,
    /// Balance UDP instead of TCP
    #[arg(long)]
    udp: bool,
    /// IP address to listen on, or the name of an IPAddressPool; repeatable. Default: for a site or a redirect, that of the
    /// other sites. Otherwise one from an address pool with autoAssign, which is shared with other services if none is free; or else the nodes' own
    #[arg(long = "address", value_name = "ADDRESS", value_parser = NonEmptyStringValueParser::new())]
    addresses: Vec<String>,
    /// Address or CIDR of the clients to admit, or any; repeatable. It is an ACL, which applies beside the nodes' firewalls.
    /// Default: the clients that those admit
    #[arg(long, value_name = "CIDR", value_delimiter = ',', value_parser = NonEmptyStringValueParser::new())]
    allow: Vec<String>,
    /// Health check: tcp, tls, http, http:PATH, https, https:PATH, grpc, grpc:SERVICE, dns, dns:ZONE, ntp, postgresql, mysql, galera,
    /// redis, mqtt, smtp, quic, passive or none.
    /// Default: tcp; with --udp passive, or none with DirectReturn
    #[arg(long, value_name = "TYPE", value_parser = check)]
    check: Option<String>,
    /// Namespace of the objects
    #[arg(short, long, default_value = "default", value_parser = dns_label)]
    namespace: String,
    /// Print the manifests of its parts as YAML, and change nothing. For an existing service they include its stored settings; a new one needs no cluster
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Add an endpoint to the service, and keep the others; repeatable
    #[arg(long = "add", value_name = "[NAME=]HOST[:PORT]", value_parser = endpoint, conflicts_with = "endpoints", help_heading = SERVERS)]
    added: Vec<String>,
    /// Remove an endpoint, or every endpoint of a server, and keep the others; repeatable. Its TCP connections stay open
    #[arg(long = "remove", value_name = "HOST[:PORT]", value_parser = endpoint, conflicts_with = "endpoints", help_heading = SERVERS)]
    removed: Vec<String>,
    /// Share of an endpoint, or of every endpoint of a server, relative to the others; repeatable. Default: 1. With 0 it gets no new
    /// sessions
    #[arg(long = "weight", value_name = "HOST[:PORT]=N", value_parser = weight, help_heading = SERVERS)]
    weights: Vec<(String, u32)>,
    /// Standby endpoint, which takes traffic only while no endpoint of --to answers; repeatable
    #[arg(long = "standby", value_name = "[NAME=]HOST[:PORT]", value_parser = endpoint, help_heading = SERVERS)]
    standbys: Vec<String>,
    /// Send all connections to one healthy endpoint, in the order given, and never to two at once; needs a quorum of nodes. The checks
    /// postgresql, mysql and redis then pass only on a server that takes writes
    #[arg(long, conflicts_with_all = ["udp", "quic"], help_heading = SERVERS)]
    single_writer: bool,
    /// Keep each client address on one server, across all of the service's ports
    #[arg(long, help_heading = SERVERS)]
    affinity: bool,
    /// Like --affinity, and across every service of the namespace that names this group
    #[arg(long, value_name = "NAME", value_parser = dns_label, help_heading = SERVERS)]
    affinity_group: Option<String>,
    /// Name of a site, which lets services share a port; repeatable. TLS passes through, and port 80 is plain HTTP. '*' takes the names
    /// that no other service has, and the clients without one
    #[arg(long, value_name = "HOSTNAME", conflicts_with = "udp", value_parser = NonEmptyStringValueParser::new(), help_heading = SITES)]
    sni: Vec<String>,
    /// Terminate TLS for the names of --sni with a certificate that is ordered by ACME and renews itself; the endpoints get plaintext
    #[arg(long, help_heading = SITES)]
    acme: bool,
    /// Terminate TLS for the names of --sni with the certificate in this Secret; the endpoints get plaintext
    #[arg(long, value_name = "SECRET", conflicts_with = "acme", value_parser = NonEmptyStringValueParser::new(), help_heading = SITES)]
    certificate: Option<String>,
    /// The ACMEIssuer for --acme. Default: the one named default
    #[arg(long, value_name = "NAME", value_parser = dns_label, help_heading = SITES)]
    issuer: Option<String>,
    /// Also route QUIC (HTTP/3) with the names of --sni, from the same UDP port to the same endpoints
    #[arg(long, help_heading = SITES)]
    quic: bool,
    /// Answer each HTTP request with a redirect to HTTPS; such a service has no endpoints
    #[arg(long, conflicts_with_all = ["endpoints", "added", "standbys", "udp", "sni"], help_heading = SITES)]
    redirect_to_https: bool,
    /// Time between probes. Default: 2s, or 500ms for the check tcp
    #[arg(long, value_name = "DURATION", value_parser = wait::duration_text, help_heading = HEALTH)]
    check_interval: Option<String>,
    /// Secret of type guideway.dev/health-check that the check postgresql, mysql, galera or redis logs in with. Its keys are username,
    /// password and optionally database
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new(), help_heading = HEALTH)]
    check_secret: Option<String>,
    /// Close the TCP connections of an endpoint when it fails its health check, so that their clients reconnect to another
    #[arg(long, conflicts_with = "udp", help_heading = HEALTH)]
    close_on_down: bool,
    /// Send each server the client's address in a PROXY protocol header
    #[arg(long, value_name = "VERSION", value_parser = ["V1", "V2"], ignore_case = true, help_heading = CONNECTIONS)]
    proxy_protocol: Option<String>,
    /// Let the endpoints see the clients' addresses; they need the rule of `guideway endpoint-config`. The mode defaults to Auto
    #[arg(long, help_heading = CONNECTIONS)]
    preserve_client_address: bool,
    /// Forwarding mode. Default: that of the IPAddressPool, or else Proxy
    #[arg(long, value_name = "MODE", value_enum, ignore_case = true, help_heading = CONNECTIONS)]
    forwarding: Option<Forwarding>,
    /// Close sessions that have had no data for this long. Default: 1h, or 60s with --udp
    #[arg(long, value_name = "DURATION", value_parser = wait::duration_text, help_heading = CONNECTIONS)]
    idle_timeout: Option<String>,
    /// Other settings of a ClientTrafficPolicy as YAML, such as '{connection: {connectionLimit: {value: 100}}}'
    #[arg(long, value_name = "YAML", value_parser = settings, help_heading = CONNECTIONS)]
    client_policy: Option<Map<String, Value>>,
    /// Other settings of a BackendTrafficPolicy as YAML, such as '{loadBalancer: {type: LeastConnections}}'
    #[arg(long, value_name = "YAML", value_parser = settings, help_heading = CONNECTIONS)]
    backend_policy: Option<Map<String, Value>>,
    /// Flags to return to their defaults, separated by commas; other omitted flags keep their stored values. To go from --certificate to
    /// --acme or back, reset the earlier one
    #[arg(long, value_name = "FLAGS", value_enum, value_delimiter = ',', help_heading = CHANGING)]
    reset: Vec<Setting>,
    /// Apply the change even if it is known to break a service, or the service awaits confirmation
    #[arg(long, help_heading = CHANGING)]
    force: bool,
    /// Return once the objects are written, and print no address
    #[arg(long, help_heading = CHANGING)]
    no_wait: bool,
    /// How long to wait for the nodes to apply the change, and then for a healthy endpoint
    #[arg(long, value_name = "DURATION", default_value = "30s", conflicts_with = "no_wait")]
    #[arg(value_parser = wait::positive_duration, help_heading = CHANGING)]
    timeout: Duration,
    /// How long to wait for the certificate of --acme
    #[arg(long, value_name = "DURATION", default_value = "5m", conflicts_with = "no_wait")]
    #[arg(value_parser = wait::positive_duration, help_heading = CHANGING)]
    acme_timeout: Duration,
}

/// A flag whose value is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, serde::Serialize)]
#[serde(rename_all = "camelCase")]
enum Setting {
    Standby,
    #[serde(rename = "addresses")]
    Address,
    Allow,
    Check,
    CheckInterval,
    CheckSecret,
    CloseOnDown,
    Forwarding,
    PreserveClientAddress,
    Quic,
    Acme,
    SingleWriter,
    #[serde(rename = "weights")]
    Weight,
    Affinity,
    AffinityGroup,
    IdleTimeout,
    ProxyProtocol,
    Certificate,
    ClientPolicy,
    BackendPolicy,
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

impl From<Forwarding> for guideway_expose::Forwarding {
    fn from(mode: Forwarding) -> Self {
        match mode {
            Forwarding::Proxy => Self::Proxy,
            Forwarding::Nat => Self::Nat,
            Forwarding::DirectReturn => Self::DirectReturn,
            Forwarding::Auto => Self::Auto,
        }
    }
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
    #[error("{problem}\nNothing was changed.")]
    Rejected { problem: String },
    #[error("{cause}\nThe service stays, and serves once this is resolved. To remove it, run `{delete}`.")]
    NotServing { cause: WaitError, delete: String },
    #[error("{problem}\nThe service stays, and the cluster keeps trying. To remove it, run `{delete}`.")]
    NoCertificate { problem: String, delete: String },
}

fn endpoint(text: &str) -> Result<String, String> {
    guideway_expose::check_endpoint(text).map(|()| text.to_owned())
}

fn check(text: &str) -> Result<String, String> {
    guideway_expose::check_health_check(text).map(|()| text.to_owned())
}

fn settings(text: &str) -> Result<Map<String, Value>, String> {
    serde_saphyr::from_str(text).map_err(|error| format!("must be a YAML object with settings of the policy: {error}"))
}

fn weight(text: &str) -> Result<(String, u32), String> {
    let rule = "must be HOST=N or HOST:PORT=N with a whole number, such as 10.0.0.1:5432=9";
    let (host, weight) = text.rsplit_once('=').ok_or(rule)?;
    Ok((endpoint(host)?, weight.parse().map_err(|_| rule)?))
}

impl ExposeArgs {
    fn delete_command(&self) -> String {
        format!("guideway delete exposedservice {} -n {}", self.name, self.namespace)
    }
}

/// The manifests as YAML: those of an update if the cluster has the service, and otherwise those of the flags alone. A cluster that
/// answers refuses what it would refuse to write.
pub(super) async fn dry_run(client: Option<&Client>, args: &ExposeArgs) -> Result<String, ExposeError> {
    let alone = request::manifests(args);
    let Some(client) = client else {
        return Ok(yaml(&alone?)?);
    };
    let (exists, preview) = tokio::join!(request::exists(client, args), request::send(client, args, true));
    let manifests = match (preview, alone) {
        (Err(error @ ExposeError::Rejected { .. }), _) => return Err(error),
        (_, alone) if !exists => alone?,
        (Ok(written), _) => {
            report(args, &written, " (dry run)");
            written.manifests
        }
        (Err(error), Ok(manifests)) => {
            client::warn(&[format!(
                "these manifests ignore the stored service, whose update would fail: {error}"
            )]);
            manifests
        }
        (Err(error), Err(_)) => return Err(error),
    };
    Ok(yaml(&manifests)?)
}

/// The manifests of parts as a user would write them, without defaults.
fn yaml(manifests: &[Value]) -> Result<String, YamlError> {
    let without_defaults = |manifest: &Value| {
        let head = ObjectHead::of(manifest);
        match Kind::by_name(head.group(), &head.kind) {
            Some(kind) => defaults::remove(kind, manifest),
            None => manifest.clone(),
        }
    };
    manifest::yaml(&Vec::from_iter(manifests.iter().map(without_defaults)))
}

fn report(args: &ExposeArgs, written: &Written, suffix: &str) {
    client::warn(&written.applied.warnings);
    wait::report(&format!("exposedservice/{} {}{suffix}", args.name, written.result()));
    if !written.removed_endpoints.is_empty() {
        let hint = match args.removed.is_empty() {
            true => "; --to replaces the list, and --add extends it",
            false => "",
        };
        wait::report(&format!(
            "removed from the service: {}{hint}",
            written.removed_endpoints.join(", ")
        ));
    }
    written.advice.iter().for_each(|line| wait::report(line));
}

/// Applies the objects and waits until they serve. Returns the addresses, one a line.
pub(super) async fn execute(client: &Client, args: &ExposeArgs) -> Result<String, ExposeError> {
    let written = request::send(client, args, false).await?;
    report(args, &written, "");
    if args.no_wait {
        return Ok(String::new());
    }
    // A role that grants only the service shows neither its parts nor its servers.
    let gateway = written.object("Gateway").map(manifest::path).unwrap_or_default();
    if client
        .get(&gateway)
        .await
        .is_err_and(|error| error.has_status(StatusCode::FORBIDDEN))
    {
        wait::report("not waiting until it serves, which needs the role view");
        return Ok(lines(&written.addresses));
    }
    if let Some(certificate) = written.object("ACMECertificate") {
        acme::issued(client, args, certificate).await?;
    }
    let serving = async {
        // Until then, the status may describe the previous configuration.
        rollout::until_served(client, written.applied.status.rollout.as_ref(), args.timeout).await?;
        readiness::serving(client, args, &written).await
    };
    let serving = serving.await.map_err(|cause| ExposeError::NotServing {
        cause,
        delete: args.delete_command(),
    })?;
    client::warn(&serving.warnings);
    if let Some(route) = &serving.route {
        let answer = super::survival::answer(client, route).await;
        wait::report(&format!("survives the loss of a node: {answer}"));
        // A role without statistics leaves the notice out.
        let unfiltered = super::firewall::unfiltered_routes(client, Some((&args.namespace, &args.name))).await;
        (super::firewall::notice(&unfiltered.unwrap_or_default()).lines()).for_each(wait::report);
    }
    Ok(lines(&serving.addresses))
}

fn lines(addresses: &[String]) -> String {
    addresses.iter().flat_map(|address| [address.as_str(), "\n"]).collect()
}
