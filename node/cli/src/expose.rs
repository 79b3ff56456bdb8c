//! `guideway expose`: a Backend, a Gateway and a route from flags, applied as one change.

mod acme;
mod check;
mod readiness;
mod stored;

use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, ValueEnum};
use guideway_client::change_set::ChangeSet;
use guideway_client::{self as client, Client, RequestError};
use guideway_model::resource::Listener;
use serde_json::{Value, json};

use self::check::Check;
use super::manifest::{self, Protocol, YamlError};
use super::rollout;
use super::wait::{self, WaitError};

/// The label of the objects that this command creates; its value is their name.
const LABEL: &str = "guideway.dev/expose";

/// Not the field manager of `guideway apply`, so that a second `expose` keeps the fields that were added since.
const MANAGER: &str = "guideway-expose";

#[derive(Clone, Debug, Args)]
pub(super) struct ExposeArgs {
    /// Name of the Gateway, the route and the Backend; use it again to update them
    #[arg(value_parser = dns_label)]
    name: String,
    /// Port to listen on
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    port: u16,
    /// Endpoint, by IP address or DNS name; repeatable
    #[arg(long = "to", value_name = "HOST:PORT", required = true, value_parser = endpoint)]
    endpoints: Vec<Value>,
    /// Standby endpoint, which takes traffic only while no endpoint of --to answers; repeatable
    #[arg(long = "standby", value_name = "HOST:PORT", value_parser = standby)]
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
    /// autoAssign, or else the nodes' own
    #[arg(long = "address", value_name = "ADDRESS", value_parser = NonEmptyStringValueParser::new())]
    addresses: Vec<String>,
    /// Health check: tcp, tls, http, http:PATH, https, https:PATH, grpc, grpc:SERVICE, dns, dns:ZONE, postgresql, mysql, galera, redis,
    /// mqtt, smtp, quic, passive or none.
    /// Default: tcp; with --udp passive, or none with DirectReturn
    #[arg(long, value_name = "TYPE", value_parser = check::parse)]
    check: Option<Check>,
    /// Forwarding mode. Default: that of the IPAddressPool, or else Proxy
    #[arg(long, value_name = "MODE", value_enum, ignore_case = true)]
    forwarding: Option<Forwarding>,
    /// Let the endpoints see the clients' addresses; they need the rule of `guideway endpoint-config`. The mode defaults to Auto
    #[arg(long)]
    preserve_client_address: bool,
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
    /// Whether `--reset acme` has found an ACMECertificate to delete.
    #[arg(skip)]
    drops_certificate: bool,
}

/// A flag whose value is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Setting {
    Standby,
    Address,
    Check,
    Forwarding,
    PreserveClientAddress,
    Quic,
    Acme,
    SingleWriter,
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
    Ok(manifest::yaml(&args.objects())?)
}

