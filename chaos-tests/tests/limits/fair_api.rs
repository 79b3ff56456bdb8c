//! Promise: one user's stalled uploads or watches leave room for other users and for administrators, and a namespace's
//! admin can hand on `view` and `edit`.

use std::io::{Read, Write};
use std::net::TcpStream;

use guideway_chaos_tests::http::{self, Response};
use guideway_chaos_tests::member::Member;
use guideway_chaos_tests::{Addresses, descriptors, manifest, wait};
use serde_json::{Value, json};

const SERVICES: &str = "/api/v1/namespaces/default/services";
const REVIEWS: &str = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
const BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings";

#[test]
fn users_share_the_api() {
    descriptors::allow_all();
    let (addresses, folder) = (Addresses::claim(), tempfile::tempdir().expect("a directory"));
    let mut node = Member::prepare(folder.path(), "one", addresses.base());
    node.set("api.plain_http = true");
    node.guideway(&["init"]).expect("a cluster");
    node.start();
    let [nobody, jane, viewer] = ["nobody", "jane", "viewer"].map(|name| User::new(&node, name));
    node.api().apply(&binding("jane", "admin"));
    node.api().apply(&binding("viewer", "view"));

    let upload = format!("POST {REVIEWS} HTTP/1.1\r\ncontent-length: 100");
    let _uploads: Vec<TcpStream> = (0..520).map(|_| nobody.open(&upload)).collect();
    let refusal = wait::until("the uploads have taken their slots", || {
        let answer = nobody.send("POST", REVIEWS, "{}");
        (answer.status == 429)
            .then(|| answer.text())
            .ok_or_else(|| answer.text())
    });
    assert_eq!(
        node.api()
            .create(&manifest::service("db", 80))
            .expect("an answer")
            .status,
        201
    );
    assert_eq!(jane.send("GET", SERVICES, "").status, 200);
    assert!(refusal.contains("reserved for other users"), "{refusal}");

    let watches: Vec<TcpStream> = std::iter::from_fn(|| viewer.watch()).collect();
    assert_eq!(watches.len(), 896, "half of what is not reserved");
    assert!(jane.watch().is_some());

    for role in ["view", "edit"] {
        let bound = jane.send("POST", BINDINGS, &binding("colleague", role).to_string());
        assert_eq!(bound.status, 201, "{}", bound.text());
    }
    assert_eq!(
        jane.send("POST", BINDINGS, &binding("colleague", "cluster-admin").to_string())
            .status,
        403
    );
}

struct User {
    server: String,
    authorization: String,
}

impl User {
    fn new(node: &Member, name: &str) -> User {
        let token = node.guideway(&["token", "create", name]).expect("a token");
        User {
            server: format!("{}:7443", node.address()),
            authorization: format!("Bearer {}", token.trim()),
        }
    }

    fn send(&self, method: &str, path: &str, body: &str) -> Response {
        let url = format!("http://{}{path}", self.server);
        http::send(method, &url, &[("authorization", &self.authorization)], body.as_bytes()).expect("an answer")
    }

    /// Sends the head of a request and leaves the connection open.
    fn open(&self, head: &str) -> TcpStream {
        let mut stream = TcpStream::connect(&self.server).expect("a connection");
        let head = format!("{head}\r\nhost: node\r\nauthorization: {}\r\n\r\n", self.authorization);
        stream.write_all(head.as_bytes()).expect("it is sent");
        stream
    }

    fn watch(&self) -> Option<TcpStream> {
        let mut stream = self.open(&format!("GET {SERVICES}?watch=true&resourceVersion=0 HTTP/1.1"));
        let mut status = [0; 12];
        stream.read_exact(&mut status).expect("a status line");
        status.ends_with(b"200").then_some(stream)
    }
}

fn binding(user: &str, role: &str) -> Value {
    json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding",
        "metadata": {"name": format!("{user}-{role}"), "namespace": "default"},
        "subjects": [{"kind": "User", "name": user}], "roleRef": {"kind": "ClusterRole", "name": role},
    })
}
