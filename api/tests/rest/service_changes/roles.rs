//! A rule on `exposedservices` grants its verb, and the permissions on the parts grant what the parts allow.

use guideway_identity::ApiToken;
use serde_json::{Value, json};

use super::{NAMESPACE, apply, assert_refused, patch, path, roll_back, service, start};
use crate::cluster::Server;
use crate::rest::client::Client;

const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/default";

async fn user_with(server: &Server, granter: &Client, name: &str, role: Value) -> Client {
    let binding = json!({"metadata": {"name": name}, "subjects": [{"kind": "User", "name": name}], "roleRef": role});
    granter
        .post(&format!("{RBAC}/rolebindings"), &binding)
        .await
        .expect(201);
    let token = ApiToken::create().expect("random bytes");
    server.cluster.token(&token, name, &[], "2999-01-01T00:00:00Z");
    Client::signed_in(server.address, &token)
}

#[tokio::test]
async fn a_namespace_administrator_grants_one_service() {
    let (_cluster, server, root) = start().await;
    apply(&root, &service("web", &json!({}))).await.expect(201);
    apply(&root, &service("db", &json!({"ports": [81]}))).await.expect(201);
    let admin = user_with(&server, &root, "admin", json!({"kind": "ClusterRole", "name": "admin"})).await;
    let rule = json!({"verbs": ["patch"], "apiGroups": ["guideway.dev"], "resources": ["exposedservices"], "resourceNames": ["web", "new"]});
    let role = json!({"metadata": {"name": "web"}, "rules": [rule]});
    admin.post(&format!("{RBAC}/roles"), &role).await.expect(201);
    let deployer = user_with(&server, &admin, "deployer", json!({"kind": "Role", "name": "web"})).await;

    patch(&deployer, "web", json!({"allow": ["10.1.0.0/16"], "ports": [80, 82]}))
        .await
        .expect(200);
    patch(&deployer, "web", json!({"allow": null})).await.expect(200);
    for response in [
        patch(&deployer, "db", json!({"idleTimeout": "5m"})).await,
        patch(&deployer, "new", json!({"ports": [83], "endpoints": ["10.0.0.1"]})).await,
        deployer.delete(&path("web")).await,
    ] {
        assert_refused(&response, 403, "exposedservices");
        assert!(!response.text.contains("gateways"), "{}", response.text);
    }
    deployer.get(&format!("{NAMESPACE}/backends/web")).await.expect(403);
}

#[tokio::test]
async fn a_maintainer_changes_weights_and_undoes_that() {
    let (_cluster, server, root) = start().await;
    apply(&root, &service("web", &json!({"endpoints": ["10.0.0.1", "10.0.0.2"]})))
        .await
        .expect(201);
    let maintainer = user_with(
        &server,
        &root,
        "maintainer",
        json!({"kind": "ClusterRole", "name": "maintainer"}),
    )
    .await;
    patch(&maintainer, "web", json!({"weights": {"10.0.0.1": 3}}))
        .await
        .expect(200);
    let refused = patch(&maintainer, "web", json!({"allow": ["10.1.0.0/16"]})).await;
    assert_refused(&refused, 403, "exposedservices.guideway.dev \"web\" is forbidden");
    roll_back(&maintainer, json!({})).await.expect(201);
    assert_eq!(root.get(&path("web")).await.expect(200)["spec"].get("weights"), None);
}
