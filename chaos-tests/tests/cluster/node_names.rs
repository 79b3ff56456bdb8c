//! Promise: errors name a node by its name, and by its ID only if it has none.

use guideway_chaos_tests::member::Member;
use guideway_chaos_tests::{Addresses, wait};

#[test]
fn a_membership_error_names_the_node() {
    let (folder, addresses) = (tempfile::tempdir().expect("a directory"), Addresses::claim());
    let mut node = Member::prepare(folder.path(), "solo", addresses.base());
    node.guideway(&["init"]).expect("a new cluster");
    node.start();

    for (id, message) in [("1", "node solo is the only voter"), ("7", "node 7 is not a member")] {
        wait::until(message, || {
            let refused = node.guideway(&["remove", id]).expect_err("nothing can be removed");
            refused.contains(message).then_some(()).ok_or(refused)
        });
    }
}
