//! Tests of the authorizer, on states made by commands.

use guideway_resources::kind::Kind;
use guideway_resources::level;
use guideway_resources::object::Object;
use serde_json::{Value, json};

use super::*;
use crate::built_in_roles;
use crate::command::Command;
use crate::fixture::{World, object, refused};
use crate::outcome::{Outcome, Refusal};

const GATEWAYS: &str = "gateway.networking.k8s.io";

fn in_rbac(kind: &str, namespace: &str, name: &str, rest: Value) -> Value {
    let mut json = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": kind, "metadata": { "name": name },
    });
    if !namespace.is_empty() {
        json["metadata"]["namespace"] = Value::from(namespace);
    }
    for (field, value) in rest.as_object().expect("fields") {
        json[field] = value.clone();
    }
    json
}

fn role(kind: &str, namespace: &str, name: &str, rules: Value) -> Value {
    in_rbac(kind, namespace, name, json!({ "rules": rules }))
}

fn binding(kind: &str, namespace: &str, name: &str, role: (&str, &str), subject: (&str, &str)) -> Value {
    let rest = json!({
        "subjects": [{ "kind": subject.0, "name": subject.1 }],
        "roleRef": { "kind": role.0, "name": role.1 },
    });
    in_rbac(kind, namespace, name, rest)
}

/// A cluster with two namespaces, and the objects under test in `shop`.
fn world(objects: impl IntoIterator<Item = Value>) -> World {
    let mut world = World::new();
    for namespace in ["shop", "bank"] {
        world.create(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}}));
    }
    for object in objects {
        world.create(object);
    }
    world
}

fn user(name: &str, groups: &[&str]) -> User {
    User::authenticated(name, groups.iter().map(|group| (*group).to_owned()).collect())
}

/// `verb group/resource[/subresource] [namespace] [name]`, or `verb /path`.
fn may(world: &World, user: &User, request: &str) -> bool {
    let values: Vec<&str> = request.split(' ').collect();
    let attributes = match values.as_slice() {
        [verb, path] if path.starts_with('/') => Attributes::path(verb, path),
        [verb, resource, scope @ ..] => {
            let (group, resource) = resource.split_once(':').unwrap_or(("", resource));
            let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
            let on = ResourceAttributes {
                group,
                resource,
                subresource,
                namespace: scope.first().copied().unwrap_or_default(),
                name: scope.get(1).copied().unwrap_or_default(),
            };
            Attributes::resource(verb, on)
        }
        _ => panic!("{request}"),
    };
    authorize(&world.state, user, &attributes).allowed
}

#[test]
fn rules_match_verbs_resources_and_names() {
    let rules = json!([
        {"verbs": ["get", "list"], "apiGroups": [""], "resources": ["services", "secrets"]},
        {"verbs": ["*"], "apiGroups": [GATEWAYS], "resources": ["gateways/status", "*/scale"]},
        {"verbs": ["delete"], "apiGroups": ["*"], "resources": ["configmaps"], "resourceNames": ["one", "two"]},
    ]);
    let world = world([
        role("Role", "shop", "r", rules),
        binding("RoleBinding", "shop", "b", ("Role", "r"), ("User", "jane")),
    ]);
    let jane = user("jane", &[]);
    for (request, allowed) in [
        ("get services shop", true),
        ("get services shop web", true),
        ("list secrets shop", true),
        ("watch services shop", false),
        ("get services bank", false),
        ("get services", false),
        ("get services/status shop web", false),
        ("get apps:services shop", false),
        ("get configmaps shop", false),
        ("update gateway.networking.k8s.io:gateways/status shop g", true),
        ("update gateway.networking.k8s.io:gateways shop g", false),
        ("get gateway.networking.k8s.io:tcproutes/scale shop r", true),
        ("delete configmaps shop one", true),
        ("delete configmaps shop three", false),
        ("delete configmaps shop", false),
        ("get /metrics", false),
    ] {
        assert_eq!(may(&world, &jane, request), allowed, "{request}");
        assert!(
            !may(&world, &user("joe", &["jane"]), request),
            "{request}: a group must not match a user subject"
        );
    }
}

#[test]
fn subjects_are_users_groups_and_service_accounts() {
    let mut robot = binding(
        "RoleBinding",
        "shop",
        "robot",
        ("ClusterRole", "view"),
        ("ServiceAccount", "robot"),
    );
    let neighbour = robot.clone();
    robot["subjects"][0]["namespace"] = Value::from("bank");
    let world = world([
        binding(
            "RoleBinding",
            "shop",
            "team",
            ("ClusterRole", "view"),
            ("Group", "team"),
        ),
        robot,
    ]);
    for (principal, allowed) in [
        (user("jane", &["team"]), true),
        (user("team", &[]), false),
        (user("system:serviceaccount:bank:robot", &[]), true),
        (user("system:serviceaccount:shop:robot", &[]), false),
        (User::anonymous(), false),
    ] {
        assert_eq!(may(&world, &principal, "get services shop"), allowed, "{principal:?}");
    }
    let world = self::world([neighbour]);
    for (home, allowed) in [("shop", true), ("bank", false)] {
        let principal = user(&format!("system:serviceaccount:{home}:robot"), &[]);
        assert_eq!(
            may(&world, &principal, "get services shop"),
            allowed,
            "namespace {home}"
        );
    }
}

