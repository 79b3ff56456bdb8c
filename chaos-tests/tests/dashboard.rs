//! Promise: the dashboard works in a real browser. The checks are in `web-ui/e2e/`, and each file starts its own demo cluster.

use std::process::Command;

use guideway_chaos_tests::{program, repository};

/// Playwright fails if its arguments select no test.
fn playwright(arguments: &[&str]) {
    let script = repository::root().join("scripts/ui.sh");
    program::must(Command::new(script).arg("--e2e").args(arguments));
}

#[test]
fn an_operator_works_in_a_browser_that_survives_its_node() {
    playwright(&["dashboard.spec.ts", "--grep", "@gate"]);
}

#[test]
fn every_page_works() {
    playwright(&[]);
}
