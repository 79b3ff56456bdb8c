//! `guideway sessions top`: the busiest sessions.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use guideway_client::Client;
use guideway_system::text::{columns, stdout};
use serde_json::json;

use super::filter::Filter;
use super::live::{PAGE, Session, fetch};
use super::{SessionsError, clients, warn, write};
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
    /// Bytes per second since the last refresh
    Rate,
    /// Total bytes
    Bytes,
    /// Clients by their number of sessions
    Sessions,
}

/// The byte counters of each session at one refresh.
#[derive(Debug, Default)]
struct Sample {
    bytes: BTreeMap<String, [u64; 2]>,
}

/// A session and its bytes per second in each direction; `None` without a previous sample.
type Busy = (Session, Option<[u64; 2]>);

pub(super) async fn run(client: &Client, arguments: &Arguments) -> Result<(), SessionsError> {
    let interval = Duration::from_secs(arguments.interval.into());
    let mut ticks = tokio::time::interval(interval);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut before: Option<(Sample, Instant)> = None;
    loop {
        ticks.tick().await;
        let (table, items) = if arguments.by == By::Sessions {
            clients::ranking(client, &arguments.filter, arguments.limit as usize).await?
        } else {
            let sessions = fetch_candidates(client, arguments).await?;
            let now = Instant::now();
            let last = before.replace((Sample::at(&sessions), now));
            if last.is_none() && arguments.by == By::Rate {
                // Rates need two samples.
                continue;
            }
            let elapsed = last
                .as_ref()
                .map_or(interval, |(_, at)| now.saturating_duration_since(*at));
            let busy = busiest(sessions, last.as_ref().map(|(sample, _)| sample), elapsed, arguments);
            (
                page(&busy),
                busy.iter().map(|(session, rates)| session.busy_item(*rates)).collect(),
            )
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

/// Fetches the candidates. Ranking by rate skips sessions that have been idle since the last sample.
async fn fetch_candidates(client: &Client, arguments: &Arguments) -> Result<Vec<Session>, SessionsError> {
    let (filter, most) = match arguments.by {
        By::Bytes | By::Sessions => (arguments.filter.clone(), arguments.limit as usize),
        By::Rate => {
            let max_idle = format!("{}s", 2 * arguments.interval + 1);
            (arguments.filter.clone().with_max_idle(max_idle), PAGE)
        }
    };
    let listed = fetch(client, &filter, "-bytes", most).await?;
    if listed.more && arguments.by != By::Bytes {
        warn(&[format!(
            "more than {most} sessions are active; ranking only those with the most bytes"
        )]);
    }
    Ok(listed.items.iter().map(Session::of).collect::<Result<_, _>>()?)
}

impl Sample {
    fn at(sessions: &[Session]) -> Sample {
        let bytes = sessions.iter().map(|session| (session.name.clone(), session.bytes));
        Sample { bytes: bytes.collect() }
    }

    /// Bytes per second since this sample. A session that began later counts from zero.
    fn rates(&self, session: &Session, elapsed: Duration) -> Option<[u64; 2]> {
        let millis = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX).max(1);
        let is_new = session.age_seconds.saturating_mul(1000) <= millis;
        let before = self.bytes.get(&session.name).copied().or(is_new.then_some([0; 2]))?;
        let rate = |side: usize| session.bytes[side].saturating_sub(before[side]).saturating_mul(1000) / millis;
        Some([rate(0), rate(1)])
    }
}

/// The top sessions in the requested order.
fn busiest(sessions: Vec<Session>, before: Option<&Sample>, elapsed: Duration, arguments: &Arguments) -> Vec<Busy> {
    let mut busy: Vec<Busy> = sessions
        .into_iter()
        .map(|session| {
            let rates = before.and_then(|sample| sample.rates(&session, elapsed));
            (session, rates)
        })
        .collect();
    busy.sort_by_key(|(session, rates)| {
        let rate = rates.map_or(0, |rates| rates[0].saturating_add(rates[1]));
        let first = match arguments.by {
            By::Rate => rate,
            By::Bytes | By::Sessions => session.total(),
        };
        (std::cmp::Reverse(first), session.name.clone())
    });
    busy.truncate(arguments.limit as usize);
    busy
}

/// Renders one refresh.
fn page(busy: &[Busy]) -> String {
    let head = ["IN/S", "OUT/S", "IN", "OUT", "AGE", "NAME", "CLIENT", "ENDPOINT"];
    let mut rows = vec![head.map(str::to_owned)];
    rows.extend(busy.iter().map(|(session, rates)| session.busy_cells(*rates)));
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

    fn arguments(by: By, limit: u32) -> Arguments {
        Arguments {
            filter: Filter::default(),
            by,
            limit,
            interval: 2,
            once: false,
            format: OutputArg::default(),
        }
    }

    #[test]
    fn rates_are_deltas_between_samples() {
        let before = Sample::at(&[session("steady", [1000, 5000]), session("heavy", [0, 9_000_000])]);
        let now = vec![
            session("heavy", [0, 9_000_100]),
            session("steady", [3000, 9000]),
            session("unseen", [70, 70]),
        ];
        let elapsed = Duration::from_secs(2);
        let order = |by, limit| -> Vec<(String, Option<[u64; 2]>)> {
            let busy = busiest(now.clone(), Some(&before), elapsed, &arguments(by, limit));
            busy.into_iter().map(|(session, rates)| (session.name, rates)).collect()
        };
        let (heavy, steady) = (
            ("heavy".to_owned(), Some([0, 50])),
            ("steady".to_owned(), Some([1000, 2000])),
        );
        let unseen = ("unseen".to_owned(), None);
        assert_eq!(order(By::Rate, 9), [steady.clone(), heavy.clone(), unseen]);
        assert_eq!(order(By::Bytes, 2), [heavy, steady]);
    }

    #[test]
    fn new_session_counts_from_zero() {
        let mut young = session("young", [4000, 0]);
        young.age_seconds = 1;
        assert_eq!(Sample::default().rates(&young, Duration::from_secs(2)), Some([2000, 0]));
    }

    #[test]
    fn top_table_fits_120_columns() {
        let busy = [(
            session("12-5be8a1c05be8a1c0-t1f-1a2b-1a", [1 << 40, 1 << 41]),
            Some([1 << 20, 1 << 21]),
        )];
        let shown = page(&busy);
        assert!(shown.lines().all(|line| line.len() <= 120), "{shown}");
    }
}
