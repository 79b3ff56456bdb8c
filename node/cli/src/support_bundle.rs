//! `guideway support-bundle`: one archive with the cluster's objects and each node's diagnostics.
//!
//! It reads the local state of the node that it asks, so it needs no quorum. Whatever cannot be read is listed in the
//! archive and does not fail the command.

mod archive;
mod credentials;
mod redaction;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use futures_util::{StreamExt, stream};
use guideway_admin::node_info::VERSION;
use guideway_client::discovery::{self, Resource};
use guideway_client::{self as client, Access, Client, RequestError};
use guideway_resources::meta::Timestamp;
use guideway_system::clock;
use serde_json::Value;

use self::archive::Archive;
use super::exit::Failure;
use super::output::print;
use super::{ServerArgs, access, status};

/// API path of the nodes' diagnostics.
const DIAGNOSTICS: &str = "/support-bundle";

/// Longer than the API waits for a node.
const TIMEOUT: Duration = Duration::from_secs(120);

const CONCURRENT_LISTS: usize = 4;

/// Resources that grow with traffic, that are the same in every cluster, or that other files already cover.
const SKIPPED: [&str; 6] = [
    "exposedservices",
    "sessions",
    "sessiongroups",
    "pins",
    "customresourcedefinitions",
    "auditrecords",
];

/// Asks for metadata only, so that the data of Secrets does not leave the node.
const METADATA: &str = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";

#[derive(Debug, Args)]
pub(super) struct SupportBundleArgs {
    #[command(flatten)]
    server: ServerArgs,
    /// Output file, a .tar.gz created with mode 0600
    #[arg(long, value_name = "FILE")]
    to: PathBuf,
}

/// Why there is no support bundle.
#[derive(Debug, thiserror::Error)]
pub(super) enum SupportBundleError {
    #[error("{0}\nA support bundle needs the cluster-admin role and any running node; specify one with --server URL.")]
    Request(#[from] RequestError),
    #[error("cannot write {path:?}: {source}")]
    Write { path: PathBuf, source: io::Error },
}

/// The files of a bundle, and what is missing from it.
#[derive(Default)]
struct Bundle {
    archive: Archive,
    responded: Vec<String>,
    /// One sentence for each node without a response.
    silent: Vec<String>,
    /// One sentence for each file that is missing or incomplete.
    gaps: Vec<String>,
}

pub(super) async fn execute(args: SupportBundleArgs) -> Result<(), Failure> {
    let access = access(&args.server)?;
    let client = Client::new(access.clone(), TIMEOUT);
    let mut bundle = Bundle::default();
    // First, because it is the request that only administrators may make.
    bundle.add_nodes(&client).await.map_err(SupportBundleError::from)?;
    bundle.add_status(access).await;
    bundle.add_resources(&client).await;
    let now = Timestamp::from(clock::now());
    let summary = bundle.summary(client.server(), now);
    bundle.archive.add("summary.txt", &summary);
    let written = bundle.archive.write(&args.to, now);
    written.map_err(|source| SupportBundleError::Write {
        path: args.to.clone(),
        source,
    })?;
    client::warn(&bundle.silent);
    print(&format!(
        "Wrote {} with {} of {} nodes; its summary.txt lists what could not be collected.\n\
         It has no keys, tokens or Secrets, but it does name users, clients and endpoints.\n",
        args.to.display(),
        bundle.responded.len(),
        bundle.responded.len() + bundle.silent.len(),
    ))
}

/// One node's part of the response of [`DIAGNOSTICS`].
#[derive(serde::Deserialize)]
struct NodeDiagnostics {
    name: String,
    /// Contents by relative path.
    files: BTreeMap<String, String>,
    /// Why a file could not be collected, by relative path.
    missing: BTreeMap<String, String>,
    /// Why the node did not respond.
    error: Option<String>,
}

impl Bundle {
    async fn add_nodes(&mut self, client: &Client) -> Result<(), RequestError> {
        let body = client.download(DIAGNOSTICS).await?;
        let nodes: Vec<NodeDiagnostics> = serde_json::from_slice(&body).map_err(|_| RequestError::NotJson {
            url: format!("{}{DIAGNOSTICS}", client.server()),
        })?;
        for NodeDiagnostics {
            name,
            files,
            missing,
            error,
        } in nodes
        {
            for (file, text) in files {
                self.archive.add(&format!("nodes/{name}/{file}"), &text);
            }
            for (file, problem) in missing {
                self.gaps.push(format!("nodes/{name}/{file}: {problem}"));
            }
            match error {
                Some(error) => self.silent.push(format!("node {name} did not answer: {error}")),
                None => self.responded.push(name),
            }
        }
        Ok(())
    }

    async fn add_status(&mut self, access: Access) {
        match status::fetch(access).await {
            Ok(report) => self.archive.add("status.txt", &report.table()),
            Err(error) => self.gaps.push(format!("status.txt: {error}")),
        }
    }

    async fn add_resources(&mut self, client: &Client) {
        let resources = match discovery::resources(client).await {
            Ok(resources) => resources,
            Err(error) => return self.gaps.push(format!("resources: {error}")),
        };
        let is_wanted = |resource: &Resource| resource.supports("list") && !SKIPPED.contains(&resource.plural.as_str());
        let lists = stream::iter(resources.into_iter().filter(is_wanted)).map(|resource| list(client, resource));
        let mut lists = lists.buffered(CONCURRENT_LISTS);
        while let Some((resource, listed)) = lists.next().await {
            let name = format!("{}.{}", resource.plural, resource.group);
            let file = format!("resources/{}.json", name.trim_end_matches('.'));
            let (mut list, mut problems) = listed.unwrap_or_else(|error| (Value::Null, vec![error.to_string()]));
            if guideway_client::list::PageMetadata::token_of(&list).is_some() {
                problems.push("only the first page".to_owned());
            }
            if let Some(items) = list.get_mut("items").and_then(Value::as_array_mut) {
                for object in items.iter_mut() {
                    redaction::redact(&resource.kind, object);
                }
                self.archive
                    .add(&file, &format!("{:#}\n", Value::Array(std::mem::take(items))));
            }
            self.gaps
                .extend(problems.iter().map(|problem| format!("{file}: {problem}")));
        }
    }

    fn summary(&self, server: &str, now: Timestamp) -> String {
        let mut text = format!("Support bundle of {server}, taken at {now} by guideway {VERSION}.\n");
        for (title, lines) in [
            ("Nodes that answered", &self.responded),
            ("Nodes that did not answer", &self.silent),
            ("Missing or incomplete files", &self.gaps),
        ] {
            text += &format!("\n{title}: {}\n", lines.len());
            text.extend(lines.iter().map(|line| format!("  {}\n", line.replace('\n', " "))));
        }
        text
    }
}

/// A resource's objects in the node's local state, and the server's warnings.
async fn list(client: &Client, resource: Resource) -> (Resource, Result<(Value, Vec<String>), RequestError>) {
    let client = match resource.kind.as_str() {
        "Secret" => client.accepting(METADATA),
        _ => client.clone(),
    };
    let path = format!("{}?resourceVersion=0", resource.collection(None));
    (resource, client.get_warned(&path).await)
}
