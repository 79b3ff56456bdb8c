//! `guideway kubernetes`: prints what a Kubernetes cluster needs, makes the cluster a source, and disconnects it.

mod disconnect;

use std::path::PathBuf;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::{Args, Subcommand, ValueEnum};
use guideway_kubernetes::kubeconfig::{self, KubeconfigError};
use guideway_resources::resource::{KubeconfigSecretRef, KubernetesEndpoints, KubernetesSource};
use serde_json::json;

use self::disconnect::DisconnectArgs;
pub(super) use self::disconnect::DisconnectError;
use super::address::REQUEST_TIMEOUT;
use super::exit::Failure;
use super::output::print;
use super::{ServerArgs, access};
use guideway_client::addresses::GROUP;
use guideway_client::{self as client, Client, RequestError};
use guideway_system::text::percent::encoded;

/// Holds the kubeconfigs, out of tenants' reach.
const NAMESPACE: &str = "guideway-system";

#[derive(Debug, Subcommand)]
pub(super) enum Task {
    /// Print the ServiceAccount, RBAC rules, CRDs and GatewayClass to apply in Kubernetes
    Manifest {
        /// Where connections go; node-port and direct-return also need permission to read Nodes
        #[arg(long, value_enum, default_value_t = Endpoints::Pod)]
        endpoints: Endpoints,
        /// Leave out the GatewayClass, for a cluster without the Gateway API's CRDs
        #[arg(long)]
        no_gateway_api: bool,
    },
    /// Create or update a KubernetesSource and the Secret with its kubeconfig
    Connect(Box<ConnectArgs>),
    /// Stop serving a cluster, clear the addresses and conditions there, and delete the KubernetesSource
    Disconnect(Box<DisconnectArgs>),
}

#[derive(Debug, Args)]
pub(super) struct ConnectArgs {
    /// Kubeconfig of the Kubernetes cluster, with embedded credentials; only its current context is stored
    #[arg(long, value_name = "FILE")]
    kubeconfig: PathBuf,
    /// Name of the KubernetesSource
    #[arg(long, value_name = "NAME", default_value = "kubernetes")]
    name: String,
    /// Where connections go. Default: pod
    #[arg(long, value_enum)]
    endpoints: Option<Endpoints>,
    /// Kubernetes namespaces to mirror, separated by commas. Default: all
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    namespaces: Vec<String>,
    /// Also serve Services of type LoadBalancer without a loadBalancerClass, at the addresses that they have
    #[arg(long)]
    services_without_class: bool,
    /// Flags to return to their defaults, separated by commas; other omitted flags keep their stored values
    #[arg(long, value_name = "FLAGS", value_enum, value_delimiter = ',')]
    reset: Vec<Setting>,
    /// API URL of any Guideway node. Default: GUIDEWAY_SERVER, then the server in Guideway's kubeconfig
    #[arg(long, value_name = "URL", conflicts_with = "config")]
    server: Option<String>,
    /// Configuration file of a local node; connects to that node's API
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Kubeconfig with the credentials for Guideway. Default: KUBECONFIG (ignored with --config), then admin.kubeconfig
    /// in the data directory
    #[arg(long, value_name = "FILE")]
    guideway_kubeconfig: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Endpoints {
    /// To pod addresses, which must be routable from Guideway's nodes
    Pod,
    /// To the node ports of the Kubernetes nodes
    NodePort,
    /// Unchanged to the Kubernetes nodes, so that pods can see their clients; they must share a segment with Guideway's
    DirectReturn,
}

/// A flag whose value is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Setting {
    Endpoints,
    Namespaces,
    ServicesWithoutClass,
}

/// Why `connect` failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConnectError {
    #[error("cannot read {}: {source}", path.display())]
    Read { path: PathBuf, source: std::io::Error },
    #[error("{}: {source}", path.display())]
    Kubeconfig { path: PathBuf, source: KubeconfigError },
    #[error(transparent)]
    Request(#[from] RequestError),
}

pub(super) async fn execute(task: Task) -> Result<(), Failure> {
    match task {
        Task::Manifest {
            endpoints,
            no_gateway_api,
        } => {
            let manifest = if no_gateway_api {
                guideway_kubernetes::manifest_without_gateway_api
            } else {
                guideway_kubernetes::manifest
            };
            print(&manifest(endpoints != Endpoints::Pod))
        }
        Task::Disconnect(args) => {
            let client = Client::new(access(&args.server)?, REQUEST_TIMEOUT);
            print(&disconnect::execute(&client, &args).await?)
        }
        Task::Connect(args) => {
            let kubeconfig = read(&args)?;
            let server = ServerArgs {
                server: args.server.clone(),
                config: args.config.clone(),
                kubeconfig: args.guideway_kubeconfig.clone(),
            };
            let client = Client::new(access(&server)?, REQUEST_TIMEOUT);
            print(&connect(&client, &args, &kubeconfig).await?)
        }
    }
}

fn read(args: &ConnectArgs) -> Result<String, ConnectError> {
    let path = args.kubeconfig.clone();
    match std::fs::read_to_string(&path) {
        Ok(text) => kubeconfig::minify(&text).map_err(|source| ConnectError::Kubeconfig { path, source }),
        Err(source) => Err(ConnectError::Read { path, source }),
    }
}

async fn connect(client: &Client, args: &ConnectArgs, kubeconfig: &str) -> Result<String, ConnectError> {
    let name = &args.name;
    let path = format!("{GROUP}/kubernetessources/{}", encoded(name));
    let stored: KubernetesSource = client.find(&path).await?.unwrap_or_default();
    let keeps = |setting| !args.reset.contains(&setting);
    let secret = KubeconfigSecretRef {
        namespace: NAMESPACE.to_owned(),
        name: format!("{name}-kubeconfig"),
    };
    let endpoints = match args.endpoints {
        None if keeps(Setting::Endpoints) => stored.spec.endpoints,
        None | Some(Endpoints::Pod) => KubernetesEndpoints::Pod,
        Some(Endpoints::NodePort) => KubernetesEndpoints::NodePort,
        Some(Endpoints::DirectReturn) => KubernetesEndpoints::DirectReturn,
    };
    let namespaces = match args.namespaces.as_slice() {
        [] if keeps(Setting::Namespaces) => &stored.spec.namespaces,
        namespaces => namespaces,
    };
    let adopts =
        args.services_without_class || (stored.spec.services_without_class && keeps(Setting::ServicesWithoutClass));
    // An omitted default would not replace the value of another field manager.
    let spec = json!({
        "kubeconfigSecretRef": secret, "endpoints": endpoints, "namespaces": namespaces,
        "servicesWithoutClass": adopts, "disconnect": false,
    });
    let objects = json!([
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}},
        {
            "apiVersion": "v1", "kind": "Secret", "metadata": secret,
            "data": {(KubernetesSource::KUBECONFIG_KEY): STANDARD.encode(kubeconfig)},
        },
        {
            "apiVersion": "guideway.dev/v1alpha1", "kind": "KubernetesSource", "metadata": {"name": name},
            "spec": spec,
        },
    ]);
    let set = json!({
        "apiVersion": "guideway.dev/v1alpha1", "kind": "ChangeSet", "metadata": {"name": "connect"},
        "spec": {"objects": objects},
    });
    let path = format!("{GROUP}/namespaces/default/changesets?fieldValidation=Strict&fieldManager=guideway&force=true");
    let (_, warnings) = client.post_warned(&path, &set).await?;
    client::warn(&warnings);
    Ok(format!(
        "KubernetesSource {name} configured; `kubectl describe kubernetessource {name}` against Guideway shows its conditions\n"
    ))
}
