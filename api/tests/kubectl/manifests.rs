//! Manifests as they come from a Kubernetes cluster: lists, exports, kinds that a load balancer does not have.

use super::harness::{Kubectl, MANIFESTS, manifest, path};

/// Valid only in `v1alpha2`, where hostnames are optional.
const OLD_ROUTE: &str = "
apiVersion: gateway.networking.k8s.io/v1alpha2
kind: TLSRoute
metadata: {name: old}
spec:
  parentRefs: [{name: edge}]
  rules: [{backendRefs: [{name: postgres, port: 5432}]}]
";

const LOAD_BALANCER: &str = "
apiVersion: guideway.dev/v1alpha1
kind: IPAddressPool
metadata: {name: routed}
spec: {addresses: [198.51.100.0/28], announce: None}
---
apiVersion: v1
kind: Service
metadata: {name: public}
spec: {type: LoadBalancer, ports: [{port: 53}]}
";

async fn succeeds(kubectl: &Kubectl, arguments: &[&str]) -> String {
    let output = kubectl.run(arguments).await;
    assert!(
        output.status.success(),
        "{arguments:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).expect("UTF-8")
}

#[tokio::test]
async fn export_reapplies_and_multi_object_edit_works() {
    let kubectl = Kubectl::start().await;
    for text in [MANIFESTS, OLD_ROUTE, LOAD_BALANCER] {
        kubectl.ok(&["apply", "-f", path(&manifest(text))]).await;
    }
    let export = || async { manifest(&kubectl.ok(&["get", "all,ippool,clusterrole", "-o", "yaml"]).await) };
    let applied = succeeds(&kubectl, &["apply", "-f", path(&export().await)]).await;
    assert!(
        applied.contains("/old") && applied.contains("/service-public"),
        "{applied}"
    );
    succeeds(&kubectl, &["replace", "-f", path(&export().await)]).await;
    succeeds(
        &kubectl,
        &[
            "apply",
            "--server-side",
            "--force-conflicts",
            "-f",
            path(&export().await),
        ],
    )
    .await;
    kubectl.ok(&["label", "tlsroute/old", "kept=yes"]).await;
    let emptied = r#"{"spec": {"hostnames": ["10.0.0.1"]}}"#;
    let error = kubectl
        .fails(&["patch", "tlsroute/old", "--type=merge", "-p", emptied])
        .await;
    assert!(
        error.contains("cannot contain an IP"),
        "a new validation error is still rejected: {error}"
    );

    let mut edit = kubectl.command(&["edit", "gateway/edge", "tcproute/postgres", "service/postgres"]);
    let edited = edit
        .env("KUBE_EDITOR", "sed -i /port:/s/5432/5433/")
        .output()
        .await
        .expect("run");
    assert!(edited.status.success(), "{}", String::from_utf8_lossy(&edited.stderr));
    assert_eq!(
        kubectl.json(&["get", "gateway/edge"]).await["spec"]["listeners"][0]["port"],
        5433
    );
    assert_eq!(
        kubectl.json(&["get", "service/postgres"]).await["spec"]["ports"][0]["port"],
        5433
    );
}

#[tokio::test]
async fn a_list_is_applied_and_validated() {
    let kubectl = Kubectl::start().await;
    let list = |field: &str| {
        manifest(&format!(
            "apiVersion: v1\nkind: List\nitems:\n- apiVersion: guideway.dev/v1alpha1\n  kind: Backend\n  metadata: {{name: db}}\n  \
             spec: {{endpoints: [{{{field}: DB_1.Example.COM., port: 1}}, {{ip: '[2001:db8::1]', port: 1}}, {{hostname: 10.0.0.1, port: 1}}]}}"
        ))
    };
    let error = kubectl.fails(&["apply", "-f", path(&list("host"))]).await;
    assert!(error.contains("unknown field \"spec.endpoints[0].host\""), "{error}");
    kubectl.ok(&["apply", "-f", path(&list("hostname"))]).await;
    let endpoints = &kubectl.json(&["get", "backend/db"]).await["spec"]["endpoints"];
    assert_eq!(endpoints[0]["hostname"], "db_1.example.com");
    assert_eq!([&endpoints[1]["ip"], &endpoints[2]["ip"]], ["2001:db8::1", "10.0.0.1"]);
}

#[tokio::test]
async fn unsupported_kinds_do_not_block_others() {
    let kubectl = Kubectl::start().await;
    let foreign = [
        ("apps/v1", "Deployment"),
        ("v1", "ServiceAccount"),
        ("cert-manager.io/v1", "Certificate"),
        ("gateway.networking.k8s.io/v1", "HTTPRoute"),
    ];
    let documents = foreign.map(|(version, kind)| {
        format!("apiVersion: {version}\nkind: {kind}\nmetadata: {{name: x}}\nspec: {{}}\n---\n")
    });
    let error = kubectl
        .fails(&["apply", "-f", path(&manifest(&(documents.concat() + MANIFESTS)))])
        .await;
    for (_, kind) in foreign {
        assert!(error.contains(kind), "{kind}: {error}");
    }
    kubectl.ok(&["get", "-f", path(&manifest(MANIFESTS))]).await;
    let definitions = kubectl.ok(&["get", "crds"]).await;
    assert!(
        definitions.contains("tcproutes.gateway.networking.k8s.io"),
        "{definitions}"
    );
    assert!(!kubectl.ok(&["api-resources"]).await.contains("Deployment"));
}

#[tokio::test]
async fn prune_deletes_objects_missing_from_manifest() {
    let kubectl = Kubectl::start().await;
    let map =
        |name: &str| format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}, labels: {{app: db}}}}\n---\n");
    let prune = |text: String| async {
        succeeds(
            &kubectl,
            &["apply", "--prune", "-l", "app=db", "-f", path(&manifest(&{ text }))],
        )
        .await
    };
    prune(map("kept") + &map("dropped")).await;
    assert!(prune(map("kept")).await.contains("configmap/dropped pruned"));
    assert_eq!(
        kubectl.ok(&["get", "configmaps", "-o", "name"]).await,
        "configmap/kept\n"
    );
}
