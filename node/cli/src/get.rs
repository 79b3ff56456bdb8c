//! `guideway get`: shows objects of every served type, through discovery and server-side tables.

mod table;
mod watch;

use clap::{Args, ValueEnum};
use guideway_client::addresses::GROUP;
use guideway_client::discovery::{self, Resource};
use guideway_client::list::{DEFAULT_LIMIT, Listing, Selectors, list};
use guideway_client::{self as client, Client, RequestError};
use guideway_wire::object_head::ObjectHead;
use serde_json::{Value, json};

use super::exit::Failure;
use super::format::Output;
use super::manifest::{self, YamlError};
use super::output::print;
use super::selection::{Selected, SelectionArgs, require};
use super::wait::report;

const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io";

#[derive(Debug, Args)]
pub(super) struct GetArgs {
    #[command(flatten)]
    selection: SelectionArgs,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Format::Table)]
    output: Format,
    /// Omit the header of tables
    #[arg(long)]
    no_headers: bool,
    /// Keep running, and print each object again when it changes; checks once a second
    #[arg(short, long, requires = "words")]
    watch: bool,
    /// Most objects to show of each type
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    /// closedsessions: only those that ended since this time, such as 2026-01-31T10:32:00+01:00, or within this duration, such as 10m
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// closedsessions: only those that ended until this time, or at least this duration ago
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    /// The main columns
    Table,
    /// All columns
    Wide,
    /// Whole objects as YAML
    Yaml,
    /// Whole objects as JSON
    Json,
    /// TYPE/NAME of each object
    Name,
}

/// Why objects cannot be shown.
#[derive(Debug, thiserror::Error)]
pub(super) enum GetError {
    #[error("{}", .0.message())]
    Request(#[from] RequestError),
    #[error(transparent)]
    Yaml(#[from] YamlError),
    #[error("--since and --until apply only to `guideway get closedsessions`")]
    Period,
}

/// The listing of one resource type.
type Found<'a> = (&'a Resource, Listing);

pub(super) async fn execute(client: &Client, args: &GetArgs) -> Result<(), Failure> {
    let resources = discovery::resources(client).await.map_err(GetError::from)?;
    if args.selection.words.is_empty() {
        return print(&types(&resources, args));
    }
    let mut selected = args.selection.select(&resources)?;
    let period = [("since", &args.since), ("until", &args.until)];
    let period = period
        .into_iter()
        .filter_map(|(name, time)| Some((name, time.as_deref()?)));
    let query = crate::sessions::filter::path("", period);
    for one in &mut selected {
        if !query.is_empty() && (one.resource.kind != "ClosedSession" || one.name.is_some()) {
            return Err(GetError::Period.into());
        }
        one.query.clone_from(&query);
        require(one.resource, if one.name.is_some() { "get" } else { "list" })?;
    }
    let found = read(client, args, &selected).await.map_err(GetError::from)?;
    for (_, listing) in &found {
        client::warn(&listing.warnings);
    }
    if args.is_table() && found.iter().all(|(_, listing)| listing.items.is_empty()) {
        let is_scoped = !args.selection.all_namespaces && selected.iter().any(|one| one.resource.namespaced);
        let scope = is_scoped.then(|| format!(" in namespace {}; -A searches all", args.selection.namespace));
        report(&format!("No objects found{}.", scope.unwrap_or_default()));
    }
    if args.watch {
        return watch::run(client, args, &selected, found).await;
    }
    let is_single = matches!(selected.as_slice(), [one] if one.name.is_some());
    print(&render(args, found, is_single, !args.no_headers)?)
}

/// Every object of a cluster-scoped type of Guideway's own group.
pub(super) async fn all_of(client: &Client, plural: &str, output: Output) -> Result<String, GetError> {
    let client = if output == Output::Table {
        client.accepting(TABLE)
    } else {
        client.clone()
    };
    let listing = list(
        &client,
        &format!("{GROUP}/{plural}"),
        Selectors::default(),
        DEFAULT_LIMIT,
    )
    .await?;
    let resource = Resource::default();
    let layout = table::Layout {
        wide: true,
        headers: true,
        namespaces: false,
        types: false,
    };
    Ok(match output {
        Output::Table if listing.items.is_empty() => format!("No {plural} found.\n"),
        Output::Table => layout.render(&resource, &listing),
        Output::Json | Output::Yaml => output
            .document(&document(vec![(&resource, listing)], false))
            .unwrap_or_default(),
    })
}

/// The types that can be listed.
fn types(resources: &[Resource], args: &GetArgs) -> String {
    let listed = resources.iter().filter(|resource| resource.supports("list"));
    let item = |one: &Resource| json!({"name": one.plural, "shortNames": one.short_names, "apiVersion": one.api_version(), "namespaced": one.namespaced, "kind": one.kind});
    let output = match args.output {
        Format::Table | Format::Wide => return table::types(resources, !args.no_headers),
        Format::Name => return listed.flat_map(|resource| [&resource.plural, "\n"]).collect(),
        Format::Json => Output::Json,
        Format::Yaml => Output::Yaml,
    };
    output
        .document(&json!({"items": Vec::from_iter(listed.map(item))}))
        .unwrap_or_default()
}

impl GetArgs {
    fn is_table(&self) -> bool {
        matches!(self.output, Format::Table | Format::Wide)
    }
}

async fn read<'a>(client: &Client, args: &GetArgs, selected: &[Selected<'a>]) -> Result<Vec<Found<'a>>, RequestError> {
    let client = if args.is_table() {
        client.accepting(TABLE)
    } else {
        client.clone()
    };
    let limit = usize::try_from(args.limit).unwrap_or(usize::MAX);
    let mut found: Vec<Found<'a>> = Vec::new();
    for one in selected {
        let Some(name) = one.name else {
            found.push((one.resource, args.selection.list(&client, one, limit).await?));
            continue;
        };
        let (object, warnings) = client
            .get_warned(&one.resource.object(&args.selection.namespace, name))
            .await?;
        let mut page = if args.is_table() {
            object
        } else {
            json!({ "items": [object] })
        };
        // Consecutive objects of one type share a table.
        let same = found.pop_if(|(resource, _)| *resource == one.resource);
        let mut listing = same.map(|(_, listing)| listing).unwrap_or_default();
        listing.add(&mut page, warnings);
        found.push((one.resource, listing));
    }
    Ok(found)
}

