//! Promise: the revisions of a release still roll back, although they hold the parts of services.

use std::path::Path;

use guideway_chaos_tests::member::Member;
use guideway_chaos_tests::released::data;
use guideway_chaos_tests::{Addresses, repository, wait};
use serde_json::{Value, json};

/// A finalized node with a release's data.
fn finalized(version: &str, directory: &Path, addresses: &Addresses) -> Member {
    let mut node = Member::prepare(directory, data::NODE, addresses.base());
    data::unpack(
        &repository::root().join("chaos-tests/released").join(version),
        node.data_dir(),
    );
    node.start();
    wait::until("finalizing", || node.guideway(&["cluster", "finalize"]));
    node
}

fn run(node: &Member, line: &str) -> String {
    node.guideway(&Vec::from_iter(line.split(' '))).expect(line)
}

fn read(node: &Member, what: &str) -> Value {
    serde_json::from_str(&run(node, &format!("get {what} -o json"))).expect("JSON")
}

/// The numbers of the revisions that changed an object, oldest first.
fn revisions_of(node: &Member, kind: &str, name: &str) -> Vec<u64> {
    let mut revisions = node
        .api()
        .list("/apis/guideway.dev/v1alpha1/revisions", 500)
        .expect("a list");
    revisions.retain(|revision| {
        let mut changes = revision["spec"]["changes"].as_array().into_iter().flatten();
        changes.any(|change| change["kind"] == kind && change["name"] == name)
    });
    let numbers = revisions
        .iter()
        .rev()
        .map(|revision| revision["spec"]["number"].as_u64());
    numbers.map(|number| number.expect("a number")).collect()
}

#[test]
fn revisions_of_stored_services_roll_back() {
    let (addresses, directory) = (Addresses::claim(), tempfile::tempdir().expect("a directory"));
    let node = finalized("0.7.0", directory.path(), &addresses);
    let policy = |name: &str| read(&node, &format!("clienttrafficpolicy {name} -n red"));
    wait::until("the rollback at the deadline", || {
        let acl = policy("production")["spec"].to_string();
        acl.contains("198.51.100.0/24").then_some(()).ok_or(acl)
    });

    let labelled = revisions_of(&node, "ClientTrafficPolicy", "admin")[0];
    assert_eq!(policy("admin")["metadata"]["labels"]["audited"], "yes");
    run(&node, &format!("rollback --only {labelled} --yes"));
    assert_eq!(policy("admin")["metadata"]["labels"].get("audited"), None);

    let [created, changed] = revisions_of(&node, "ExposedService", "from-expose")[..] else {
        panic!("the service has other revisions");
    };
    check_rollbacks_of_from_expose(&node, created, changed);
}

#[test]
fn revisions_from_before_services_were_stored_roll_back() {
    let (addresses, directory) = (Addresses::claim(), tempfile::tempdir().expect("a directory"));
    let node = finalized("0.6.0", directory.path(), &addresses);
    let [created, changed] = revisions_of(&node, "Backend", "from-expose")[..] else {
        panic!("the Backend has other revisions");
    };
    check_rollbacks_of_from_expose(&node, created, changed);
}

/// The service got a weight, affinity and an idle timeout in its second revision.
fn check_rollbacks_of_from_expose(node: &Member, created: u64, changed: u64) {
    run(node, &format!("rollback --only {changed} --yes"));
    let spec = read(node, "exposedservice from-expose")["spec"].take();
    let fields = json!([spec["weights"], spec["affinity"], spec["idleTimeout"], spec["allow"]]);
    assert_eq!(fields, json!([null, null, null, ["127.0.0.0/8"]]));
    assert_eq!(read(node, "backend from-expose")["spec"]["endpoints"][1]["weight"], 1);

    run(node, &format!("rollback --to {} --yes", created - 1));
    let left = data::objects(&node.api());
    let mut names = left.iter().map(|object| &object["metadata"]["name"]);
    assert!(names.all(|name| name != "from-expose" && name != "from-file"));
}
