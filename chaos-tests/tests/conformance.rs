//! Promise: the Gateway API's own conformance suite passes. `scripts/conformance.sh --prepare` compiles it.

use std::process::Command;

use guideway_chaos_tests::{program, repository};

#[test]
fn gateway_api_suite_passes() {
    let output = program::must(Command::new(repository::root().join("scripts/conformance.sh")).arg("--prepared"));
    assert!(output.contains("conformance report:"), "{output}");
}
