//! `guideway delete`: deletes objects by name, selector or manifest. All are resolved before the first is deleted.

use std::path::PathBuf;

use clap::Args;
use hyper::StatusCode;
use serde_json::Value;

use super::apply::{self, ApplyError};
use super::exit::Failure;
use super::output::print;
use super::selection::{SelectionArgs, SelectionError, require};
use super::wait::report;
use crate::client::discovery::{self, Resource};
use crate::client::list::DEFAULT_LIMIT;
use crate::client::{self, Client, RequestError};

#[derive(Debug, Args)]
pub(super) struct DeleteArgs {
    #[command(flatten)]
    selection: SelectionArgs,
    /// Delete the objects of a manifest, a directory of manifests, or - for standard input; repeatable
    #[arg(short, long = "filename", value_name = "FILE")]
    #[arg(conflicts_with_all = ["words", "all", "all_namespaces", "selector", "field_selector"])]
    filenames: Vec<PathBuf>,
    /// Delete every object of the given types
    #[arg(long, conflicts_with_all = ["selector", "field_selector"])]
    all: bool,
    /// Succeed if an object does not exist
    #[arg(long)]
    ignore_not_found: bool,
    /// Show what would be deleted and the effect on traffic, without deleting it
    #[arg(long)]
    dry_run: bool,
}

/// Why objects were not deleted.
#[derive(Debug, thiserror::Error)]
pub(super) enum DeleteError {
    #[error("{}", .0.message())]
    Request(#[from] RequestError),
    #[error("specify what to delete: a type with names, a selector or --all; or a manifest with -f")]
    NothingSelected,
    #[error("{problem}; nothing was deleted")]
    File { problem: String },
    #[error("{}", .0.join("\n"))]
    Refused(Vec<String>),
}

/// An object to delete.
struct Target<'a> {
    resource: &'a Resource,
    namespace: String,
    /// Never empty.
    name: String,
    /// Whether a listing found it. It may be gone since, such as the Gateway of a deleted Service.
    was_listed: bool,
}

pub(super) async fn execute(client: &Client, args: &DeleteArgs) -> Result<(), Failure> {
    let resources = discovery::resources(client).await.map_err(DeleteError::from)?;
    let targets = if args.filenames.is_empty() {
        of_arguments(client, args, &resources).await?
    } else {
        of_files(args, &resources)?
    };
    if targets.is_empty() {
        report("No objects found.");
    }
    let (query, suffix) = if args.dry_run {
        ("?dryRun=All", " (server dry run)")
    } else {
        ("", "")
    };
    let mut refusals = Vec::new();
    for target in targets {
        let path = target.resource.object(&target.namespace, &target.name);
        match client.delete(&format!("{path}{query}")).await {
            Ok((_, warnings)) => {
                client::warn(&warnings);
                print(&format!(
                    "{} deleted{suffix}\n",
                    target.resource.reference(&target.name)
                ))?;
            }
            Err(error) if error.has_status(StatusCode::NOT_FOUND) && (args.ignore_not_found || target.was_listed) => {}
            Err(error) => {
                refusals.push(error.message());
                // The remaining requests would fail too, each after its own timeout.
                if error.is_transient() {
                    break;
                }
            }
        }
    }
    if refusals.is_empty() {
        Ok(())
    } else {
        Err(DeleteError::Refused(refusals).into())
    }
}

async fn of_arguments<'a>(
    client: &Client,
    args: &'a DeleteArgs,
    resources: &'a [Resource],
) -> Result<Vec<Target<'a>>, Failure> {
    let selected = args.selection.select(resources)?;
    if selected.is_empty() {
        return Err(DeleteError::NothingSelected.into());
    }
    let mut targets = Vec::new();
    for one in selected {
        require(one.resource, "delete")?;
        match one.name {
            Some(_) if args.all => return Err(SelectionError::NamesAndSelector.into()),
            Some(name) => targets.push(Target {
                resource: one.resource,
                namespace: args.selection.namespace.clone(),
                name: name.to_owned(),
                was_listed: false,
            }),
            None if args.all || args.selection.has_selector() => {
                let listing = args
                    .selection
                    .list(client, &one, DEFAULT_LIMIT)
                    .await
                    .map_err(DeleteError::from)?;
                client::warn(&listing.warnings);
                let listed = listing
                    .items
                    .iter()
                    .filter_map(|object| Target::of(one.resource, object, args));
                targets.extend(listed);
            }
            None => return Err(DeleteError::NothingSelected.into()),
        }
    }
    Ok(targets)
}

/// In reverse order, because a manifest lists a Namespace or an IPAddressPool before the objects that use it.
fn of_files<'a>(args: &DeleteArgs, resources: &'a [Resource]) -> Result<Vec<Target<'a>>, Failure> {
    let invalid = |problem: String| DeleteError::File { problem };
    let objects = apply::objects_of(&args.filenames).map_err(|error| {
        invalid(match error {
            ApplyError::Read { path, source } => format!("cannot read {}: {source}", path.display()),
            ApplyError::Content { path, problem } => format!("{}: {problem}", path.display()),
            other => other.to_string(),
        })
    })?;
    let mut targets = Vec::new();
    for (location, object) in objects.iter().rev() {
        let version = object["apiVersion"].as_str().unwrap_or_default();
        let group = version.split_once('/').map_or("", |(group, _)| group);
        let resource = resources
            .iter()
            .find(|resource| resource.group == group && object["kind"] == resource.kind.as_str());
        let resource =
            resource.ok_or_else(|| invalid(format!("{location}: the server has no such kind in {version:?}")))?;
        require(resource, "delete")?;
        let target = Target::of(resource, object, args);
        targets.push(target.ok_or_else(|| invalid(format!("{location}: metadata.name is missing")))?);
    }
    Ok(targets)
}

impl<'a> Target<'a> {
    /// `None` if the object has no name.
    fn of(resource: &'a Resource, object: &Value, args: &DeleteArgs) -> Option<Target<'a>> {
        let field = |name: &str| {
            object["metadata"][name]
                .as_str()
                .filter(|text| !text.is_empty())
                .map(str::to_owned)
        };
        Some(Target {
            resource,
            namespace: field("namespace").unwrap_or_else(|| args.selection.namespace.clone()),
            name: field("name")?,
            was_listed: args.filenames.is_empty(),
        })
    }
}
