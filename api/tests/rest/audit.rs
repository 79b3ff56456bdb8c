//! The audit log records writes, session closes and denials, but not successful reads.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use guideway_api::{AuditConfig, AuditLog, Limits, Transport};
use guideway_identity::ApiToken;
use hyper::Method;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::client::{Client, DEADLINE};
use crate::cluster::{MemoryCluster, ROOT, Server};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const SESSIONS: &str = "/apis/guideway.dev/v1alpha1/namespaces/default/sessions";
const CHANGE_SETS: &str = "/apis/guideway.dev/v1alpha1/namespaces/default/changesets";

fn map(value: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "m"}, "data": {"a": value}})
}

/// Stops the server and returns its audit log entries.
pub(crate) async fn lines(server: Server, path: &Path) -> Vec<Value> {
    server.stop().await;
    let text = std::fs::read_to_string(path).expect("the log is there");
    text.lines()
        .map(|line| serde_json::from_str(line).expect("JSON"))
        .collect()
}

/// A server whose audit log is this file.
pub(crate) async fn audited(path: &Path) -> (Server, Arc<MemoryCluster>) {
    audited_within(path, Limits::default()).await
}

async fn audited_within(path: &Path, limits: Limits) -> (Server, Arc<MemoryCluster>) {
    let audit = AuditLog::open(AuditConfig {
        path: path.to_owned(),
        max_bytes: 1 << 20,
        kept_files: 1,
        queue: 16,
        timeout: Duration::from_secs(30),
        node: "one".to_owned(),
    });
    let cluster = Arc::new(MemoryCluster::new());
    let audit = audit.expect("opened");
    let server = Server::with(Arc::clone(&cluster), limits, Transport::Plain, audit).await;
    (server, cluster)
}

#[tokio::test]
async fn write_entries_have_user_source_and_versions() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("audit.log");
    let (server, _) = audited(&path).await;
    let root = Client::new(server.address);
    let created = root.post(MAPS, &map("1")).await.expect(201);
    root.get(MAPS).await.expect(200);
    root.post(MAPS, &map("1")).await.expect(409);
    let mut changed = created.clone();
    changed["data"]["a"] = json!("2");
    let json = [("content-type", "application/json")];
    let object = format!("{MAPS}/m");
    let updated = root
        .send(Method::PUT, &object, &json, changed.to_string())
        .await
        .expect(200);
    root.send(Method::DELETE, &format!("{object}?dryRun=All"), &[], "")
        .await
        .expect(200);
    root.send(Method::DELETE, &object, &[], "").await.expect(200);
    let lines = lines(server, &path).await;
    let version = |object: &Value| {
        let text = object["metadata"]["resourceVersion"].as_str().expect("text");
        text.parse::<u64>().expect("a number")
    };
    let (first, second) = (version(&created), version(&updated));
    let short: Vec<Value> = lines
        .iter()
        .map(|line| {
            json!([
                line["verb"],
                line["outcome"],
                line["code"],
                line["before"],
                line["after"]
            ])
        })
        .collect();
    assert_eq!(
        short,
        [
            json!(["create", "done", 201, null, first]),
            json!(["create", "failed", 409, null, null]),
            json!(["update", "done", 200, first, second]),
            json!(["delete", "done", 200, second, second + 1]),
        ]
    );
    let line = &lines[0];
    for (field, value) in [
        ("event", "write"),
        ("node", "one"),
        ("user", "root"),
        ("resource", "configmaps"),
        ("namespace", "default"),
        ("name", "m"),
    ] {
        assert_eq!(line[field], value, "{line}");
    }
    assert!(
        line["source"].as_str().expect("an address").starts_with("127.0.0.1:"),
        "{line}"
    );
    assert!(line["index"].is_u64() && line["time"].is_string(), "{line}");
}

#[tokio::test]
async fn auth_failures_are_logged_without_secrets() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("audit.log");
    let (server, cluster) = audited(&path).await;
    let token = ApiToken::create().expect("random bytes");
    cluster.token(&token, "jane", &["team"], "2999-01-01T00:00:00Z");
    let jane = Client::signed_in(server.address, &token);
    jane.get("/api/v1/namespaces/default/secrets/s").await.expect(403);
    jane.get("/metrics").await.expect(403);
    let unknown = ApiToken::create().expect("random bytes");
    Client::signed_in(server.address, &unknown)
        .get("/api")
        .await
        .expect(401);
    let lines = lines(server, &path).await;
    let short: Vec<Value> = lines
        .iter()
        .map(|line| json!([line["event"], line["user"], line["code"], line["token"]]))
        .collect();
    assert_eq!(
        short,
        [
            json!(["refused", "jane", 403, token.id()]),
            json!(["refused", "jane", 403, token.id()]),
            json!(["sign-in-failed", "system:anonymous", 401, null]),
        ]
    );
    let message = lines[2]["message"].as_str().expect("text");
    assert!(message.contains(unknown.id()), "{message}");
    let text = std::fs::read_to_string(&path).expect("read");
    for token in [&token, &unknown] {
        let secret = token.text().rsplit('_').next().expect("a secret").to_owned();
        assert!(!text.contains(&secret));
    }
}

