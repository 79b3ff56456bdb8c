//! `guideway diff`: unified diffs of manifests.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Args;
use guideway_client::list::Page;
use guideway_client::{self as client, Client, RequestError};
use guideway_resources::Kind;
use guideway_state::history::comparable_manifests;
use guideway_system::text::percent;
use guideway_wire::change_set::{AppliedObject, ApplyResult};
use guideway_wire::object_head::ObjectHead;
use guideway_wire::revision::{ChangedObject, RevisionBody};
use hyper::StatusCode;
use serde_json::Value;
use similar::TextDiff;

use super::{HistoryError, REQUEST_TIMEOUT, REVISIONS, name_of_change, object_name};
use crate::exit::Failure;
use crate::output::print;
use crate::{ServerArgs, access, apply};

#[derive(Debug, Args)]
#[command(mut_arg("revision", |revision| revision.conflicts_with_all(["namespace", "prune"])))]
pub(crate) struct DiffArgs {
    #[command(flatten)]
    server: ServerArgs,
    /// Revision whose change to show. Default: the latest
    #[arg(index = 1, value_name = "REVISION")]
    revision: Option<u64>,
    /// A later revision: show all changes between the two
    #[arg(index = 2, value_name = "LATER")]
    later: Option<u64>,
    /// Compare the cluster with a manifest, a directory of manifests, or - for standard input; repeatable
    #[arg(short, long = "filename", value_name = "FILE", conflicts_with = "revision")]
    filenames: Vec<PathBuf>,
    #[command(flatten)]
    scope: apply::ScopeArgs,
    /// Exit with 8 if there is a difference
    #[arg(long)]
    exit_code: bool,
}

pub(super) async fn execute(args: &DiffArgs) -> Result<(), Failure> {
    let client = Client::new(access(&args.server)?, REQUEST_TIMEOUT);
    let (diff, warnings) = match args.filenames.is_empty() {
        true => (of_revisions(&client, args).await?, Vec::new()),
        false => of_files(&client, args).await?,
    };
    print(&diff)?;
    client::warn(&warnings);
    match args.exit_code && !diff.is_empty() {
        true => Err(Failure::Differences),
        false => Ok(()),
    }
}

/// Returns the diff and the warnings of the dry run.
async fn of_files(client: &Client, args: &DiffArgs) -> Result<(String, Vec<String>), Failure> {
    let sent = apply::preview(client, &args.filenames, &args.scope).await?;
    let pruned = BTreeMap::from_iter(sent.pruned.into_iter().map(|object| (name_of(&object), object)));
    let diff = of_results(client, &sent.status.objects, pruned).await?;
    Ok((diff, sent.warnings))
}

async fn of_revisions(client: &Client, args: &DiffArgs) -> Result<String, HistoryError> {
    let (number, query) = match (args.revision, args.later) {
        (Some(since), Some(later)) => (later, format!("?since={since}")),
        (Some(number), None) => (number, String::new()),
        (None, _) => {
            let page: Page<RevisionBody> = client.read(&format!("{REVISIONS}?limit=1")).await?;
            let latest = page.items.first().map(|revision| revision.spec.number);
            (latest.ok_or(HistoryError::Empty)?, String::new())
        }
    };
    let revision: RevisionBody = match client.read(&format!("{REVISIONS}/{number}{query}")).await {
        Err(RequestError::Refused { status, .. }) if status == StatusCode::NOT_FOUND => {
            return Err(HistoryError::NotFound(number));
        }
        result => result?,
    };
    if revision.spec.truncated {
        return Err(HistoryError::Truncated(number));
    }
    Ok(of_changes(&revision.spec.changes))
}

/// Compares the results of a ChangeSet's dry run with the stored objects. `known` has some of those, by name.
async fn of_results(
    client: &Client,
    results: &[AppliedObject],
    mut known: BTreeMap<String, Value>,
) -> Result<String, HistoryError> {
    let mut diff = String::new();
    for AppliedObject { result, object } in results.iter().filter(|one| one.result != ApplyResult::Unchanged) {
        let name = name_of(&object.0);
        let stored = match (known.remove(&name), path_of(&object.0)) {
            (None, Some(path)) if *result != ApplyResult::Created => Some(client.get(&path).await?),
            (stored, _) => stored,
        };
        let (before, after) = comparable_manifests(stored, (*result != ApplyResult::Deleted).then(|| object.0.clone()));
        diff += &unified(&name, before.as_ref(), after.as_ref());
    }
    Ok(diff)
}

/// The diff of the `changes` of a Revision or Rollback.
pub(super) fn of_changes(changes: &[ChangedObject]) -> String {
    let diffs = changes.iter().map(|change| {
        let [before, after] = [&change.before, &change.after].map(|side| side.as_ref().map(|object| &object.0));
        unified(&name_of_change(change), before, after)
    });
    diffs.collect()
}

fn name_of(object: &Value) -> String {
    let ObjectHead { kind, metadata, .. } = ObjectHead::of(object);
    object_name(&kind, &metadata.namespace, &metadata.name)
}

fn unified(name: &str, before: Option<&Value>, after: Option<&Value>) -> String {
    let side = |manifest: Option<&Value>| match manifest {
        // JSON is YAML too.
        Some(manifest) => (
            name,
            serde_saphyr::to_string(manifest).unwrap_or_else(|_| format!("{manifest:#}\n")),
        ),
        None => ("/dev/null", String::new()),
    };
    let ((old_name, old), (new_name, new)) = (side(before), side(after));
    let diff = TextDiff::from_lines(old.as_str(), new.as_str());
    diff.unified_diff().header(old_name, new_name).to_string()
}

fn path_of(object: &Value) -> Option<String> {
    let head = ObjectHead::of(object);
    let root = if head.group().is_empty() { "api" } else { "apis" };
    let info = Kind::by_name(head.group(), &head.kind)?.info();
    let scope = match head.metadata.namespace.as_str() {
        "" => String::new(),
        namespace => format!("/namespaces/{namespace}"),
    };
    let name = percent::encoded(&head.metadata.name);
    Some(format!("/{root}/{}{scope}/{}/{name}", head.api_version, info.plural))
}
