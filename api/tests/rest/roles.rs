//! Every verb of every resource, as discovery lists them, by role and namespace. A resource that is new must be added
//! to [`ROWS`], or the test fails.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use guideway_api::Limits;
use guideway_identity::ApiToken;
use hyper::Method;
use serde_json::{Value, json};

use super::client::Client;
use crate::cluster::{MemoryCluster, Server};

/// The built-in roles.
const ROLES: [&str; 5] = ["cluster-admin", "admin", "edit", "view", "operator"];

const READ: &[&str] = &["get", "list", "watch"];

/// The roles that may read and write a resource, by their initials in [`ROLES`].
struct Row {
    resource: &'static str,
    read: &'static str,
    write: &'static str,
}

const fn row(resource: &'static str, read: &'static str, write: &'static str) -> Row {
    Row { resource, read, write }
}

const ROWS: &[Row] = &[
    row("namespaces", "caevo", "c"),
    row("services", "caevo", "cae"),
    row("secrets", "cae", "cae"),
    row("configmaps", "caevo", "cae"),
    row("endpoints", "caevo", "cae"),
    row("resourcequotas", "caevo", "c"),
    row("exposurepolicies.guideway.dev", "caevo", "c"),
    row("customresourcedefinitions.apiextensions.k8s.io", "*", ""),
    row("events", "caevo", ""),
    row("exposedservices.guideway.dev", "caevo", "cae"),
    row("effectivepolicies.guideway.dev", "caevo", ""),
    row("problems.guideway.dev", "caevo", ""),
    // What is written is the subresource `drain`.
    row("servers.guideway.dev", "caevo", "caeo"),
    row("endpointslices.discovery.k8s.io", "caevo", "cae"),
    row("gatewayclasses.gateway.networking.k8s.io", "caevo", "c"),
    row("gateways.gateway.networking.k8s.io", "caevo", "cae"),
    row("listenersets.gateway.networking.k8s.io", "caevo", "cae"),
    row("tcproutes.gateway.networking.k8s.io", "caevo", "cae"),
    row("udproutes.gateway.networking.k8s.io", "caevo", "cae"),
    row("tlsroutes.gateway.networking.k8s.io", "caevo", "cae"),
    row("referencegrants.gateway.networking.k8s.io", "caevo", "cae"),
    row("backendtlspolicies.gateway.networking.k8s.io", "caevo", "cae"),
    row("backends.guideway.dev", "caevo", "cae"),
    row("clienttrafficpolicies.guideway.dev", "caevo", "cae"),
    row("backendtrafficpolicies.guideway.dev", "caevo", "cae"),
    row("acmecertificates.guideway.dev", "caevo", "cae"),
    row("acmeissuers.guideway.dev", "caevo", "c"),
    row("drains.guideway.dev", "caevo", "co"),
    row("bans.guideway.dev", "caevo", "co"),
    row("rebalances.guideway.dev", "caevo", "cao"),
    row("kubernetessources.guideway.dev", "caevo", "c"),
    row("ipaddresspools.guideway.dev", "caevo", "c"),
    // `operator` may change them, which moves them, and neither create nor delete them.
    row("floatingaddresses.guideway.dev", "caevo", "c"),
    row("apitokens.guideway.dev", "c", "c"),
    row("oidcproviders.guideway.dev", "c", "c"),
    row("nodes.guideway.dev", "caevo", ""),
    row("auditrecords.guideway.dev", "c", ""),
    row("sessions.guideway.dev", "caevo", "cao"),
    row("pins.guideway.dev", "caevo", ""),
    row("sessiongroups.guideway.dev", "caevo", ""),
    row("pools.guideway.dev", "caevo", ""),
    row("trafficstats.guideway.dev", "caevo", ""),
    row("certificates.guideway.dev", "caevo", ""),
    row("closedsessions.guideway.dev", "caevo", ""),
    row("endpointhealths.guideway.dev", "caevo", ""),
    row("routereviews.guideway.dev", "", "caevo"),
    row("poolreviews.guideway.dev", "", "caevo"),
    row("switchovers.guideway.dev", "", "cao"),
    row("roles.rbac.authorization.k8s.io", "ca", "ca"),
    row("rolebindings.rbac.authorization.k8s.io", "ca", "ca"),
    row("clusterroles.rbac.authorization.k8s.io", "c", "c"),
    row("clusterrolebindings.rbac.authorization.k8s.io", "c", "c"),
    row("subjectaccessreviews.authorization.k8s.io", "", "c"),
    row("localsubjectaccessreviews.authorization.k8s.io", "", "c"),
    // Open to every authenticated user: self reviews, and kinds that authorize each object separately.
    row("packettraces.guideway.dev", "", "*"),
    row("changesets.guideway.dev", "", "*"),
    row("revisions.guideway.dev", "*", ""),
    row("rollbacks.guideway.dev", "", "*"),
    row("confirmations.guideway.dev", "", "*"),
    row("rolloutreviews.guideway.dev", "", "*"),
    row("selfsubjectaccessreviews.authorization.k8s.io", "", "*"),
    row("selfsubjectrulesreviews.authorization.k8s.io", "", "*"),
    row("selfsubjectreviews.authentication.k8s.io", "", "*"),
];

