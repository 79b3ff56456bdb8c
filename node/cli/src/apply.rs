//! `guideway apply`: applies manifests atomically.

mod prune;

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use guideway_client::{self as client, Access, Client, RequestError};
use guideway_resources::Kind;
use guideway_system::input;
use guideway_wire::change_set::{AppliedObject, ChangeSetSpec, ChangeSetStatus};
use guideway_wire::object_head::ObjectHead;
use serde_json::{Value, json};

use super::configuration::Scope;
use super::exit::Failure;
use super::output::print;
use super::rollout::{self, RolloutArgs};
use super::{manifest, pool};

/// Matches the API's request timeout.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// The field manager for server-side apply.
pub(super) const MANAGER: &str = "guideway";

/// The managers of the plain objects that were parts of a service: that of 0.7.0 and earlier, and that of an object without any.
const FORMER_PARTS: [&str; 2] = ["guideway-expose", "before-first-apply"];

/// File extensions that are read from a directory.
const EXTENSIONS: [&str; 3] = ["yaml", "yml", "json"];

/// Arguments of `guideway apply`.
#[derive(Debug, Args)]
pub(crate) struct ApplyArgs {
    /// YAML or JSON manifest, directory of manifests, or - for standard input; repeatable
    #[arg(short, long = "filename", value_name = "FILE", required = true)]
    filenames: Vec<PathBuf>,
    #[command(flatten)]
    scope: ScopeArgs,
    /// Show the changes and their effect on traffic, without applying them
    #[arg(long)]
    dry_run: bool,
    /// Take ownership of fields that another field manager owns
    #[arg(long)]
    force_conflicts: bool,
    /// Apply the change even if it is known to break an ExposedService, one of them awaits confirmation, or it cannot be rolled back
    #[arg(long)]
    force: bool,
    /// Skip objects of unsupported kinds, such as Deployments, and apply the rest
    #[arg(long)]
    skip_unknown: bool,
    #[command(flatten)]
    rollout: RolloutArgs,
}

/// The flags that `guideway diff -f` has too.
#[derive(Debug, Args)]
pub(crate) struct ScopeArgs {
    /// Namespace for objects that do not specify one, and the only one that --prune deletes from. Default: default
    #[arg(short, long, value_name = "NAMESPACE", requires = "filenames", group = "extent")]
    namespace: Option<String>,
    /// Make the cluster match the files: delete the objects that `guideway export` prints and the files lack, and remove the fields
    /// that they omit. Reads subdirectories too. Needs --namespace or --all
    #[arg(long, requires = "filenames", requires = "extent")]
    prune: bool,
    /// Let --prune delete from the whole cluster, including namespaces and role bindings
    #[arg(long, requires = "prune", group = "extent")]
    all: bool,
    /// Let --prune delete Secrets and API tokens too, for files from `guideway export --secrets`
    #[arg(long, requires = "prune")]
    secrets: bool,
}

/// More than the API takes in one change, even with comments.
const MAX_FILE_MIB: u64 = 16;

/// The API's limit for the objects of a ChangeSet.
const MAX_OBJECTS: usize = 15_000;

/// The options of one ChangeSet.
#[derive(Clone, Copy)]
struct Options<'a> {
    scope: &'a ScopeArgs,
    force: bool,
    ignores_problems: bool,
    dry_run: bool,
    confirm_within: Option<&'a str>,
}

/// The response to a ChangeSet.
pub(super) struct Sent {
    pub(super) status: ChangeSetStatus,
    pub(super) warnings: Vec<String>,
    /// The manifests of the objects that `--prune` deletes.
    pub(super) pruned: Vec<Value>,
}

/// Why nothing was applied.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ApplyError {
    /// A file or directory cannot be read.
    #[error("cannot read {}: {source}; nothing was applied", path.display())]
    Read { path: PathBuf, source: io::Error },
    /// A file is not a valid manifest.
    #[error("{}: {problem}; nothing was applied", path.display())]
    Content { path: PathBuf, problem: String },
    /// The files hold no object.
    #[error("no objects found in the input given with -f")]
    Nothing,
    /// The files hold more than one change can.
    #[error(
        "the input has {0} objects, and one change takes at most {MAX_OBJECTS}; apply each namespace by itself, with -n"
    )]
    TooMany(usize),
    /// The cluster refused one of the objects.
    #[error("{message}\nNothing was applied: the objects are applied atomically.")]
    Refused {
        /// The server's message, with the object's file name.
        message: String,
    },
    /// The API request failed.
    #[error("{0}")]
    Request(RequestError),
}

