//! Measures floating addresses in network namespaces; `bench/run.sh failover` runs it. Needs root.
//!
//! `failover [GROUP...]` prints Markdown rows. `RUNS` (20) is the number of events per row, `MINUTES` (10) the length
//! of `saturated`.
#![forbid(unsafe_code)]

use std::io::Write;
use std::process::ExitCode;

use guideway_chaos_tests::lab::measure;

fn main() -> ExitCode {
    let number = |name: &str, default| {
        std::env::var(name)
            .ok()
            .and_then(|text| text.parse().ok())
            .unwrap_or(default)
    };
    let (runs, minutes) = (number("RUNS", 20), number("MINUTES", 10));
    let mut groups: Vec<String> = std::env::args().skip(1).collect();
    if groups.is_empty() {
        groups = measure::GROUPS.map(str::to_owned).into();
    }
    if let Some(unknown) = groups.iter().find(|group| !measure::GROUPS.contains(&group.as_str())) {
        writeln!(
            std::io::stderr(),
            "unknown group {unknown:?}; choose from {}",
            measure::GROUPS.join(", ")
        )
        .ok();
        return ExitCode::from(2);
    }
    writeln!(std::io::stdout(), "| event | median ms | worst ms |\n|---|---|---|").ok();
    for group in groups {
        // A lab moves its thread into a namespace.
        if std::thread::spawn(move || measure::run(&group, runs, minutes))
            .join()
            .is_err()
        {
            return ExitCode::FAILURE;
        }
    }
    ExitCode::SUCCESS
}
