//! `guideway delete`: deletes objects by name, selector or manifest. The stored ones are deleted as one revision.

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use guideway_client::change_set::delete_all;
use guideway_client::discovery::{self, Resource};
use guideway_client::list::DEFAULT_LIMIT;
use guideway_client::{self as client, Client, RequestError};
use guideway_resources::Kind;
use hyper::StatusCode;
use serde_json::{Value, json};

use super::apply::{self, ApplyError};
use super::exit::Failure;
use super::output::print;
use super::selection::{SelectionArgs, SelectionError, require};
use super::wait::report;

/// The most deletions that a ChangeSet takes; more become several revisions.
const MAX_TOGETHER: usize = 5000;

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
    /// With orphan, the parts of an ExposedService stay and keep serving, as plain objects
    #[arg(long, value_name = "POLICY", value_enum, default_value_t = Cascade::Background)]
    cascade: Cascade,
    /// Show what would be deleted and the effect on traffic, without deleting it
    #[arg(long)]
    dry_run: bool,
    /// Delete even if that is known to break an ExposedService, one of them awaits confirmation, or it cannot be rolled back
    #[arg(long)]
    force: bool,
}

impl DeleteArgs {
    /// The parameters for `--dry-run` and `--force`, each after an ampersand.
    fn query(&self) -> String {
        let parameters = [(self.dry_run, "&dryRun=All"), (self.force, "&ignoreProblems=true")];
        String::from_iter(
            parameters
                .into_iter()
                .filter_map(|(is_set, text)| is_set.then_some(text)),
        )
    }
}

/// What becomes of the parts of a deleted service. The values are kubectl's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Cascade {
    #[value(alias = "foreground")]
    Background,
    Orphan,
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
    let mut targets = if args.filenames.is_empty() {
        of_arguments(client, args, &resources).await?
    } else {
        of_files(args, &resources)?
    };
    if targets.is_empty() {
        report("No objects found.");
    }
    let suffix = if args.dry_run { " (server dry run)" } else { "" };
    let mut seen = BTreeSet::new();
    targets.retain(|target| seen.insert(target.resource.object(&target.namespace, &target.name)));
    let orphans = |target: &Target<'_>| args.cascade == Cascade::Orphan && target.resource.kind == "ExposedService";
    let mut stored: Vec<Target<'_>> = targets
        .extract_if(.., |target| target.is_stored() && !orphans(target))
        .collect();
    let mut refusals = Vec::new();
    while !stored.is_empty() {
        let mut batch: Vec<Target<'_>> = stored.drain(..stored.len().min(MAX_TOGETHER)).collect();
        delete_together(client, args, &mut batch, &mut refusals).await?;
        for target in batch {
            print(&format!(
                "{} deleted{suffix}\n",
                target.resource.reference(&target.name)
            ))?;
        }
    }
    for target in targets {
        let path = target.resource.object(&target.namespace, &target.name);
        let parameters = [
            (args.dry_run, "dryRun=All"),
            (orphans(&target), "propagationPolicy=Orphan"),
            (orphans(&target) && args.force, "ignoreProblems=true"),
        ];
        let query = Vec::from_iter(
            parameters
                .into_iter()
                .filter(|(is_set, _)| *is_set)
                .map(|(_, text)| text),
        );
        match client.delete(&format!("{path}?{}", query.join("&"))).await {
            Ok((_, warnings)) => {
                client::warn(&warnings);
                print(&format!(
                    "{} deleted{suffix}\n",
                    target.resource.reference(&target.name)
                ))?;
            }
            Err(error) if target.is_gone(&error, args) => {}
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

/// Deletes the targets in one change. As with kubectl, one that is refused does not keep the others: it moves to `refusals`.
async fn delete_together(
    client: &Client,
    args: &DeleteArgs,
    targets: &mut Vec<Target<'_>>,
    refusals: &mut Vec<String>,
) -> Result<(), DeleteError> {
    loop {
        let references: Vec<Value> = targets.iter().map(Target::reference).collect();
        let error = match delete_all(client, &references, &args.query()).await {
            Ok(warnings) => {
                client::warn(&warnings);
                return Ok(());
            }
            Err(error) => error,
        };
        let located = error.causes().first().and_then(|cause| {
            let (index, _) = cause.field.strip_prefix("spec.deletions[")?.split_once(']')?;
            Some((index.parse::<usize>().ok()?, cause.message.clone()))
        });
        match located {
            Some((index, reason)) if index < targets.len() => {
                refusals.extend((!targets.remove(index).is_gone(&error, args)).then_some(reason));
            }
            _ => return Err(error.into()),
        }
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
    /// Whether a ChangeSet can delete it, unlike a session.
    fn is_stored(&self) -> bool {
        Kind::by_name(&self.resource.group, &self.resource.kind).is_some()
    }

    fn reference(&self) -> Value {
        let Resource { group, version, .. } = self.resource;
        json!({
            "apiVersion": if group.is_empty() { version.clone() } else { format!("{group}/{version}") },
            "kind": self.resource.kind,
            "metadata": {"namespace": self.namespace, "name": self.name},
        })
    }

    fn is_gone(&self, error: &RequestError, args: &DeleteArgs) -> bool {
        error.has_status(StatusCode::NOT_FOUND) && (args.ignore_not_found || self.was_listed)
    }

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
