//! `simulate FIRST COUNT [CONTROL]` runs COUNT seeds from FIRST, and prints the shrunk actions of the first that
//! violates an invariant. `make simulate` calls it.

#![forbid(unsafe_code)]

use std::io::{self, Write};
use std::process::ExitCode;
use std::time::Instant;

use guideway_simulation::hooks::{Hooks, Product};
use guideway_simulation::mutants::MUTANTS;
use guideway_simulation::seeds::{self, Failure};

fn main() -> io::Result<ExitCode> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let number = |index: usize| arguments.get(index).and_then(|text| text.parse::<u64>().ok());
    let control = arguments.get(2).filter(|name| !name.is_empty());
    let mutant = control.map(|name| MUTANTS.iter().find(|mutant| mutant.name == name));
    let (Some(first), Some(count), Some(hooks)) = (number(0), number(1), hooks_of(mutant)) else {
        let names: Vec<&str> = MUTANTS.iter().map(|mutant| mutant.name).collect();
        writeln!(
            io::stderr(),
            "simulate FIRST COUNT [CONTROL], where CONTROL is one of {}",
            names.join(", ")
        )?;
        return Ok(ExitCode::from(2));
    };
    let began = Instant::now();
    let (summary, failure) = seeds::run_all(first..first.saturating_add(count), hooks);
    let minutes = began.elapsed().as_secs_f64() / 60.0;
    let mut out = io::stdout().lock();
    if let Some(Failure {
        seed,
        violation,
        actions,
    }) = &failure
    {
        writeln!(out, "seed {seed} breaks {}: {}", violation.oracle, violation.found)?;
        writeln!(out, "{}", serde_json::to_string(actions)?)?;
    } else {
        writeln!(io::stderr(), "{:.0} seeds a minute", summary.seeds as f64 / minutes)?;
    }
    writeln!(out, "{}", serde_json::to_string(&summary)?)?;
    Ok(if failure.is_some() {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    })
}

fn hooks_of(mutant: Option<Option<&'static guideway_simulation::mutants::Mutant>>) -> Option<&'static dyn Hooks> {
    match mutant {
        None => Some(&Product),
        Some(mutant) => mutant.map(|mutant| mutant.hooks),
    }
}