/// A manifest, and its location for messages.
#[derive(Debug, PartialEq)]
struct Manifest {
    location: String,
    object: Value,
}

impl Manifest {
    /// A known kind with a misspelt version, or in a misspelt case, is a mistake to report and not an object to skip.
    fn is_of_unknown_kind(&self) -> bool {
        let (Some(version), Some(kind)) = (self.object["apiVersion"].as_str(), self.object["kind"].as_str()) else {
            return false;
        };
        let group = version.split_once('/').map_or("", |(group, _)| group);
        let mut known = Kind::all().map(Kind::info);
        group != "guideway.dev" && !known.any(|info| info.group == group && info.name.eq_ignore_ascii_case(kind))
    }
}

/// Applies the manifests.
pub(super) async fn execute(access: Access, arguments: &ApplyArgs) -> Result<(), Failure> {
    let mut manifests = read_all(&arguments.filenames, arguments.scope.prune)?;
    let skipped = manifests.extract_if(.., |manifest| arguments.skip_unknown && manifest.is_of_unknown_kind());
    let skipped: String = skipped
        .map(|manifest| format!("{} skipped (unknown kind)\n", manifest.location.escape_debug()))
        .collect();
    if manifests.is_empty() && arguments.scope.prune {
        return Err(ApplyError::Nothing.into());
    }
    if manifests.is_empty() {
        client::warn(&["every object was skipped; nothing was applied".to_owned()]);
        return print(&skipped);
    }
    let client = Client::new(access, REQUEST_TIMEOUT);
    let options = Options {
        scope: &arguments.scope,
        force: arguments.force_conflicts,
        ignores_problems: arguments.force,
        dry_run: arguments.dry_run,
        confirm_within: arguments.rollout.confirm_within.as_deref(),
    };
    let Sent { status, warnings, .. } = send(&client, &manifests, options).await?;
    client::warn(&warnings);
    let done = status.objects.iter();
    // A closed standard output must not prevent the rollback.
    let printed = print(&String::from_iter(
        done.map(|one| line(one, arguments.dry_run)).chain([skipped]),
    ));
    rollout::follow(&client, &arguments.rollout, &status).await?;
    printed
}

/// Dry-runs the files, whoever owns their fields.
pub(super) async fn preview(client: &Client, filenames: &[PathBuf], scope: &ScopeArgs) -> Result<Sent, ApplyError> {
    let options = Options {
        scope,
        force: true,
        ignores_problems: false,
        dry_run: true,
        confirm_within: None,
    };
    send(client, &read_all(filenames, scope.prune)?, options).await
}

/// Sends the manifests as a ChangeSet.
async fn send(client: &Client, manifests: &[Manifest], options: Options<'_>) -> Result<Sent, ApplyError> {
    if manifests.len() > MAX_OBJECTS {
        return Err(ApplyError::TooMany(manifests.len()));
    }
    let objects: Vec<&Value> = manifests.iter().map(|manifest| &manifest.object).collect();
    let mut spec = ChangeSetSpec {
        objects: json!(objects),
        confirm_within: json!(options.confirm_within),
        // An exported file overrides the commands that created its objects.
        force_managers: json!([FORMER_PARTS[0], FORMER_PARTS[1], pool::MANAGER]),
        ..ChangeSetSpec::default()
    };
    let (namespace, secrets, mut pruned) = (options.scope.namespace.as_deref(), options.scope.secrets, Vec::new());
    if options.scope.prune {
        pruned =
            (prune::obsolete(client, &objects, Scope { namespace, secrets }).await).map_err(ApplyError::Request)?;
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let reference =
            |one: &Value| manifest::reference(&text(&one["apiVersion"]), &text(&one["kind"]), &one["metadata"]);
        spec.deletions = pruned.iter().map(reference).collect();
        spec.replace = Value::Bool(true);
    }
    let path = format!(
        "/apis/guideway.dev/v1alpha1/namespaces/{}/changesets?fieldValidation=Strict&fieldManager={MANAGER}&force={}{}{}",
        namespace.unwrap_or("default"),
        options.force,
        if options.dry_run { "&dryRun=All" } else { "" },
        if options.ignores_problems {
            "&ignoreProblems=true"
        } else {
            ""
        },
    );
    let locations = Vec::from_iter(manifests.iter().map(|manifest| manifest.location.clone()));
    let response = client::change_set::submit(client, &path, "apply", &spec, &locations).await;
    let client::change_set::Applied { status, warnings } = response.map_err(refused)?;
    Ok(Sent {
        status,
        warnings,
        pruned,
    })
}

