//! Runs a seeded schedule of changes and faults against three nodes on shared hosts. The last line on standard output is a JSON
//! report; the exit code is 0 only if its verdict is `ok`.
//!
//! Usage: `chaos-hosts SEED MINUTES [NETWORK [PROFILE]]`. The seed selects what is missing or empty.

#![forbid(unsafe_code)]

use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use guideway_chaos_tests::chaos::hosts::{self, Config, Network, Schedule};
use guideway_chaos_tests::chaos::{Length, Report};
use guideway_chaos_tests::lab::profile::Profile;

const USAGE: &str =
    "usage: chaos-hosts SEED MINUTES [layer2 | bgp [PROFILE]]: SEED a whole number; MINUTES from 1 to 1440";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let config = match config(&arguments) {
        Ok(config) => config,
        Err(problem) => {
            writeln!(std::io::stderr(), "{problem}\n{USAGE}").ok();
            return ExitCode::from(2);
        }
    };
    Report::exit_with(config.seed, move || {
        hosts::run(&config, Schedule::new(config.seed), &mut std::io::stderr())
    })
}

fn config(arguments: &[String]) -> Result<Config, String> {
    if arguments.len() > 4 {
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
