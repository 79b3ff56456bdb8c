//! Applies or deletes several objects atomically, as one ChangeSet.

use guideway_system::text::percent::encoded;
use guideway_wire::Reviewed;
use guideway_wire::change_set::{ChangeSetSpec, ChangeSetStatus, OBJECT_NAMES};
use guideway_wire::object_head::ObjectHead;
use serde_json::{Value, json};

use crate::addresses::GROUP;
use crate::{Client, RequestError};

/// A server-side apply of several objects.
pub struct ChangeSet<'a> {
    /// Namespace of the objects that name none.
    pub namespace: &'a str,
    pub objects: &'a [Value],
    /// The field manager.
    pub manager: &'a str,
    /// Whether to take ownership of other managers' fields.
    pub force: bool,
}

/// The result of a ChangeSet.
pub struct Applied {
    pub status: ChangeSetStatus,
    pub warnings: Vec<String>,
}

impl Applied {
    /// `created`, `configured`, `unchanged` or `deleted`, and the object with its status; in the order of the request.
    pub fn objects(&self) -> impl Iterator<Item = (String, &Value)> {
        let objects = self.status.objects.iter();
        objects.map(|one| (guideway_wire::name_of(one.result).to_lowercase(), &one.object.0))
    }
}

/// Posts a ChangeSet to `path`. Errors and warnings call its objects by `object_names`.
pub async fn submit(
    client: &Client,
    path: &str,
    name: &str,
    spec: &ChangeSetSpec,
    object_names: &[String],
) -> Result<Applied, RequestError> {
    let metadata = json!({"name": name, "annotations": {OBJECT_NAMES: json!(object_names).to_string()}});
    let (response, warnings) = client
        .post_warned(path, &json!({"metadata": metadata, "spec": spec}))
        .await?;
    let Reviewed { status } = serde_json::from_value(response)?;
    Ok(Applied { status, warnings })
}

/// Deletes objects atomically, and returns the warnings. `query` has further parameters, each after an ampersand.
pub async fn delete_all(client: &Client, references: &[Value], query: &str) -> Result<Vec<String>, RequestError> {
    if references.is_empty() {
        return Ok(Vec::new());
    }
    let set = json!({"metadata": {"name": "delete"}, "spec": {"deletions": references}});
    let path = format!("{GROUP}/namespaces/default/changesets?fieldValidation=Strict{query}");
    Ok(client.post_warned(&path, &set).await?.1)
}

impl ChangeSet<'_> {
    pub async fn apply(&self, client: &Client) -> Result<Applied, RequestError> {
        self.apply_and_delete(client, &[]).await
    }

    /// Like [`ChangeSet::apply`], and deletes objects in the same revision.
    pub async fn apply_and_delete(&self, client: &Client, references: &[Value]) -> Result<Applied, RequestError> {
        self.send(client, references, "").await
    }

    /// What [`ChangeSet::apply`] would return; writes nothing.
    pub async fn dry_run(&self, client: &Client) -> Result<Applied, RequestError> {
        self.send(client, &[], "&dryRun=All").await
    }

    async fn send(&self, client: &Client, deletions: &[Value], query: &str) -> Result<Applied, RequestError> {
        let spec = ChangeSetSpec {
            objects: json!(self.objects),
            deletions: json!(deletions),
            ..ChangeSetSpec::default()
        };
        let path = format!(
            "{GROUP}/namespaces/{}/changesets?fieldValidation=Strict&fieldManager={}&force={}{query}",
            encoded(self.namespace),
            self.manager,
            self.force,
        );
        // The user never sees the ChangeSet, and each kind is in it once.
        let kinds = Vec::from_iter(self.objects.iter().map(|object| ObjectHead::of(object).kind));
        submit(client, &path, self.manager, &spec, &kinds).await
    }
}
