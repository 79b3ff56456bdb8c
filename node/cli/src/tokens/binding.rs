//! The role binding of `guideway token create --role`.
//!
//! Its subject is a group that only this token is in. A binding to the user would outlive the token, and would also
//! raise the permissions of the user's other tokens.

use guideway_client::list::{DEFAULT_LIMIT, Selectors, list};
use guideway_client::tokens::TokenRecord;
use guideway_client::{Client, RequestError};
use guideway_resources::meta::ObjectMeta;
use guideway_resources::resource::{
    ClusterRoleBinding, RBAC_GROUP, RoleBinding, RoleKind, RoleRef, Subject, SubjectKind,
};
use guideway_system::text::percent::encoded;
use hyper::StatusCode;
use serde_json::Value;

use crate::manifest;

const ROOT: &str = "/apis/rbac.authorization.k8s.io/v1";

/// The label of a binding that holds the ID of its token.
const LABEL: &str = "guideway.dev/token";

/// Whether the namespace is known not to exist. A user may be allowed to bind roles in it without reading it.
pub(super) async fn is_missing(client: &Client, namespace: &str) -> bool {
    let path = format!("/api/v1/namespaces/{}", encoded(namespace));
    matches!(client.has(&path).await, Ok(false))
}

/// `ClusterRole`, or `Role` if only the namespace has a role of this name; `None` if neither exists.
pub(super) async fn role_kind(
    client: &Client,
    role: &str,
    namespace: Option<&str>,
) -> Result<Option<RoleKind>, RequestError> {
    let role = encoded(role);
    match client.has(&format!("{ROOT}/clusterroles/{role}")).await {
        Ok(false) => {}
        // For a user who may not read roles, the server checks the role when it is bound.
        Err(error) if !error.has_status(StatusCode::FORBIDDEN) => return Err(error),
        Ok(true) | Err(_) => return Ok(Some(RoleKind::ClusterRole)),
    }
    let Some(namespace) = namespace else { return Ok(None) };
    let path = format!("{ROOT}/namespaces/{}/roles/{role}", encoded(namespace));
    Ok(client.has(&path).await?.then_some(RoleKind::Role))
}

/// The ApiToken with its own group added, and the binding of that group to the role.
pub(super) fn with_role(
    mut token: TokenRecord,
    role_kind: RoleKind,
    role: &str,
    namespace: Option<&str>,
) -> [Value; 2] {
    let id = token.id.clone();
    let group = format!("token:{id}");
    token.spec.groups.push(group.clone());
    let metadata = ObjectMeta {
        name: format!("token-{id}"),
        namespace: namespace.unwrap_or_default().to_owned(),
        labels: [(LABEL.to_owned(), id)].into(),
        ..ObjectMeta::default()
    };
    let (subjects, role_ref) = (
        vec![Subject::new(SubjectKind::Group, &group)],
        RoleRef::new(role_kind, role),
    );
    let binding = match namespace {
        Some(_) => manifest::of(RoleBinding {
            metadata,
            subjects,
            role_ref,
        }),
        None => manifest::of(ClusterRoleBinding {
            metadata,
            subjects,
            role_ref,
        }),
    };
    [token.manifest(), binding]
}

/// References to the bindings of a token that the user may list.
pub(super) async fn of_token(client: &Client, id: &str) -> Result<Vec<Value>, RequestError> {
    let labels = format!("{LABEL}={id}");
    let selectors = Selectors {
        labels: Some(&labels),
        fields: None,
    };
    let (version, mut references) = (format!("{RBAC_GROUP}/v1"), Vec::new());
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