/// Formats a result like kubectl: `gateway.gateway.networking.k8s.io/edge created`.
fn line(done: &AppliedObject, dry_run: bool) -> String {
    let head = ObjectHead::of(&done.object.0);
    let (kind, name) = (head.kind.to_lowercase(), &head.metadata.name);
    let group = match head.group() {
        "" => String::new(),
        group => format!(".{group}"),
    };
    let result = guideway_wire::name_of(done.result).to_lowercase();
    let tried = if dry_run { " (server dry run)" } else { "" };
    format!("{kind}{group}/{name} {result}{tried}\n")
}

/// The objects of these files, each with its file, kind and name for messages.
pub(super) fn objects_of(filenames: &[PathBuf]) -> Result<Vec<(String, Value)>, ApplyError> {
    let mut found = Vec::new();
    filenames.iter().try_for_each(|file| read(file, false, &mut found))?;
    Ok(found.into_iter().map(|one| (one.location, one.object)).collect())
}

/// Fails if there is no object.
fn read_all(filenames: &[PathBuf], is_recursive: bool) -> Result<Vec<Manifest>, ApplyError> {
    let mut found = Vec::new();
    filenames
        .iter()
        .try_for_each(|file| read(file, is_recursive, &mut found))?;
    if found.is_empty() {
        Err(ApplyError::Nothing)
    } else {
        Ok(found)
    }
}

/// Reads a file, the files of a directory in the order of their names, or standard input. Hidden subdirectories are never read.
fn read(path: &Path, is_recursive: bool, manifests: &mut Vec<Manifest>) -> Result<(), ApplyError> {
    let failed = |source| ApplyError::Read {
        path: path.to_owned(),
        source,
    };
    if path == Path::new("-") {
        let text = input::read_text(io::stdin(), MAX_FILE_MIB).map_err(failed)?;
        return parse(path, &text, manifests);
    }
    if !path.is_dir() {
        let text = File::open(path)
            .and_then(|file| input::read_text(file, MAX_FILE_MIB))
            .map_err(failed)?;
        return parse(path, &text, manifests);
    }
    let entries = std::fs::read_dir(path).map_err(failed)?;
    let files = entries.map(|entry| entry.map(|entry| entry.path()));
    let mut files: Vec<PathBuf> = files.collect::<io::Result<_>>().map_err(failed)?;
    files.sort();
    let is_manifest = |file: &PathBuf| {
        let extension = file.extension().and_then(|extension| extension.to_str());
        file.is_file() && extension.is_some_and(|extension| EXTENSIONS.contains(&extension))
    };
    let is_hidden = |file: &Path| {
        file.file_name()
            .is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
    };
    files
        .iter()
        .filter(|file| is_manifest(file) || (is_recursive && file.is_dir() && !is_hidden(file)))
        .try_for_each(|file| read(file, is_recursive, manifests))
}