#[tokio::test]
async fn rejected_values_are_not_logged() {
    const SECRET: &str = "hunter2";
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("audit.log");
    let (server, _) = audited(&path).await;
    let root = Client::new(server.address);
    let group = "/apis/guideway.dev/v1alpha1";
    let object = |kind: &str, spec: Value| json!({"apiVersion": "guideway.dev/v1alpha1", "kind": kind, "metadata": {"name": "x"}, "spec": spec});
    let headers = json!([{"name": "Authorization", "value": format!("Bearer {SECRET}\n")}]);
    let check = json!({"active": {"type": "HTTP", "http": {"path": "/", "headers": headers}}});
    let backend = object(
        "Backend",
        json!({"endpoints": [{"ip": "10.0.0.1", "port": 80}], "healthCheck": check}),
    );
    let url = format!("https://user:{SECRET}@login.example.com");
    let provider = object("OIDCProvider", json!({"issuerURL": url, "clientID": "guideway"}));
    let mut bad_key = map("");
    bad_key["data"] = json!({format!("password: {SECRET}"): ""});
    let mut unknown_field = map("");
    unknown_field[SECRET] = json!(1);
    let changes = object("ChangeSet", json!({"objects": [backend]}));
    for (path, body) in [
        (format!("{group}/namespaces/default/backends"), backend),
        (format!("{group}/oidcproviders"), provider),
        (MAPS.to_owned(), bad_key),
        (format!("{MAPS}?fieldValidation=Strict"), unknown_field),
        (CHANGE_SETS.to_owned(), changes),
    ] {
        assert_eq!(root.post(&path, &body).await.json()["status"], "Failure", "{path}");
    }
    root.post(MAPS, &map("")).await.expect(201);
    let test = json!([{"op": "test", "path": format!("/data/{SECRET}"), "value": SECRET}]);
    let patched = root.patch("json", &format!("{MAPS}/m"), &test).await;
    patched.expect(422);
    let lines = lines(server, &path).await;
    assert_eq!(lines.len(), 7, "{lines:?}");
    assert_eq!(lines[1]["message"], "Invalid: spec.issuerURL: FieldValueInvalid");
    assert!(!json!(lines).to_string().contains(SECRET), "{lines:?}");
}

#[tokio::test]
async fn provider_whose_groups_would_be_tenants_is_refused() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("audit.log");
    let (server, _) = audited(&path).await;
    let root = Client::new(server.address);
    for (name, prefix, code) in [
        ("a", json!("tenant:"), 422),
        ("tenant", Value::Null, 422),
        ("tenant", json!("sso:"), 201),
    ] {
        let spec = json!({"issuerURL": "https://127.0.0.1", "clientID": "guideway", "groupsPrefix": prefix});
        let provider = json!({"apiVersion": "guideway.dev/v1alpha1", "kind": "OIDCProvider", "metadata": {"name": name}, "spec": spec});
        (root.post("/apis/guideway.dev/v1alpha1/oidcproviders", &provider).await).expect(code);
    }
    let lines = lines(server, &path).await;
    assert_eq!(lines[0]["message"], "Invalid: spec.groupsPrefix: FieldValueInvalid");
}

#[tokio::test]
async fn session_closes_are_logged() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("audit.log");
    let (server, _) = audited(&path).await;
    let root = Client::new(server.address);
    root.send(Method::DELETE, SESSIONS, &[], "").await.expect(200);
    root.send(Method::DELETE, &format!("{SESSIONS}/not-there"), &[], "")
        .await
        .expect(404);
    let lines = lines(server, &path).await;
    let short: Vec<Value> = lines
        .iter()
        .map(|line| json!([line["verb"], line["resource"], line["outcome"], line["code"]]))
        .collect();
    assert_eq!(
        short,
        [
            json!(["deletecollection", "sessions.guideway.dev", "done", 200]),
            json!(["delete", "sessions.guideway.dev", "failed", 404]),
        ]
    );
}

