//! Promise: a session watch on one node reports each open and close on any node exactly once, with the close reason.
//! When a node is lost, it ends with 410 instead of omitting that node's sessions.

use guideway_chaos_tests::http::Watch;
use guideway_chaos_tests::workload::traffic::{Answer, Session};
use guideway_chaos_tests::{Cluster, Endpoint, manifest, wait};
use serde_json::Value;

const SESSIONS: &str = "/apis/guideway.dev/v1alpha1/sessions";

#[test]
#[expect(clippy::too_many_lines, reason = "one test scenario")]
fn watch_covers_sessions_of_all_nodes() {
    let mut cluster = Cluster::start();
    let endpoint = Endpoint::start("e0", cluster.addresses().endpoint(0));
    let port = cluster.free_port();
    let api = cluster.api(0);
    let gateway = manifest::gateway("watched", &[("main", port)]);
    api.apply(&gateway);
    api.apply(&manifest::backend("watched", &[endpoint.address()]));
    api.apply(&manifest::tcp_route_to_backend("watched", "watched", "main", "watched"));
    api.wait_condition(&gateway, "Programmed", "True");
    cluster.wait_traffic(&[0, 1, 2], port, "the endpoint", |answer| {
        matches!(answer, Answer::Label(_))
    });
    // The probe connections must have closed before the list.
    wait::until("no session lives", || match api.list(SESSIONS, 100) {
        Ok(sessions) if sessions.is_empty() => Ok(()),
        other => Err(format!("{other:?}")),
    });
    let list = api.get(SESSIONS).expect("an answer").json();
    let version = list["metadata"]["resourceVersion"]
        .as_str()
        .expect("a version")
        .to_owned();

    // Opened between the list and the watch, one through each node.
    let sessions: Vec<Session> = (0..3).map(|index| open(&cluster, index, port)).collect();
    let query = format!("watch=true&resourceVersion={version}&fieldSelector=spec.listener.name%3Dmain");
    let mut watch = Watch::open(&api.url(&format!("{SESSIONS}?{query}"))).expect("a watch");
    let opened: Vec<Value> = (0..3).map(|_| expect(&mut watch, "ADDED")).collect();
    let mut nodes: Vec<&str> = opened.iter().map(|object| field(object, "/spec/node")).collect();
    nodes.sort_unstable();
    nodes.dedup();
    assert_eq!(nodes.len(), 3, "one session on each node: {opened:?}");
    for object in &opened {
        assert_eq!(field(object, "/spec/endpoint"), endpoint.address().to_string());
    }

    // One is killed, the others end.
    let killed = name(&opened[1]);
    let path = format!("/apis/guideway.dev/v1alpha1/namespaces/default/sessions/{killed}");
    let answer = cluster.api(2).send_as("DELETE", &path, "application/json", b"");
    let answer = answer.expect("an answer");
    assert!(answer.is_success(), "{}", answer.text());
    let closed = expect(&mut watch, "DELETED");
    assert_eq!(
        (name(&closed), field(&closed, "/status/closeReason")),
        (killed, "killed")
    );
    drop(sessions);
    let mut ended: Vec<Value> = (0..2).map(|_| expect(&mut watch, "DELETED")).collect();
    ended.sort_by_key(|object| name(object).to_owned());
    let mut expected = vec![name(&opened[0]), name(&opened[2])];
    expected.sort_unstable();
    assert_eq!(ended.iter().map(name).collect::<Vec<_>>(), expected);

    // A watch that resumes on another node after the kill gets only later events.
    let after = field(&closed, "/metadata/resourceVersion");
    let query = format!("watch=true&resourceVersion={after}");
    let mut resumed = Watch::open(&cluster.api(1).url(&format!("{SESSIONS}?{query}"))).expect("a watch");
    let mut again: Vec<Value> = (0..2).map(|_| expect(&mut resumed, "DELETED")).collect();
    again.sort_by_key(|object| name(object).to_owned());
    assert_eq!(again.iter().map(name).collect::<Vec<_>>(), expected);

    cluster.kill(2);
    for watch in [&mut watch, &mut resumed] {
        let event = watch.event().expect("an event");
        assert_eq!(
            (&event["type"], &event["object"]["code"]),
            (&"ERROR".into(), &410.into()),
            "{event}"
        );
        watch.event().expect_err("the watch ends with it");
    }
    // After a relist, the watch covers the remaining nodes.
    let (mut watch, session) = wait::until("a watch without the lost node", || {
        let list = cluster.api(0).get(SESSIONS).map_err(|error| error.to_string())?;
        let warning = list.header("warning").unwrap_or_default();
        assert!(
            warning.contains("node-3"),
            "the list does not name the lost node: {warning}"
        );
        let version = field(&list.json(), "/metadata/resourceVersion").to_owned();
        let url = cluster
            .api(0)
            .url(&format!("{SESSIONS}?watch=true&resourceVersion={version}"));
        let mut watch = Watch::open(&url).map_err(|error| error.to_string())?;
        let session = open(&cluster, 1, port);
        let event = watch.event().map_err(|error| error.to_string())?;
        match event["type"].as_str() {
            Some("ADDED") => Ok((watch, session)),
            _ => Err(event.to_string()),
        }
    });
    drop(session);
    expect(&mut watch, "DELETED");
}

fn open(cluster: &Cluster, index: usize, port: u16) -> Session {
    Session::open(cluster.listener(index, port), cluster.addresses().client(1)).expect("a session opens")
}

/// The object of the next event, which must be of this type.
fn expect(watch: &mut Watch, kind: &str) -> Value {
    let mut event = watch.event().expect("an event");
    assert_eq!(event["type"], kind, "{event}");
    event["object"].take()
}

fn name(object: &Value) -> &str {
    field(object, "/metadata/name")
}

fn field<'a>(object: &'a Value, pointer: &str) -> &'a str {
    let text = object.pointer(pointer).and_then(Value::as_str);
    text.unwrap_or_else(|| panic!("no {pointer}: {object}"))
}