/// Applies the objects and waits until they serve. Returns the addresses, one a line.
pub(super) async fn execute(client: &Client, args: &ExposeArgs) -> Result<String, ExposeError> {
    let args = &stored::fill_omitted(client, args.clone()).await?;
    let objects = args.objects();
    check_names(client, args, &objects).await?;
    let change = ChangeSet {
        namespace: &args.namespace,
        objects: &objects,
        manager: MANAGER,
        force: args.force_conflicts,
    };
    // The API stores a Gateway whose port is taken, and that would take a working service down.
    let tried = change.dry_run(client).await.map_err(refusal)?;
    if let Some(problem) = tried
        .objects
        .iter()
        .find_map(|(_, object)| readiness::rejection(object, args.acme))
    {
        return Err(ExposeError::Rejected { problem });
    }
    let certificate = manifest::reference("guideway.dev/v1alpha1", "ACMECertificate", &args.metadata());
    let deletion = args.drops_certificate.then_some(certificate);
    let applied = change
        .apply_and_delete(client, deletion.as_slice())
        .await
        .map_err(refusal)?;
    client::warn(&applied.warnings);
    for (result, object) in &applied.objects {
        wait::report(&format!("{} {result}", readiness::reference(object)));
    }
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
    let route = client.get(&manifest::path(&args.route(args.protocol()))).await?;
    wait::report(&format!(
        "survives the loss of a node: {}",
        super::survival::answer(&route)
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

impl ExposeArgs {
    fn protocol(&self) -> Protocol {
        if self.udp {
            Protocol::Udp
        } else if self.sni.is_empty() {
            Protocol::Tcp
        } else {
            Protocol::Tls
        }
    }

    fn objects(&self) -> Vec<Value> {
        let mut objects = vec![self.backend(), self.gateway(), self.route(self.protocol())];
        objects.extend(
            (self.forwarding.is_some() || self.preserve_client_address || self.reset.contains(&Setting::Forwarding))
                .then(|| self.policy()),
        );
        objects.extend(self.acme.then(|| self.certificate()));
        objects
    }

    fn metadata(&self) -> Value {
        json!({ "name": self.name, "namespace": self.namespace, "labels": { LABEL: self.name } })
    }

    fn hostnames(&self) -> Vec<String> {
        self.sni.iter().map(|name| name.to_ascii_lowercase()).collect()
    }

    /// UDP has no probe that every server answers.
    fn default_check(&self, forwarding: Option<Forwarding>) -> Check {
        match forwarding {
            // The node sees neither replies nor ICMP errors.
            Some(Forwarding::DirectReturn) if self.udp => Check::Off,
            _ if self.udp => Check::Passive,
            _ => Check::Plain("TCP"),
        }
    }

    fn backend(&self) -> Value {
        let check = self
            .check
            .clone()
            .unwrap_or_else(|| self.default_check(self.forwarding));
        let endpoints = [self.endpoints.as_slice(), &self.standbys].concat();
        let mut backend = manifest::backend(&self.metadata(), &endpoints, check.manifest(&self.hostnames()));
        if self.single_writer {
            backend["spec"]["singleWriter"] = json!({});
        }
        backend
    }

    /// A listener without a hostname would take the whole port, so each server name gets its own.
    fn gateway(&self) -> Value {
        let protocol = self.protocol();
        let name = protocol.name().to_lowercase();
        let mut listeners = Vec::new();
        for (index, hostname) in self.hostnames().into_iter().enumerate() {
            let mut listener = manifest::listener(&format!("{name}-{}", index + 1), protocol, self.port);
            listener["hostname"] = Value::from(hostname);
            let quic = self.quic.then(|| {
                let mut quic = listener.clone();
                quic["name"] = Value::from(format!("quic-{}", index + 1));
                quic["protocol"] = Value::from(Listener::QUIC);
                quic
            });
            if self.acme {
                listener["tls"] = self.termination();
            }
            listeners.push(listener);
            listeners.extend(quic);
        }
        if listeners.is_empty() {
            listeners.push(manifest::listener(&name, protocol, self.port));
        }
        let addresses: Vec<Value> = self.addresses.iter().map(|text| manifest::address(text)).collect();
        let mut gateway = manifest::gateway(&self.metadata(), &addresses, &listeners);
        // An omitted list would stay if another field manager owns it too.
        if self.reset.contains(&Setting::Address) {
            gateway["spec"]["addresses"] = addresses.into();
        }
        gateway
    }

    fn route(&self, protocol: Protocol) -> Value {
        manifest::route(&self.metadata(), protocol, &self.name, &self.hostnames(), &self.name)
    }

    fn policy(&self) -> Value {
        let mut policy = manifest::backend_traffic_policy(&self.metadata(), self.protocol(), &self.name);
        // `forwarding` without a mode would mean Proxy.
        if let Some(mode) = self
            .forwarding
            .or(self.preserve_client_address.then_some(Forwarding::Auto))
        {
            policy["spec"]["forwarding"] = json!({ "mode": mode });
        }
        if self.preserve_client_address {
            policy["spec"]["forwarding"]["preserveClientAddress"] = json!(true);
        }
        policy
    }

    /// Whether a stored object was created by this command.
    fn owns(&self, object: Option<&Value>) -> bool {
        object.is_some_and(|object| object["metadata"]["labels"][LABEL] == self.name.as_str())
    }

    fn delete_command(&self) -> String {
        format!("guideway delete all -n {} -l {LABEL}={}", self.namespace, self.name)
    }
}

fn endpoint(text: &str) -> Result<Value, String> {
    let rule = "must be HOST:PORT, such as 10.0.0.1:5432, [2001:db8::1]:5432 or db.example.com:5432";
    manifest::endpoint(text).ok_or_else(|| rule.to_owned())
}

fn standby(text: &str) -> Result<Value, String> {
    let mut endpoint = endpoint(text)?;
    endpoint["backup"] = Value::Bool(true);
    Ok(endpoint)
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