/// A resource from discovery.
struct Listed {
    group_version: String,
    /// `plural.group`, without a sub-resource.
    qualified: String,
    plural: String,
    subresource: Option<String>,
    namespaced: bool,
    verbs: Vec<String>,
}

/// A user with at most one role.
struct TestUser {
    name: String,
    token: ApiToken,
    /// Index into [`ROLES`].
    role: Option<usize>,
    /// The binding's namespace; `None` for cluster-wide.
    only_in: Option<&'static str>,
}

#[tokio::test(flavor = "multi_thread")]
async fn every_verb_by_role_and_namespace() {
    let cluster = Arc::new(MemoryCluster::new());
    let server = Server::serving(Arc::clone(&cluster), Limits::default()).await;
    let root = Client::new(server.address);
    for name in ["shop", "bank"] {
        let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
        root.post("/api/v1/namespaces", &namespace).await.expect(201);
    }
    let test_users = test_users(&cluster, &root).await;
    let listed = listed(&root).await;
    let rows: BTreeMap<&str, &Row> = ROWS.iter().map(|row| (row.resource, row)).collect();
    let served: BTreeSet<&str> = listed.iter().map(|listed| listed.qualified.as_str()).collect();
    assert_eq!(
        served,
        rows.keys().copied().collect(),
        "ROWS matches the served resources"
    );
    let mut wrong = Vec::new();
    let mut sent = 0;
    for test_user in &test_users {
        let client = Client::signed_in(server.address, &test_user.token);
        for listed in &listed {
            for verb in &listed.verbs {
                for namespace in scopes(listed, verb) {
                    let expected = is_allowed(test_user, rows[listed.qualified.as_str()], listed, verb, namespace);
                    let (code, denied) = send_request(&client, listed, verb, namespace).await;
                    sent += 1;
                    if verb == "list" && can_list(&client, listed, namespace).await == denied {
                        wrong.push(format!(
                            "can-i disagrees for {} on {}",
                            test_user.name, listed.qualified
                        ));
                    }
                    if denied == expected || code == 401 {
                        let scope = namespace.unwrap_or("the cluster");
                        wrong.push(format!(
                            "{} {verb} {} ({:?}) in {scope}: {code}",
                            test_user.name, listed.qualified, listed.subresource
                        ));
                    }
                }
            }
        }
    }
    assert!(
        wrong.is_empty(),
        "{} of {sent} responses are wrong: {wrong:#?}",
        wrong.len()
    );
    assert!(sent > 3000, "{sent}");
    assert_anonymous_is_rejected(server.address, &listed).await;
}