#[test]
fn unbound_user_gets_only_discovery() {
    let world = world([]);
    let (jane, nobody) = (user("jane", &[]), User::anonymous());
    for request in [
        "get /api",
        "get /apis/gateway.networking.k8s.io/v1",
        "get /openapi/v3",
        "create authorization.k8s.io:selfsubjectaccessreviews",
        "create authorization.k8s.io:selfsubjectrulesreviews",
        "create authentication.k8s.io:selfsubjectreviews",
        "create guideway.dev:changesets shop",
    ] {
        assert!(may(&world, &jane, request), "{request}");
        assert!(!may(&world, &nobody, request), "{request}");
    }
    for request in [
        "get /metrics",
        "get namespaces",
        "create authorization.k8s.io:subjectaccessreviews",
    ] {
        assert!(!may(&world, &jane, request), "{request}");
    }
    assert!(may(&world, &user("root", &[MASTERS]), "eat anything:atall nowhere now"));
    assert!(may(&world, &user("root", &[MASTERS]), "post /anything"));
}

#[test]
fn credential_cannot_set_authentication_groups() {
    let liar = user("jane", &[UNAUTHENTICATED, AUTHENTICATED, "team"]);
    assert_eq!(liar.groups, ["team", AUTHENTICATED]);
}

/// One row for each built-in role: what it allows and what it does not.
#[test]
#[expect(clippy::too_many_lines, reason = "a table of cases")]
fn built_in_roles_have_documented_permissions() {
    let table = [
        (
            "cluster-admin",
            vec![
                "create nodes",
                "get /metrics",
                "escalate rbac.authorization.k8s.io:roles shop",
            ],
            vec![],
        ),
        (
            "admin",
            vec![
                "create secrets shop",
                "update rbac.authorization.k8s.io:roles shop",
                "delete guideway.dev:sessions shop",
            ],
            vec![
                "create namespaces",
                "create guideway.dev:drains",
                "create guideway.dev:apitokens",
                "update rbac.authorization.k8s.io:clusterroles",
                "escalate rbac.authorization.k8s.io:roles shop",
            ],
        ),
        (
            "edit",
            vec![
                "create secrets shop",
                "delete gateway.networking.k8s.io:gateways shop g",
                "list guideway.dev:sessions shop",
            ],
            vec![
                "delete guideway.dev:sessions shop",
                "get rbac.authorization.k8s.io:roles shop",
                "create gateway.networking.k8s.io:gatewayclasses",
            ],
        ),
        (
            "view",
            vec![
                "list services shop",
                "get guideway.dev:nodes",
                "create guideway.dev:routereviews shop",
                "get /metrics",
            ],
            vec![
                "get secrets shop",
                "create services shop",
                "delete guideway.dev:sessions shop",
                "get rbac.authorization.k8s.io:rolebindings shop",
                "list guideway.dev:apitokens",
            ],
        ),
        (
            "operator",
            vec![
                "create guideway.dev:drains",
                "delete guideway.dev:sessions shop s",
                "list services shop",
            ],
            vec![
                "get secrets shop",
                "update services shop",
                "create gateway.networking.k8s.io:tcproutes shop",
            ],
        ),
    ];
    assert_eq!(table.each_ref().map(|row| row.0), built_in_roles::BUILT_IN_ROLES);
    let jane = user("jane", &[]);
    for (name, allowed, denied) in table {
        let world = world([binding(
            "ClusterRoleBinding",
            "",
            "b",
            ("ClusterRole", name),
            ("User", "jane"),
        )]);
        for (request, expected) in allowed
            .iter()
            .map(|request| (request, true))
            .chain(denied.iter().map(|request| (request, false)))
        {
            assert_eq!(may(&world, &jane, request), expected, "{name}: {request}");
        }
    }
}

#[test]
fn role_binding_grants_only_namespaced_access() {
    let world = world([binding(
        "RoleBinding",
        "shop",
        "b",
        ("ClusterRole", "cluster-admin"),
        ("User", "jane"),
    )]);
    let jane = user("jane", &[]);
    assert!(may(&world, &jane, "delete secrets shop s"));
    for request in [
        "get /metrics",
        "get guideway.dev:nodes",
        "get secrets bank s",
        "list secrets",
    ] {
        assert!(!may(&world, &jane, request), "{request}");
    }
}

