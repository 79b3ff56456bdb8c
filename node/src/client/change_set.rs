//! Applies several objects atomically, as one ChangeSet.

use serde_json::{Value, json};

use crate::client::addresses::GROUP;
use crate::client::{Client, RequestError};
use crate::text::percent::encoded;

/// A server-side apply of several objects.
pub(crate) struct ChangeSet<'a> {
    /// Namespace of the objects that name none.
    pub(crate) namespace: &'a str,
    pub(crate) objects: &'a [Value],
    /// The field manager.
    pub(crate) manager: &'a str,
    /// Whether to take ownership of other managers' fields.
    pub(crate) force: bool,
}

/// The result of a ChangeSet.
pub(crate) struct Applied {
    /// `created`, `configured` or `unchanged`, and the object with its status; in the order of the request.
    pub(crate) objects: Vec<(String, Value)>,
    pub(crate) warnings: Vec<String>,
}

impl ChangeSet<'_> {
    pub(crate) async fn apply(&self, client: &Client) -> Result<Applied, RequestError> {
        self.send(client, "").await
    }

    /// What [`ChangeSet::apply`] would return; writes nothing.
    pub(crate) async fn dry_run(&self, client: &Client) -> Result<Applied, RequestError> {
        self.send(client, "&dryRun=All").await
    }

    async fn send(&self, client: &Client, query: &str) -> Result<Applied, RequestError> {
        let set = json!({
            "apiVersion": "guideway.dev/v1alpha1",
            "kind": "ChangeSet",
            "metadata": { "name": self.manager },
            "spec": { "objects": self.objects },
        });
        let path = format!(
            "{GROUP}/namespaces/{}/changesets?fieldValidation=Strict&fieldManager={}&force={}{query}",
            encoded(self.namespace),
            self.manager,
            self.force,
        );
        let (response, warnings) = client.post_warned(&path, &set).await.map_err(|error| match error {
            RequestError::Refused { url, status, message } => RequestError::Refused {
                url,
                status,
                message: self.with_kinds(&message),
            },
            other => other,
        })?;
        let objects = response["status"]["objects"].as_array().into_iter().flatten();
        let objects = objects.map(|one| {
            let result = one["result"].as_str().unwrap_or_default().to_lowercase();
            (result, one["object"].clone())
        });
        Ok(Applied {
            objects: objects.collect(),
            warnings: warnings.iter().map(|warning| self.with_kinds(warning)).collect(),
        })
    }

    /// Replaces each `spec.objects[N]` with the kind of that object, because the user never sees the ChangeSet.
    fn with_kinds(&self, message: &str) -> String {
        let objects = self.objects.iter().enumerate();
        objects.fold(message.to_owned(), |message, (index, object)| {
            let kind = object["kind"].as_str().unwrap_or_default();
            message.replace(&format!("spec.objects[{index}]"), kind)
        })
    }
}