/// Returns the answer of `auth can-i`. In a namespace, `auth can-i --list` must give the same answer.
async fn can_list(client: &Client, listed: &Listed, namespace: Option<&str>) -> bool {
    let group = listed.group_version.rsplit_once('/').map_or("", |(group, _)| group);
    let review = async |kind: &str, spec: Value| {
        let path = format!("/apis/authorization.k8s.io/v1/{}s", kind.to_lowercase());
        let body = json!({"apiVersion": "authorization.k8s.io/v1", "kind": kind, "spec": spec});
        client.post(&path, &body).await.expect(201)["status"].clone()
    };
    let action =
        json!({"verb": "list", "group": group, "resource": listed.plural, "namespace": namespace.unwrap_or("")});
    let is_allowed = review("SelfSubjectAccessReview", json!({"resourceAttributes": action})).await["allowed"] == true;
    if let Some(namespace) = namespace {
        let status = review("SelfSubjectRulesReview", json!({"namespace": namespace})).await;
        let has = |list: &Value, name: &str| {
            list.as_array()
                .into_iter()
                .flatten()
                .any(|one| one == name || one == "*")
        };
        let mut rules = status["resourceRules"].as_array().into_iter().flatten();
        let is_listed = rules.any(|rule| {
            has(&rule["verbs"], "list") && has(&rule["apiGroups"], group) && has(&rule["resources"], &listed.plural)
        });
        assert_eq!(is_listed, is_allowed, "{}", listed.qualified);
    }
    is_allowed
}

/// Creates a namespaced and a cluster-wide user for each role, and one user without a role.
async fn test_users(cluster: &MemoryCluster, root: &Client) -> Vec<TestUser> {
    let mut test_users = Vec::new();
    for (role, name) in ROLES.iter().enumerate() {
        for only_in in [None, Some("shop")] {
            let user = format!("{name}-{}", only_in.unwrap_or("everywhere"));
            let kind = if only_in.is_some() {
                "RoleBinding"
            } else {
                "ClusterRoleBinding"
            };
            let binding = json!({
                "apiVersion": "rbac.authorization.k8s.io/v1",
                "kind": kind,
                "metadata": { "name": user },
                "subjects": [{ "kind": "User", "name": user }],
                "roleRef": { "kind": "ClusterRole", "name": name },
            });
            let path = match only_in {
                Some(namespace) => format!("/apis/rbac.authorization.k8s.io/v1/namespaces/{namespace}/rolebindings"),
                None => "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings".to_owned(),
            };
            root.post(&path, &binding).await.expect(201);
            test_users.push(test_user(cluster, &user, Some(role), only_in));
        }
    }
    test_users.push(test_user(cluster, "jane", None, None));
    test_users
}

fn test_user(cluster: &MemoryCluster, user: &str, role: Option<usize>, only_in: Option<&'static str>) -> TestUser {
    let token = ApiToken::create().expect("random bytes");
    cluster.token(&token, user, &[], "2999-01-01T00:00:00Z");
    TestUser {
        name: user.to_owned(),
        token,
        role,
        only_in,
    }
}

/// All resources in discovery, in their preferred versions.
async fn listed(root: &Client) -> Vec<Listed> {
    let mut versions = vec!["v1".to_owned()];
    let groups = root.get("/apis").await.expect(200);
    for group in groups["groups"].as_array().expect("groups") {
        versions.push(
            group["preferredVersion"]["groupVersion"]
                .as_str()
                .expect("text")
                .to_owned(),
        );
    }
    let mut all = Vec::new();
    for group_version in versions {
        let list = root.get(&format!("/{}", base(&group_version))).await.expect(200);
        for resource in list["resources"].as_array().expect("resources") {
            let name = resource["name"].as_str().expect("text");
            let plural = name.split('/').next().expect("a part");
            let qualified = match group_version.split_once('/') {
                Some((group, _)) => format!("{plural}.{group}"),
                None => plural.to_owned(),
            };
            let verbs = resource["verbs"].as_array().expect("verbs").iter();
            all.push(Listed {
                group_version: group_version.clone(),
                qualified,
                plural: plural.to_owned(),
                subresource: name.split_once('/').map(|(_, part)| part.to_owned()),
                namespaced: resource["namespaced"] == true,
                verbs: verbs.map(|verb| verb.as_str().expect("text").to_owned()).collect(),
            });
        }
    }
    // Workload kinds are known by name only.
    all.retain(|listed| !listed.verbs.is_empty());
    all
}

fn base(group_version: &str) -> String {
    let root = if group_version.contains('/') { "apis" } else { "api" };
    format!("{root}/{group_version}")
}

