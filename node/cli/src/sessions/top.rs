//! `guideway sessions top`: the busiest sessions.

use std::io::IsTerminal;
use std::time::Duration;

use clap::{Args, ValueEnum};
use guideway_client::Client;
use guideway_system::text::{columns, stdout};
use serde_json::{Value, json};

use super::filter::Filter;
use super::live::{Session, fetch};
use super::{SessionsError, clients, write};
use crate::format::OutputArg;

/// Arguments of `guideway sessions top`.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    filter: Filter,
    /// Rank sessions by current throughput or by total bytes, or clients by their number of sessions
    #[arg(long, value_enum, default_value_t = By::Rate)]
    by: By,
    /// Number of rows to show
    #[arg(long, value_name = "COUNT", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    limit: u32,
    /// Refresh interval in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 2, value_parser = seconds)]
    interval: u32,
    /// Print once and exit
    #[arg(long)]
    once: bool,
    #[command(flatten)]
    format: OutputArg,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum By {
    /// Bytes per second in the last two seconds
    Rate,
    /// Total bytes
    Bytes,
    /// Clients by their number of sessions
    Sessions,
}

pub(super) async fn run(client: &Client, arguments: &Arguments) -> Result<(), SessionsError> {
    let interval = Duration::from_secs(arguments.interval.into());
    let mut ticks = tokio::time::interval(interval);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let (filter, limit) = (&arguments.filter, arguments.limit as usize);
        let (table, items) = match arguments.by {
            By::Rate => ranking(client, filter, "-rate", limit).await?,
            By::Bytes => ranking(client, filter, "-bytes", limit).await?,
            By::Sessions => clients::ranking(client, filter, limit).await?,
        };
        let is_open = match arguments.format.output.stream_item(&json!({ "items": items })) {
            Some(document) => write(&document)?,
            None if !arguments.once && std::io::stdout().is_terminal() => stdout::replace_screen(&table)?,
            None => write(&(table + "\n"))?,
        };
        if arguments.once || !is_open {
            return Ok(());
        }
    }
}

/// The first `limit` sessions in an order as a table, and as items for JSON and YAML.
async fn ranking(
    client: &Client,
    filter: &Filter,
    order: &str,
    limit: usize,
) -> Result<(String, Vec<Value>), SessionsError> {
    let listed = fetch(client, filter, order, limit).await?;
    let sessions = listed.items.iter().map(Session::of).collect::<Result<Vec<_>, _>>()?;
    Ok((page(&sessions), sessions.iter().map(Session::busy_item).collect()))
}

/// Renders one refresh.
fn page(sessions: &[Session]) -> String {
    let head = ["IN/S", "OUT/S", "IN", "OUT", "AGE", "NAME", "CLIENT", "ENDPOINT"];
    let mut rows = vec![head.map(str::to_owned)];
    rows.extend(sessions.iter().map(Session::busy_cells));
    columns::aligned(&rows, "")
}

/// A number of seconds, or a duration.
fn seconds(text: &str) -> Result<u32, &'static str> {
    let duration = guideway_resources::duration::parse(text).filter(|duration| duration.subsec_nanos() == 0);
    let seconds = text.parse().ok().or_else(|| u32::try_from(duration?.as_secs()).ok());
    (seconds.filter(|seconds| (1..=3600).contains(seconds)))
        .ok_or("must be whole seconds from 1s to 1h, such as 5 or 5s")
}

#[cfg(test)]
mod tests {
    use super::super::live::tests::session;
    use super::*;

    #[test]
    fn top_table_fits_120_columns() {
        let shown = page(&[session("12-5be8a1c05be8a1c0-t1f-1a2b-1a", [1 << 40, 1 << 41])]);
        assert!(shown.lines().all(|line| line.len() <= 120), "{shown}");
    }
}
