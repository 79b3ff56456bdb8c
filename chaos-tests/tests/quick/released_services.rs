//! Promise: the services of 0.6.0 and earlier, which exist only as their parts, are ExposedServices once their data directory is opened or
//! their backup is restored.

use std::collections::BTreeMap;
use std::path::Path;

use guideway_chaos_tests::member::Member;
use guideway_chaos_tests::released::{data, services};
use guideway_chaos_tests::{Addresses, repository};
use serde_json::{Value, json};

/// Its route has a second Backend, which no field of a service stands for.
const STAYS_PLAIN: &str = "with-canary";

#[test]
fn services_of_the_releases_before_the_api_had_them_are_stored() {
    for version in ["0.2.0", "0.3.0", "0.4.0"] {
        let mut expected = BTreeMap::from(services::all().map(|(name, _, spec)| (name.to_owned(), spec)));
        if version == "0.2.0" {
            // That release did not store a forwarding mode that is the default.
            let proxied = expected.get_mut("proxied").and_then(Value::as_object_mut);
            proxied.expect("a service").remove("forwarding");
        }
        let fixture = repository::root().join(format!("chaos-tests/released/{version}/services"));
        open_and_restore(&fixture, |node| {
            assert_eq!(stored_services(node), expected, "{version}");
            run(node, "expose web --idle-timeout 2h --no-wait");
            assert_eq!(stored_services(node)["web"]["idleTimeout"], "2h");
        });
    }
}

#[test]
fn services_of_0_5_0_are_stored() {
    let release = repository::root().join("chaos-tests/released/0.5.0");
    open_and_restore(&release, |node| {
        let stored = stored_services(node);
        assert_eq!(Vec::from_iter(stored.keys()), ["exposed"]);
        assert_eq!(stored["exposed"]["ports"], json!([15_097]));
    });
}

#[test]
fn services_of_0_6_0_are_stored_as_that_release_showed_them() {
    let release = repository::root().join("chaos-tests/released/0.6.0");
    let expected: data::Expected =
        serde_json::from_slice(&std::fs::read(release.join(data::EXPECTED)).expect("a file")).expect("JSON");
    let printed = open_and_restore(&release, |node| {
        assert_eq!(stored_services(node), recorded_services(&expected.objects));

        // The policy for the second listener stays with its hostname.
        let names = "--sni new.policy.test --sni www.policy.test --sni admin.policy.test";
        run(node, &format!("expose with-policy {names} --no-wait"));
        let read =
            |what: &str| serde_json::from_str::<Value>(&run(node, &format!("get {what} -o json"))).expect("JSON");
        let (gateway, policy) = (read("gateway with-policy"), read("clienttrafficpolicy admins-only"));
        let mut listeners = gateway["spec"]["listeners"].as_array().into_iter().flatten();
        let restricted = listeners.find(|listener| listener["name"] == policy["spec"]["targetRefs"][0]["sectionName"]);
        assert_eq!(restricted.expect("a listener")["hostname"], "admin.policy.test");
    });
    let named = Vec::from_iter(printed.lines().filter(|line| line.contains("as plain objects")));
    assert!(matches!(named[..], [line] if line.contains(STAYS_PLAIN)), "{printed}");
}

/// Checks a node that has opened a fixture's data directory, and one that has restored its backup. Returns the warnings of the restore.
fn open_and_restore(fixture: &Path, check: impl Fn(&Member)) -> String {
    let (addresses, directory) = (Addresses::claim(), tempfile::tempdir().expect("a directory"));
    let mut opened = Member::prepare(directory.path(), data::NODE, addresses.host(1));
    data::unpack(fixture, opened.data_dir());
    opened.start();
    check(&opened);
    opened.kill();

    let mut restored = Member::prepare(directory.path(), "restored", addresses.host(2));
    let paths = [fixture.join(data::BACKUP), opened.data_dir().join("identity")];
    let [backup, identity] = paths.map(|path| path.display().to_string());
    let mut restore = restored.command(&["restore", "--from", &backup, "--identity", &identity]);
    let output = restore.output().expect("a process");
    let printed = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{printed}");
    restored.start();
    check(&restored);
    printed
}

fn run(node: &Member, line: &str) -> String {
    node.guideway(&Vec::from_iter(line.split(' '))).expect(line)
}

/// The `spec` of each service of a node. Every object with the label of one must be its part.
fn stored_services(node: &Member) -> BTreeMap<String, Value> {
    let objects = data::objects(&node.api());
    for object in &objects {
        let metadata = &object["metadata"];
        let service = metadata["labels"]["guideway.dev/expose"].as_str();
        let owner = metadata["ownerReferences"][0]["name"].as_str();
        if service.is_some() {
            assert_eq!(owner, service.filter(|name| *name != STAYS_PLAIN), "{object}");
        }
    }
    specs_of_services(&objects)
}

fn specs_of_services(objects: &[Value]) -> BTreeMap<String, Value> {
    let services = objects.iter().filter(|object| data::is_service(object));
    let name = |service: &Value| service["metadata"]["name"].as_str().expect("a name").to_owned();
    services
        .map(|service| (name(service), service["spec"].clone()))
        .collect()
}

/// The services as the release showed them. It filled in the protocol, and overlooked what kubectl had added to a part.
fn recorded_services(objects: &[Value]) -> BTreeMap<String, Value> {
    let mut recorded = specs_of_services(objects);
    recorded.remove(STAYS_PLAIN);
    for spec in recorded.values_mut().filter_map(Value::as_object_mut) {
        spec.retain(|field, value| field != "protocol" || value == "UDP");
    }
    let spec = recorded.get_mut("with-kubectl").expect("a recorded service");
    let address: std::net::SocketAddr = serde_json::from_value(spec["endpoints"][0].clone()).expect("an address");
    spec["backend"] = json!({"endpoints": [{"ip": address.ip(), "port": address.port(), "maxConnections": 40}]});
    recorded
}
