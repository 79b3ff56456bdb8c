//! Promise: every command, flag, exit code, configuration key, route, schema field, enum value, table column, metric, label and
//! log field of a release is still there, with its type. `released-api/` does the same for the crates' public items.

use guideway_chaos_tests::released::{self, interfaces};

#[test]
fn nothing_that_a_release_offered_is_gone() {
    let current = interfaces::inventory();
    for directory in released::directories() {
        let recorded = interfaces::of_version(&released::version(&directory));
        assert!(recorded.len() > 7000, "only {} facts", recorded.len());
        let breaks = interfaces::breaks(&recorded, &current);
        assert!(
            breaks.is_empty(),
            "programs written against {} would break; see docs/reference/compatibility.md:\n{}",
            directory.display(),
            breaks.join("\n")
        );
    }
}
