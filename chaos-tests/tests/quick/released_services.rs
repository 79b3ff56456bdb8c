//! Promise: the services of 0.6.0, which exist only as their parts, can be read and changed before finalizing. Finalizing stores them
//! with the same parts, and closes no connection.

use std::collections::BTreeMap;

use guideway_chaos_tests::member::Member;
use guideway_chaos_tests::released::data;
use guideway_chaos_tests::workload::traffic::Session;
use guideway_chaos_tests::{Addresses, Endpoint, repository, wait};
use serde_json::{Value, json};

/// Its route has a second Backend, which no field of a service stands for.
const STAYS_PLAIN: &str = "with-canary";

/// The `spec` of each service among some objects.
fn services(objects: &[Value]) -> BTreeMap<String, Value> {
    let services = objects.iter().filter(|object| data::is_service(object));
    let name = |service: &Value| service["metadata"]["name"].as_str().expect("a name").to_owned();
    services
        .map(|service| (name(service), service["spec"].clone()))
        .collect()
}

/// The services as the release showed them. It filled in the protocol, and overlooked what kubectl had added to a part.
fn recorded_services(objects: &[Value]) -> BTreeMap<String, Value> {
    let mut recorded = services(objects);
    recorded.remove(STAYS_PLAIN);
    for spec in recorded.values_mut().filter_map(Value::as_object_mut) {
        spec.retain(|field, value| field != "protocol" || value == "UDP");
    }
    let spec = recorded.get_mut("with-kubectl").expect("a recorded service");
    let address: std::net::SocketAddr = serde_json::from_value(spec["endpoints"][0].clone()).expect("an address");
    spec["backend"] = json!({"endpoints": [{"ip": address.ip(), "port": address.port(), "maxConnections": 40}]});
    recorded
}

#[test]
fn services_come_through_finalizing() {
    let release = repository::root().join("chaos-tests/released/0.6.0");
    let expected: data::Expected =
        serde_json::from_slice(&std::fs::read(release.join(data::EXPECTED)).expect("a file")).expect("JSON");
    let (addresses, directory) = (Addresses::claim(), tempfile::tempdir().expect("a directory"));
    let mut node = Member::prepare(directory.path(), data::NODE, addresses.base());
    data::unpack(&release, node.data_dir());
    node.start();
    let api = node.api();
    let run = |line: &str| node.guideway(&Vec::from_iter(line.split(' '))).expect(line);
    assert_eq!(services(&data::objects(&api)), recorded_services(&expected.objects));

    let (server, port) = (Endpoint::start("red", addresses.endpoint(0)), addresses.free_port());
    let (to, address) = (server.address(), node.address());
    run(&format!("expose live --address {address} --port {port} --to {to}"));
    run("expose live --idle-timeout 2h");
    let mut session = Session::open((address, port).into(), addresses.client(0)).expect("a session");
    let (before, exported) = (data::objects(&api), run("export"));

    let preview = wait::until("a dry run", || node.guideway(&["cluster", "finalize", "--dry-run"]));
    let named = Vec::from_iter(preview.lines().filter(|line| line.starts_with("ExposedService ")));
    assert!(matches!(named[..], [line] if line.contains(STAYS_PLAIN)), "{preview}");
    run("cluster finalize --accept-changes");
    session.echo("still open").expect("an echo");

    data::assert_objects(&api, &before, |object| !data::is_built_in(object));
    let after = data::objects(&api);
    assert_eq!(services(&after), services(&before));
    for object in &after {
        let metadata = &object["metadata"];
        let service = metadata["labels"]["guideway.dev/expose"].as_str();
        let owner = metadata["ownerReferences"][0]["name"].as_str();
        if service.is_some() {
            assert_eq!(owner, service.filter(|name| *name != STAYS_PLAIN), "{object}");
        }
    }
    assert_eq!(run("export"), exported);

    // The policy for the second listener stays with its hostname.
    run("expose with-policy --sni new.policy.test --sni www.policy.test --sni admin.policy.test --no-wait");
    let read = |what: &str| serde_json::from_str::<Value>(&run(&format!("get {what} -o json"))).expect("JSON");
    let (gateway, policy) = (read("gateway with-policy"), read("clienttrafficpolicy admins-only"));
    let mut listeners = gateway["spec"]["listeners"].as_array().into_iter().flatten();
    let restricted = listeners.find(|listener| listener["name"] == policy["spec"]["targetRefs"][0]["sectionName"]);
    assert_eq!(restricted.expect("a listener")["hostname"], "admin.policy.test");
}
