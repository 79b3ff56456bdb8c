//! `guideway sessions list`

use clap::{Args, ValueEnum};
use guideway_client::Client;
use serde_json::{Value, json};

use super::filter::Filter;
use super::live::{Listed, Session, fetch, table};
use super::{SessionsError, warn, write};

/// Arguments of `guideway sessions list`.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    filter: Filter,
    /// Sort by name, age, idle, bytes or rate; prefix with - for descending order
    #[arg(long, value_name = "FIELD", default_value = "name", allow_hyphen_values = true)]
    sort: String,
    /// Maximum number of sessions to list
    #[arg(long, value_name = "COUNT", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    limit: u32,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    output: Output,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Output {
    /// Human-readable table
    Table,
    /// Table with additional columns
    Wide,
    /// JSON, as returned by the API
    Json,
    /// YAML
    Yaml,
}

pub(super) async fn run(client: &Client, arguments: &Arguments) -> Result<(), SessionsError> {
    let listed = fetch(client, &arguments.filter, &arguments.sort, arguments.limit as usize).await?;
    if listed.more {
        warn(&[format!(
            "output truncated to the first {} sessions; raise --limit to see more",
            listed.items.len()
        )]);
    }
    write(&print(&listed, arguments.output)?)?;
    Ok(())
}

fn print(listed: &Listed, output: Output) -> Result<String, SessionsError> {
    let sessions = || listed.items.iter().map(Session::of).collect::<Result<Vec<_>, _>>();
    Ok(match output {
        Output::Json | Output::Yaml => {
            let list = json!({
                "apiVersion": "guideway.dev/v1alpha1",
                "kind": "SessionList",
                "items": Value::from(listed.items.clone()),
            });
            let format = if output == Output::Json {
                crate::Output::Json
            } else {
                crate::Output::Yaml
            };
            format.document(&list).unwrap_or_default()
        }
        Output::Table | Output::Wide if listed.items.is_empty() => "No sessions found.\n".to_owned(),
        Output::Table => table(&sessions()?, false),
        Output::Wide => table(&sessions()?, true),
    })
}
