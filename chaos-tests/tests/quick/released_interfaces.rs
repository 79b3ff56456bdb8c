//! Promise: every command, flag, exit code, configuration key, route, schema field, enum value, table column, metric, label and
//! log field of the last release is still there, with its type.

use guideway_chaos_tests::released::interfaces;

#[test]
fn nothing_that_the_release_offered_is_gone() {
    let released = interfaces::released();
    assert!(released.len() > 7000, "only {} facts", released.len());
    let breaks = interfaces::breaks(&released, &interfaces::inventory());
    assert!(
        breaks.is_empty(),
        "programs written against the last release would break; see docs/reference/compatibility.md:\n{}",
        breaks.join("\n")
    );
}
