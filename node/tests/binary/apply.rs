//! `guideway apply`: a directory of manifests carries traffic after one command, and a broken one changes nothing.

use guideway_chaos_tests::Addresses;
use serde_json::json;

use crate::node::{TestNode, echo};
use crate::process::{argument, expect, guideway};

#[tokio::test]
async fn directory_is_applied_atomically() {
    let block = Addresses::claim();
    let node = TestNode::new("solo", block.host(1), "shutdown.deadline = \"0s\"");
    expect(0, ["init", "--config", &node.config()]).await;
    let _process = node.run().await;
    let directory = tempfile::tempdir().expect("a directory");
    let write = |name: &str, text: &str| std::fs::write(directory.path().join(name), text).expect("written");
    let endpoint = echo().await;
    let backend = json!({
        "apiVersion": "guideway.dev/v1alpha1", "kind": "Backend", "metadata": {"name": "db", "namespace": "shop"},
        "spec": {"endpoints": [{"ip": endpoint.ip(), "port": endpoint.port()}]},
    });
    let port = node.listener().port();
    write(
        "1-namespace.yaml",
        "apiVersion: v1\nkind: Namespace\nmetadata: {name: shop}\n",
    );
    write("2-backend.json", &backend.to_string());
    write(
        "3-route.yaml",
        &format!(
            "apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {{name: edge}}
spec:
  gatewayClassName: guideway
  listeners: [{{name: db, protocol: TCP, port: {port}}}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: TCPRoute
metadata: {{name: db}}
spec:
  parentRefs: [{{name: edge}}]
  rules:
  - backendRefs: [{{group: guideway.dev, kind: Backend, name: db}}]
"
        ),
    );
    write("notes.txt", "no manifest");
    let (config, path) = (node.config(), argument(directory.path()));
    let apply = ["apply", "--config", &config, "-n", "shop", "-f", &path];

    let tried = expect(0, apply.iter().copied().chain(["--dry-run"])).await.0;
    assert_eq!(tried.matches(" created (server dry run)\n").count(), 4, "{tried}");
    write(
        "4-broken.yaml",
        "apiVersion: v1\nkind: Service\nmetadata: {name: web}\nspec: {ports: [{port: 0}]}\n",
    );
    let refused = guideway(apply).await;
    let stderr = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert_eq!(refused.status.code(), Some(6), "{stderr}");
    assert!(
        stderr.contains("4-broken.yaml, Service web: ") && stderr.contains("Nothing was applied"),
        "{stderr}"
    );
    std::fs::remove_file(directory.path().join("4-broken.yaml")).expect("removed");

    let (done, _) = expect(0, apply).await;
    let created = "namespace/shop created
backend.guideway.dev/db created
gateway.gateway.networking.k8s.io/edge created
tcproute.gateway.networking.k8s.io/db created
";
    assert_eq!(done, created, "the runs before have left nothing");
    node.session().await;
    let (again, _) = expect(0, apply).await;
    assert_eq!(again, created.replace("created", "unchanged"));
}
