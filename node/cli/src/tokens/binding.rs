//! The role binding of `guideway token create --role`.
//!
//! Its subject is a group that only this token is in. A binding to the user would outlive the token, and would also
//! raise the permissions of the user's other tokens.

use guideway_client::list::{DEFAULT_LIMIT, Selectors, list};
use guideway_client::tokens::TokenRecord;
use guideway_client::{Client, RequestError};
use guideway_system::text::percent::encoded;
use hyper::StatusCode;
use serde_json::{Value, json};

use crate::manifest;

const GROUP: &str = "rbac.authorization.k8s.io";
const ROOT: &str = "/apis/rbac.authorization.k8s.io/v1";

/// The label of a binding that holds the ID of its token.
const LABEL: &str = "guideway.dev/token";

/// `ClusterRole`, or `Role` if only the namespace has a role of this name; `None` if neither exists.
pub(super) async fn role_kind(
    client: &Client,
    role: &str,
    namespace: Option<&str>,
) -> Result<Option<&'static str>, RequestError> {
    let role = encoded(role);
    match client.find(&format!("{ROOT}/clusterroles/{role}")).await {
        Ok(None) => {}
        // For a user who may not read roles, the server checks the role when it is bound.
        Err(error) if !error.has_status(StatusCode::FORBIDDEN) => return Err(error),
        Ok(Some(_)) | Err(_) => return Ok(Some("ClusterRole")),
    }
    let Some(namespace) = namespace else { return Ok(None) };
    let path = format!("{ROOT}/namespaces/{}/roles/{role}", encoded(namespace));
    Ok(client.find(&path).await?.map(|_| "Role"))
}

/// The ApiToken with its own group added, and the binding of that group to the role.
pub(super) fn with_role(mut token: TokenRecord, role_kind: &str, role: &str, namespace: Option<&str>) -> [Value; 2] {
    let id = token.id.clone();
    let group = format!("token:{id}");
    token.spec.groups.push(group.clone());
    let mut binding = json!({
        "apiVersion": format!("{GROUP}/v1"),
        "kind": "ClusterRoleBinding",
        "metadata": { "name": format!("token-{id}"), "labels": { LABEL: id } },
        "roleRef": { "apiGroup": GROUP, "kind": role_kind, "name": role },
        "subjects": [{ "apiGroup": GROUP, "kind": "Group", "name": group }],
    });
    if let Some(namespace) = namespace {
        binding["kind"] = Value::from("RoleBinding");
        binding["metadata"]["namespace"] = Value::from(namespace);
    }
    [token.manifest(), binding]
}

/// Whether an object is a binding as [`with_role`] makes it. The label is no evidence, because any writer can set it.
pub(crate) fn binds_only_its_token(object: &Value) -> bool {
    let id = object["metadata"]["name"]
        .as_str()
        .and_then(|name| name.strip_prefix("token-"));
    match (id, object["subjects"].as_array().map(Vec::as_slice)) {
        (Some(id), Some([subject])) => subject["kind"] == "Group" && subject["name"] == format!("token:{id}"),
        _ => false,
    }
}

/// References to the bindings of a token that the user may list.
pub(super) async fn of_token(client: &Client, id: &str) -> Result<Vec<Value>, RequestError> {
    let labels = format!("{LABEL}={id}");
    let selectors = Selectors {
        labels: Some(&labels),
        fields: None,
    };
    let (version, mut references) = (format!("{GROUP}/v1"), Vec::new());
    for (kind, plural) in [
        ("ClusterRoleBinding", "clusterrolebindings"),
        ("RoleBinding", "rolebindings"),
    ] {
        let bindings = match list(client, &format!("{ROOT}/{plural}"), selectors, DEFAULT_LIMIT).await {
            Err(error) if error.has_status(StatusCode::FORBIDDEN) => continue,
            listed => listed?.items,
        };
        for binding in bindings {
            references.push(manifest::reference(&version, kind, &binding["metadata"]));
        }
    }
    Ok(references)
}
