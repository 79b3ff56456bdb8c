//! `guideway sessions kill`

use clap::Args;
use guideway_client::list::Page;
use guideway_client::{Client, RequestError};
use guideway_system::text::percent::encoded;
use guideway_wire::Success;
use guideway_wire::object_head::ObjectHead;
use serde_json::Value;

use super::filter::{Filter, path};
use super::live::{Session, collection};
use super::{SessionsError, warn, write};

const NAMESPACES: &str = "/api/v1/namespaces";

/// Arguments of `guideway sessions kill`.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Session names, as shown by `guideway sessions list`
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    #[command(flatten)]
    filter: Filter,
    /// Close all sessions
    #[arg(long)]
    all: bool,
    /// Show what would be closed, without closing it
    #[arg(long)]
    dry_run: bool,
}

pub(super) async fn run(client: &Client, arguments: &Arguments) -> Result<(), SessionsError> {
    let selects = arguments.all || !arguments.filter.is_empty();
    match (arguments.names.is_empty(), selects) {
        (false, false) => close_named(client, arguments).await,
        (true, true) => close_selected(client, arguments).await,
        (false, true) | (true, false) => Err(SessionsError::AmbiguousSelection),
    }
}

/// Closes the sessions one by one, and reports missing ones at the end.
async fn close_named(client: &Client, arguments: &Arguments) -> Result<(), SessionsError> {
    let mut gone = Vec::new();
    for name in &arguments.names {
        let wanted = format!("metadata.name={name}");
        let query = path(&collection(None), [("fieldSelector", wanted.as_str())].into_iter());
        let (found, warnings) = client.get_warned(&query).await?;
        warn(&warnings);
        let found: Page<Value> = serde_json::from_value(found).map_err(RequestError::from)?;
        let Some(session) = found.items.first().map(Session::of).transpose()? else {
            gone.push(name.clone());
            continue;
        };
        let word = if arguments.dry_run { "would be closed" } else { "closed" };
        if !arguments.dry_run {
            let session_path = format!("{}/{}", collection(Some(&session.namespace)), encoded(name));
            match client.delete(&session_path).await {
                Ok((_, warnings)) => warn(&warnings),
                Err(error) if is_not_found(&error) => {
                    gone.push(name.clone());
                    continue;
                }
                Err(error) => return Err(error.into()),
            }
        }
        write(&format!("{name} {word}\n"))?;
    }
    if gone.is_empty() {
        Ok(())
    } else {
        Err(SessionsError::NotFound { names: gone })
    }
}

/// Closes the matching sessions. As in Kubernetes, a collection delete covers one namespace.
async fn close_selected(client: &Client, arguments: &Arguments) -> Result<(), SessionsError> {
    let namespaces = match &arguments.filter.namespace {
        Some(namespace) => vec![namespace.clone()],
        None => namespaces(client).await?,
    };
    let dry_run: &[(&str, &str)] = if arguments.dry_run { &[("dryRun", "All")] } else { &[] };
    for namespace in namespaces {
        let query = arguments.filter.query(&collection(Some(&namespace)), dry_run);
        let (response, warnings) = client.delete(&query).await?;
        let Success { message } = serde_json::from_value(response).map_err(RequestError::from)?;
        // A dry run repeats its message as a warning for kubectl, which shows only warnings.
        let others: Vec<String> = warnings.into_iter().filter(|warning| *warning != message).collect();
        warn(&others);
        write(&format!("{namespace}: {message}\n"))?;
    }
    Ok(())
}

async fn namespaces(client: &Client) -> Result<Vec<String>, SessionsError> {
    let list: Page<ObjectHead> = client.read(NAMESPACES).await?;
    Ok(list
        .items
        .into_iter()
        .map(|namespace| namespace.metadata.name)
        .collect())
}

fn is_not_found(error: &RequestError) -> bool {
    matches!(error, RequestError::Refused { status, .. } if status.as_u16() == 404)
}
