//! Runs a seeded schedule of changes and faults against three nodes on shared hosts. The last line on standard output is a JSON
//! report; the exit code is 0 only if its verdict is `ok`.
//!
//! Usage: `chaos-hosts SEED MINUTES [NETWORK [PROFILE [FAULTS]]]`. The seed selects what is missing or empty. `FAULTS` limits the run
//! to the faults with these names, without changes.

#![forbid(unsafe_code)]

use std::collections::BTreeSet;
use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use guideway_chaos_tests::chaos::hosts::{self, Config, Network, Schedule, Step};
use guideway_chaos_tests::chaos::{Length, Report};
use guideway_chaos_tests::lab::profile::Profile;

const USAGE: &str =
    "usage: chaos-hosts SEED MINUTES [layer2 | bgp [PROFILE [FAULTS]]]: SEED a whole number; MINUTES from 1 to 1440";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let (config, faults) = match config(&arguments).and_then(|config| Ok((config, faults(arguments.get(4))?))) {
        Ok(parsed) => parsed,
        Err(problem) => {
            writeln!(std::io::stderr(), "{problem}\n{USAGE}").ok();
            return ExitCode::from(2);
        }
    };
    Report::exit_with(config.seed, move || {
        let steps = Schedule::new(config.seed).filter_map(|step| match faults.is_empty() {
            true => Some(step),
            false => (faults.contains(&step.fault?.name())).then_some(Step { change: None, ..step }),
        });
        hosts::run(&config, steps, &mut std::io::stderr())
    })
}

fn faults(list: Option<&String>) -> Result<Vec<&'static str>, String> {
    let known: BTreeSet<&str> = (Schedule::new(0).take(1000))
        .filter_map(|step| Some(step.fault?.name()))
        .collect();
    let names = list.into_iter().flat_map(|list| list.split_terminator(','));
    let find = |name| known.get(name).copied();
    names
        .map(|name| {
            find(name).ok_or_else(|| {
                format!(
                    "unknown fault {name:?}; use {}",
                    Vec::from_iter(known.clone()).join(", ")
                )
            })
        })
        .collect()
}

fn config(arguments: &[String]) -> Result<Config, String> {
    if arguments.len() > 5 {
        return Err("too many arguments".to_owned());
    }
    let [seed, minutes, network, profile] = [0, 1, 2, 3].map(|index| arguments.get(index).map_or("", String::as_str));
    let seed: u64 = seed.parse().map_err(|_| format!("invalid seed {seed:?}"))?;
    let length = minutes.parse().ok().filter(|minutes| (1..=1440).contains(minutes));
    let length: u64 = length.ok_or_else(|| format!("invalid minutes {minutes:?}"))?;
    Ok(Config {
        seed,
        length: Length::Time(Duration::from_secs(60 * length)),
        network: match network {
            "" if seed & 2 == 0 => Network::Layer2,
            "layer2" => Network::Layer2,
            "" | "bgp" => Network::Bgp,
            network => return Err(format!("unknown network {network:?}")),
        },
        profile: match profile {
            "" => Profile::from_seed(seed),
            profile => profile.parse()?,
        },
    })
}