#[test]
fn built_in_roles_are_immutable() {
    let mut world = world([]);
    let key = crate::fixture::key(Kind::ClusterRole, "", "view");
    let Some(Object::ClusterRole(view)) = world.state.get(&key).cloned() else {
        panic!("the built-in role is missing");
    };
    assert!(matches!(
        refused(world.apply(Command::Delete {
            key: key.clone(),
            expected: None,
            uid: None
        })),
        Refusal::Forbidden { .. }
    ));
    let mut escalated = guideway_resources::resource::ClusterRole::clone(&view);
    escalated.rules = built_in_roles::rules_of("cluster-admin", level::CURRENT);
    let replace = |role| Command::Replace {
        object: Object::ClusterRole(std::sync::Arc::new(role)),
        part: crate::command::Part::Main,
        expected: None,
        uid: None,
    };
    assert!(matches!(
        refused(world.apply(replace(escalated))),
        Refusal::Forbidden { .. }
    ));
    let mut labelled = guideway_resources::resource::ClusterRole::clone(&view);
    labelled.metadata.labels.insert("team".to_owned(), "x".to_owned());
    assert!(matches!(world.apply(replace(labelled)), Outcome::Object(_)));
}

#[test]
fn new_cluster_has_built_in_roles() {
    let world = World::new();
    let names: Vec<String> = world
        .state
        .list(Kind::ClusterRole, None, None)
        .map(|role| role.meta().name.clone())
        .collect();
    assert_eq!(
        names,
        [
            "admin",
            "cluster-admin",
            "edit",
            "maintainer",
            "operator",
            "system:monitoring",
            "view"
        ]
    );
}

#[test]
fn privilege_escalation_is_refused() {
    let secrets = |verbs: &[&str]| json!([{"verbs": verbs, "apiGroups": [""], "resources": ["secrets"]}]);
    let world = world([
        binding("RoleBinding", "shop", "b", ("ClusterRole", "admin"), ("User", "jane")),
        role(
            "Role",
            "shop",
            "nodes",
            json!([{"verbs": ["get"], "apiGroups": ["guideway.dev"], "resources": ["nodes"]}]),
        ),
    ]);
    let (jane, root) = (user("jane", &[]), user("root", &[MASTERS]));
    let check = |user: &User, json: Value| {
        let object = object(json);
        check_rules(&world.state, user, &object).and_then(|()| check_binding(&world.state, user, &object))
    };
    let lacks = |result: Result<(), GrantRefusal>| matches!(result, Err(GrantRefusal::Lacks { .. }));
    for (json, allowed) in [
        (role("Role", "shop", "r", secrets(&["get", "delete"])), true),
        (role("Role", "shop", "r", secrets(&["get", "impersonate"])), false),
        (role("Role", "shop", "r", secrets(&["*"])), false),
        (role("Role", "bank", "r", secrets(&["get"])), false),
        (role("ClusterRole", "", "r", secrets(&["get"])), false),
        (
            binding("RoleBinding", "shop", "x", ("ClusterRole", "view"), ("User", "joe")),
            true,
        ),
        (
            binding("RoleBinding", "shop", "x", ("Role", "nodes"), ("User", "joe")),
            true,
        ),
        (
            binding(
                "RoleBinding",
                "shop",
                "x",
                ("ClusterRole", "cluster-admin"),
                ("User", "jane"),
            ),
            false,
        ),
        (
            binding("ClusterRoleBinding", "", "x", ("ClusterRole", "edit"), ("User", "jane")),
            false,
        ),
    ] {
        let result = check(&jane, json.clone());
        assert_eq!(lacks(result.clone()), !allowed, "{json}: {result:?}");
        assert_eq!(check(&root, json), Ok(()));
    }
    let unknown = binding("RoleBinding", "shop", "x", ("Role", "later"), ("User", "joe"));
    assert!(matches!(check(&jane, unknown), Err(GrantRefusal::NoRole { .. })));
}

#[test]
fn bind_and_escalate_bypass_escalation_check() {
    let rules = json!([
        {"verbs": ["bind"], "apiGroups": [RBAC], "resources": ["clusterroles"], "resourceNames": ["edit"]},
        {"verbs": ["escalate"], "apiGroups": [RBAC], "resources": ["roles"]},
    ]);
    let world = world([
        role("ClusterRole", "", "granter", rules),
        binding("RoleBinding", "shop", "b", ("ClusterRole", "granter"), ("User", "jane")),
    ]);
    let jane = user("jane", &[]);
    let bind = |scope: &str, role: &str| {
        let binding = object(binding(
            "RoleBinding",
            scope,
            "x",
            ("ClusterRole", role),
            ("User", "joe"),
        ));
        check_binding(&world.state, &jane, &binding)
    };
    assert_eq!(bind("shop", "edit"), Ok(()));
    assert!(bind("shop", "admin").is_err());
    assert!(bind("bank", "edit").is_err());
    let everything = json!([{"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]}]);
    assert_eq!(
        check_rules(
            &world.state,
            &jane,
            &object(role("Role", "shop", "r", everything.clone()))
        ),
        Ok(())
    );
    assert!(check_rules(&world.state, &jane, &object(role("Role", "bank", "r", everything))).is_err());
}

const RBAC: &str = guideway_resources::resource::RBAC_GROUP;