/// The scopes in which to test a verb. `None` is all namespaces, or cluster scope.
fn scopes(listed: &Listed, verb: &str) -> Vec<Option<&'static str>> {
    match (listed.namespaced, verb) {
        (true, "list" | "watch") => vec![Some("shop"), Some("bank"), None],
        (true, _) => vec![Some("shop"), Some("bank")],
        (false, _) => vec![None],
    }
}

fn is_allowed(test_user: &TestUser, row: &Row, listed: &Listed, verb: &str, namespace: Option<&str>) -> bool {
    let allowed_roles = if READ.contains(&verb) && listed.subresource.as_deref() != Some("status") {
        row.read
    } else if listed.qualified == "floatingaddresses.guideway.dev" && ["update", "patch"].contains(&verb) {
        "co"
    } else {
        row.write
    };
    if allowed_roles == "*" {
        return true;
    }
    let Some(role) = test_user.role else { return false };
    let by_role = if listed.subresource.as_deref() == Some("status") {
        // Only `cluster-admin` may access the status subresource.
        ROLES[role] == "cluster-admin"
    } else {
        allowed_roles.contains(ROLES[role].chars().next().expect("a letter"))
    };
    // A Namespace object is authorized within its own namespace.
    let scope = if listed.qualified == "namespaces" && ["get", "update", "patch", "delete"].contains(&verb) {
        Some("shop")
    } else {
        namespace
    };
    by_role && test_user.only_in.is_none_or(|only| scope == Some(only))
}

/// Sends a read or a dry run. Returns the status code, and whether RBAC denied the request.
async fn send_request(client: &Client, listed: &Listed, verb: &str, namespace: Option<&str>) -> (u16, bool) {
    let scope = namespace.map(|name| format!("/namespaces/{name}")).unwrap_or_default();
    let collection = format!("/{}{scope}/{}", base(&listed.group_version), listed.plural);
    let name = if listed.qualified == "namespaces" {
        "shop"
    } else {
        "not-there"
    };
    let end = listed
        .subresource
        .as_ref()
        .map(|part| format!("/{part}"))
        .unwrap_or_default();
    let object = format!("{collection}/{name}{end}");
    let json = [("content-type", "application/merge-patch+json")];
    let (method, path, body) = match verb {
        "get" => (Method::GET, object, ""),
        "list" => (Method::GET, collection, ""),
        "watch" => {
            let path = format!("{collection}?watch=true&resourceVersion=0&timeoutSeconds=1");
            let code = client.open(Method::GET, &path, &[], "").await.status.as_u16();
            return (code, code == 403);
        }
        "create" => (Method::POST, format!("{collection}?dryRun=All"), "[]"),
        "update" => (Method::PUT, format!("{object}?dryRun=All"), "[]"),
        "patch" => (Method::PATCH, format!("{object}?dryRun=All"), "[]"),
        "delete" => (Method::DELETE, format!("{object}?dryRun=All"), ""),
        "deletecollection" => (Method::DELETE, format!("{collection}?dryRun=All"), ""),
        other => panic!("discovery lists the verb {other}, which this test does not know"),
    };
    let headers: &[(&str, &str)] = if body.is_empty() { &[] } else { &json };
    let response = client.send(method, &path, headers, body).await;
    // Deleting a built-in object also gives 403, for a different reason.
    let denied = response.status == 403 && response.text.contains(" may not ");
    (response.status.as_u16(), denied)
}

/// Checks that every verb needs authentication.
async fn assert_anonymous_is_rejected(address: SocketAddr, listed: &[Listed]) {
    let server = Server::start().await;
    let anonymous = Client::anonymous(server.address);
    for listed in listed {
        for verb in &listed.verbs {
            for namespace in scopes(listed, verb) {
                assert_eq!(
                    send_request(&anonymous, listed, verb, namespace).await.0,
                    401,
                    "{verb} {}",
                    listed.qualified
                );
            }
        }
    }
    // The first server also rejects anonymous requests.
    let refused = Client::anonymous(address).get("/api").await.expect(401);
    assert_eq!(refused["reason"], Value::from("Unauthorized"));
}