fn render(args: &GetArgs, found: Vec<Found<'_>>, is_single: bool, headers: bool) -> Result<String, GetError> {
    let filled = found.iter().filter(|(_, listing)| !listing.items.is_empty());
    match args.output {
        Format::Table | Format::Wide => {
            let layout = table::Layout {
                wide: args.output == Format::Wide,
                headers,
                namespaces: args.selection.all_namespaces,
                types: found.len() > 1,
            };
            let tables: Vec<String> = filled
                .map(|(resource, listing)| layout.render(resource, listing))
                .collect();
            Ok(tables.join("\n"))
        }
        Format::Name => {
            let mut text = String::new();
            for (resource, listing) in filled {
                for object in &listing.items {
                    text += &resource.reference(&ObjectHead::of(object).metadata.name);
                    text.push('\n');
                }
            }
            Ok(text)
        }
        Format::Json => Ok(format!("{:#}\n", document(found, is_single))),
        Format::Yaml => Ok(manifest::yaml(&[document(found, is_single)])?),
    }
}

/// The one object that was named, or a `List`. Like kubectl, it omits `managedFields`.
fn document(found: Vec<Found<'_>>, is_single: bool) -> Value {
    let mut items: Vec<Value> = found.into_iter().flat_map(|(_, listing)| listing.items).collect();
    for metadata in items
        .iter_mut()
        .filter_map(|item| item.get_mut("metadata")?.as_object_mut())
    {
        metadata.shift_remove("managedFields");
    }
    match items.pop_if(|_| is_single) {
        Some(object) => object,
        None => json!({ "apiVersion": "v1", "kind": "List", "items": items }),
    }
}