/// Parses YAML documents. Expands a `List` and skips empty documents.
fn parse(path: &Path, text: &str, manifests: &mut Vec<Manifest>) -> Result<(), ApplyError> {
    let wrong = |problem: String| ApplyError::Content {
        path: path.to_owned(),
        problem,
    };
    let options = serde_saphyr::options! {
        budget: serde_saphyr::budget! { max_documents: MAX_OBJECTS + 1, max_nodes: 2_000_000, max_events: 4_000_000 },
    };
    let documents: Result<Vec<Value>, _> = serde_saphyr::from_multiple_with_options(text, options);
    // A ConfigMap or a Secret may hold another product's configuration.
    let is_manifest = |document: &Value| {
        document.is_null()
            || document["apiVersion"]
                .as_str()
                .is_some_and(|version| !version.starts_with("metallb.io/"))
    };
    let may_be_metallb =
        |document: &Value| document["metadata"]["namespace"] == "metallb-system" || document["items"].is_array();
    let is_foreign = !documents.as_ref().is_ok_and(|all| {
        all.iter()
            .all(|document| is_manifest(document) && !may_be_metallb(document))
    });
    if let Some(format) = is_foreign
        .then(|| guideway_import::Format::detect(text.as_bytes()))
        .flatten()
    {
        return Err(wrong(super::import::pointer(format, &path.display().to_string())));
    }
    // The parser gives up a little beyond the limit of a change.
    let count = text.lines().filter(|line| line.starts_with("---")).count();
    let documents = documents.map_err(|error| match count {
        0..MAX_OBJECTS => wrong(manifest::explain(&error)),
        _ => ApplyError::TooMany(count + usize::from(!text.starts_with("---"))),
    })?;
    for document in documents {
        let objects = match &document {
            Value::Null => continue,
            Value::Object(fields)
                if fields.contains_key("items")
                    && document["kind"].as_str().is_some_and(|kind| kind.ends_with("List")) =>
            {
                document["items"].as_array().cloned().unwrap_or_default()
            }
            Value::Object(_) => vec![document],
            _ => {
                return Err(wrong(
                    "a document is not an object with apiVersion, kind and metadata".to_owned(),
                ));
            }
        };
        manifests.extend(objects.into_iter().map(|object| {
            let text = |value: &Value| value.as_str().unwrap_or("?").to_owned();
            let (kind, name) = (text(&object["kind"]), text(&object["metadata"]["name"]));
            let location = format!("{}, {kind} {name}", path.display());
            Manifest { location, object }
        }));
    }
    Ok(())
}

fn refused(error: RequestError) -> ApplyError {
    match error {
        _ if error.is_field_conflict() => ApplyError::Refused {
            message: error.message() + "\nUse --force-conflicts to overwrite these fields.",
        },
        RequestError::Refused { message, status, .. } if status.is_client_error() => ApplyError::Refused { message },
        error => ApplyError::Request(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documents_lists_and_json_are_read_in_order() {
        let text = "# first\n---\nkind: A\nmetadata: {name: a}\n---\nkind: List\nitems:\n- {kind: B, metadata: {name: b}}\n\
                    - {kind: C, metadata: {name: c}}\n---\n{\"kind\": \"D\", \"metadata\": {\"name\": \"d\"}}\n";
        let mut manifests = Vec::new();
        parse(Path::new("f.yaml"), text, &mut manifests).expect("four objects");
        let locations: Vec<&str> = manifests.iter().map(|manifest| manifest.location.as_str()).collect();
        assert_eq!(locations, ["f.yaml, A a", "f.yaml, B b", "f.yaml, C c", "f.yaml, D d"]);
        for wrong in ["- 1\n", "a: [\n", "--- 7\n"] {
            parse(Path::new("f.yaml"), wrong, &mut manifests).expect_err(wrong);
        }
    }

    #[test]
    fn result_lines_match_kubectl() {
        let done = |version: &str, kind: &str| json!({"result": "Created", "object": {"apiVersion": version, "kind": kind, "metadata": {"name": "db"}}});
        let line =
            |version, kind, dry_run| line(&serde_json::from_value(done(version, kind)).expect("a result"), dry_run);
        assert_eq!(line("v1", "Service", false), "service/db created\n");
        let backend = "backend.guideway.dev/db created (server dry run)\n";
        assert_eq!(line("guideway.dev/v1alpha1", "Backend", true), backend);
    }
}
