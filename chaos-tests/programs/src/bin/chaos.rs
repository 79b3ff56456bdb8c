//! Runs a seeded schedule of changes and faults against three or five real nodes. The last line on standard output is a
//! JSON report; the exit code is 0 only if its verdict is `ok`.
//!
//! Usage: `chaos SEED MINUTES [CONTROL [NODES [FAULTS [LOAD]]]]`. An empty argument selects the default.

#![forbid(unsafe_code)]

use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use guideway_chaos_tests::chaos::{self, Control, Fault, Length, Load, Report, RunConfig};

const USAGE: &str = "usage: chaos SEED MINUTES [CONTROL [3 | 5 [all | plain [LOAD]]]]: \
                     SEED a whole number; MINUTES from 1 to 1440; \
                     CONTROL one of docs/development/correctness.md; LOAD sessions, flows, or three numbers with commas between them: \
                     UDP clients of a node, TCP sessions of a node, new connections a second";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let config = match config(&arguments) {
        Ok(config) => config,
        Err(problem) => {
            writeln!(std::io::stderr(), "{problem}\n{USAGE}").ok();
            return ExitCode::from(2);
        }
    };
    Report::exit_with(config.seed, move || chaos::run(&config, &mut std::io::stderr()))
}

fn config(arguments: &[String]) -> Result<RunConfig, String> {
    let [seed, minutes, rest @ ..] = arguments else {
        return Err("a seed and minutes are missing".to_owned());
    };
    if rest.len() > 4 {
        return Err("too many arguments".to_owned());
    }
    let rest = |place: usize| rest.get(place).map_or("", String::as_str);
    let control = match rest(0) {
        "" => None,
        name => Some(Control::named(name).ok_or_else(|| format!("unknown control {name:?}"))?),
    };
    let nodes = match rest(1) {
        "" | "3" => 3,
        "5" => 5,
        nodes => return Err(format!("{nodes:?} nodes")),
    };
    let load = match rest(3) {
        "" => None,
        load => Some(load_of(load).ok_or_else(|| format!("invalid load {load:?}"))?),
    };
    let faults: &[Fault] = match rest(2) {
        "" if load.is_some() => &Fault::PLAIN,
        "" | "all" => &Fault::ALL,
        "plain" => &Fault::PLAIN,
        faults => return Err(format!("unknown fault set {faults:?}")),
    };
    let minutes: u64 = minutes.parse().map_err(|_| format!("invalid minutes {minutes:?}"))?;
    if !(1..=1440).contains(&minutes) {
        return Err(format!("{minutes} minutes"));
    }
    Ok(RunConfig {
        seed: seed.parse().map_err(|_| format!("invalid seed {seed:?}"))?,
        length: Length::Time(Duration::from_secs(60 * minutes)),
        control,
        nodes,
        faults,
        // Leaks show only in a process that lives through the whole run.
        spared: load.map(|_| 0),
        load: load.unwrap_or(Load::USUAL),
    })
}

fn load_of(text: &str) -> Option<Load> {
    let numbers: Vec<&str> = text.split(',').collect();
    match numbers.as_slice() {
        ["sessions"] => Some(Load::SESSIONS),
        ["flows"] => Some(Load::FLOWS),
        [clients, sessions, arrivals_per_s] => Some(Load {
            clients: clients.parse().ok()?,
            sessions: sessions.parse().ok()?,
            arrivals_per_s: arrivals_per_s.parse().ok()?,
        }),
        _ => None,
    }
}