#[tokio::test]
async fn client_disconnect_logs_unknown_outcome() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("audit.log");
    let (server, cluster) = audited(&path).await;
    cluster.hangs.send_replace(true);
    let set = json!({"apiVersion": "guideway.dev/v1alpha1", "kind": "ChangeSet", "metadata": {},
                     "spec": {"objects": [map("2")]}});
    for (method, path, body) in [
        ("POST", MAPS, map("1").to_string()),
        ("POST", CHANGE_SETS, set.to_string()),
        ("DELETE", SESSIONS, String::new()),
    ] {
        let request = format!(
            "{method} {path} HTTP/1.1\r\nhost: one\r\nauthorization: Bearer {}\r\n\
             content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
            ROOT.text(),
            body.len()
        );
        let mut stream = TcpStream::connect(server.address).await.expect("connected");
        stream.write_all(request.as_bytes()).await.expect("sent");
        while cluster.hangs.receiver_count() == 0 {
            tokio::task::yield_now().await;
        }
        drop(stream);
        // Wait until the server has cancelled the request.
        timeout(DEADLINE, cluster.hangs.closed())
            .await
            .expect("the request is cancelled");
    }
    let lines = lines(server, &path).await;
    let short: Vec<Value> = lines
        .iter()
        .map(|line| json!([line["event"], line["verb"], line["resource"], line["outcome"]]))
        .collect();
    assert_eq!(
        short,
        [
            json!(["write", "create", "configmaps", "unknown"]),
            json!(["write", "create", "configmaps", "unknown"]),
            json!(["write", "deletecollection", "sessions.guideway.dev", "unknown"]),
        ]
    );
}

#[tokio::test]
async fn timed_out_write_is_logged_once() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("audit.log");
    let limits = Limits {
        request_timeout: Duration::from_millis(500),
        ..Limits::default()
    };
    let (server, cluster) = audited_within(&path, limits).await;
    cluster.hangs.send_replace(true);
    Client::new(server.address).post(MAPS, &map("1")).await.expect(504);
    let lines = lines(server, &path).await;
    let outcomes: Vec<&Value> = lines.iter().map(|line| &line["outcome"]).collect();
    assert_eq!(outcomes, ["unknown"]);
}

#[tokio::test]
async fn body_timeouts_are_rate_limited_failures() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("audit.log");
    let limits = Limits {
        request_timeout: Duration::from_millis(20),
        ..Limits::default()
    };
    let (server, cluster) = audited_within(&path, limits).await;
    let token = ApiToken::create().expect("random bytes");
    // Jane has no roles.
    cluster.token(&token, "jane", &[], "2999-01-01T00:00:00Z");
    let head = format!(
        "POST {CHANGE_SETS} HTTP/1.1\r\nhost: one\r\nauthorization: Bearer {}\r\n\
         content-type: application/json\r\ncontent-length: 100\r\n\r\n",
        token.text()
    );
    for _ in 0..60 {
        let mut stream = TcpStream::connect(server.address).await.expect("connected");
        stream.write_all(head.as_bytes()).await.expect("sent");
        let mut response = [0; 12];
        let read = timeout(DEADLINE, stream.read_exact(&mut response)).await;
        read.expect("in time").expect("a response");
        assert_eq!(&response, b"HTTP/1.1 504");
    }
    let lines = lines(server, &path).await;
    let (last, written) = lines.split_last().expect("lines");
    assert!(written.iter().all(|line| line["outcome"] == "failed"), "{written:?}");
    assert_eq!(last["leftOut"], 60 - written.len());
}

#[tokio::test]
async fn denial_flood_does_not_displace_writes() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("audit.log");
    let (server, cluster) = audited(&path).await;
    let token = ApiToken::create().expect("random bytes");
    cluster.token(&token, "jane", &[], "2999-01-01T00:00:00Z");
    let (root, jane) = (Client::new(server.address), Client::signed_in(server.address, &token));
    let long = "x".repeat(10_000);
    for number in 0..60 {
        jane.get(&format!("{MAPS}/{long}")).await.expect(403);
        let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": format!("m{number}")}});
        root.post(MAPS, &map).await.expect(201);
    }
    let lines = lines(server, &path).await;
    let done = lines.iter().filter(|line| line["outcome"] == "done");
    assert_eq!(done.count(), 60, "writes are never dropped");
    let refused: Vec<&Value> = lines.iter().filter(|line| line["event"] == "refused").collect();
    assert!(refused.len() < 60, "{}", refused.len());
    let name = refused[0]["name"].as_str().expect("text");
    assert!(name.ends_with("xxx... (cut: 10000 bytes)"), "{name}");
    assert!(refused.iter().all(|line| line.to_string().len() < 2000));
    let last = lines.last().expect("lines");
    assert_eq!(
        (&last["event"], &last["user"], &last["source"]),
        (&json!("left-out"), &json!("jane"), &json!("127.0.0.1"))
    );
    assert_eq!(last["leftOut"], 60 - refused.len());
}
