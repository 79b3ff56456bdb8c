//! Watch events as lines of JSON.

use std::borrow::Cow;
use std::sync::Arc;

use guideway_resources::Object;
use guideway_state::state::{Change, ChangeKind, ChangesExpired};
use serde_json::{Value, json};

use super::statuses::Statuses;
use crate::catalog::api_version;
use crate::catalog::selector::Selector;
use crate::http::status::Status;
use crate::ports::Cluster;
use crate::request::target::Target;
use crate::rest::{secrets, services};

/// Bookmark annotation that ends the initial events of `sendInitialEvents`.
const INITIAL_EVENTS_END: &str = "k8s.io/initial-events-end";

/// Bookmark annotation with warnings about incomplete results.
const WARNINGS: &str = "guideway.dev/warnings";

/// Writes events of one resource in one served version and form.
pub(crate) struct Encoder {
    pub(super) target: Target,
    /// Whether the columns of a table have been sent.
    columns_sent: bool,
    /// Decrypts Secrets. `None` for computed kinds.
    cluster: Option<Arc<dyn Cluster>>,
    /// Only for ExposedServices.
    pub(super) statuses: Option<Statuses>,
}

impl Encoder {
    pub(crate) fn new(target: &Target) -> Encoder {
        Encoder {
            target: target.clone(),
            columns_sent: false,
            cluster: None,
            statuses: None,
        }
    }

    /// An encoder for a stored kind.
    pub(super) fn of_stored(target: &Target, cluster: Arc<dyn Cluster>) -> Encoder {
        Encoder {
            cluster: Some(cluster),
            ..Encoder::new(target)
        }
    }

    /// Encodes an initial `ADDED` event.
    pub(super) fn added(&mut self, object: &Object, lines: &mut Vec<u8>) {
        self.object("ADDED", object, lines);
    }

    /// A change as a watch with this selector sees it: an object may enter and leave the selection without being
    /// created or deleted.
    pub(super) fn change(&mut self, change: &Change, selector: &Selector, lines: &mut Vec<u8>) {
        let matches = |object: &Object| selector.matches(object.meta());
        let selected_before = change.before.as_ref().is_some_and(matches);
        let selected_now = change.kind != ChangeKind::Deleted && matches(&change.object);
        match (selected_before, selected_now) {
            (false, true) => self.object("ADDED", &change.object, lines),
            (true, true) => self.object("MODIFIED", &change.object, lines),
            (true, false) => {
                let mut last = match (&change.before, change.kind) {
                    // Send the last matching state, with the change's version.
                    (Some(before), ChangeKind::Added | ChangeKind::Modified) => before.clone(),
                    (_, _) => change.object.clone(),
                };
                last.meta_mut().resource_version = change.revision;
                self.object("DELETED", &last, lines);
            }
            (false, false) => {}
        }
    }

    /// Encodes a `BOOKMARK` event.
    pub(crate) fn bookmark(&mut self, position: impl ToString, initial_end: bool) -> Vec<u8> {
        self.warning_bookmark(position, initial_end, &[])
    }

    /// Encodes a `BOOKMARK` event with warnings, one per line of its annotation.
    pub(crate) fn warning_bookmark(
        &mut self,
        position: impl ToString,
        initial_end: bool,
        warnings: &[String],
    ) -> Vec<u8> {
        let mut metadata = json!({ "resourceVersion": position.to_string(), "creationTimestamp": null });
        if initial_end {
            metadata["annotations"][INITIAL_EVENTS_END] = Value::from("true");
        }
        if !warnings.is_empty() {
            metadata["annotations"][WARNINGS] = Value::from(warnings.join("\n"));
        }
        let Target { resource, version, .. } = &self.target;
        let api_version = api_version(resource.group, version);
        let object = json!({ "kind": resource.name, "apiVersion": api_version, "metadata": metadata });
        let mut lines = Vec::new();
        self.line("BOOKMARK", object, &mut lines);
        lines
    }

    /// Encodes an event for a stored object.
    pub(super) fn object(&mut self, event: &str, object: &Object, lines: &mut Vec<u8>) {
        let plaintext = match &self.cluster {
            Some(cluster) => secrets::decrypted(cluster.sealer(), object),
            None => Ok(Cow::Borrowed(object)),
        };
        let mut encoded = plaintext.map(|object| object.encode(self.target.version));
        if let (Some(statuses), Some(state)) = (&mut self.statuses, self.target.current.state()) {
            encoded = services::check_readable(&state, &self.target, object).and(encoded);
            if let Ok(service) = &mut encoded {
                service["status"] = statuses.record(&state, event, object);
            }
        }
        match encoded {
            Ok(object) => self.line(event, object, lines),
            // Skipping the event would make the object look unchanged.
            Err(status) => self.error(&status, lines),
        }
    }

    /// Encodes an event for a JSON object.
    pub(crate) fn line(&mut self, event: &str, object: Value, lines: &mut Vec<u8>) {
        let object = self.target.view.event(&self.target, object, !self.columns_sent);
        self.columns_sent = true;
        line(event, &object, lines);
    }

    /// The last event of a watch that failed.
    pub(crate) fn error(&self, status: &Status, lines: &mut Vec<u8>) {
        line("ERROR", &status.to_json(), lines);
    }
}

/// The 410 that makes the client relist.
pub(super) fn expired(expired: ChangesExpired) -> Status {
    Status::expired(
        format!("too old resource version: {} ({})", expired.asked, expired.oldest),
        None,
    )
}

fn line(event: &str, object: &Value, lines: &mut Vec<u8>) {
    lines.extend_from_slice(format!("{{\"type\":\"{event}\",\"object\":").as_bytes());
    serde_json::to_writer(&mut *lines, object).expect("a JSON value can be written to memory");
    lines.extend_from_slice(b"}\n");
}

#[cfg(test)]
mod tests {
    use guideway_resources::Kind;

    use super::*;
    use crate::catalog::Resource;
    use crate::request::view::View;

    fn namespace(app: &str) -> Object {
        let mut object = Object::Namespace(Arc::default());
        let meta = object.meta_mut();
        meta.name = "shop".to_owned();
        meta.labels.insert("app".to_owned(), app.to_owned());
        object
    }

    #[test]
    fn objects_enter_and_leave_a_selection() {
        let target = Target {
            resource: Resource::stored(Kind::Namespace),
            version: "v1",
            namespace: None,
            name: None,
            status: false,
            drain: false,
            view: View::default(),
            current: crate::request::table::Current::default(),
            caller: Arc::new(crate::request::caller::Caller::anonymous(None)),
        };

        let selector = Selector::parse("app=web", "").expect("selector");
        let table = [
            (ChangeKind::Added, None, "web", Some(("ADDED", "web"))),
            (ChangeKind::Added, None, "db", None),
            (ChangeKind::Modified, Some("db"), "web", Some(("ADDED", "web"))),
            (ChangeKind::Modified, Some("web"), "web", Some(("MODIFIED", "web"))),
            (ChangeKind::Modified, Some("web"), "db", Some(("DELETED", "web"))),
            (ChangeKind::Modified, Some("db"), "db", None),
            (ChangeKind::Deleted, Some("web"), "web", Some(("DELETED", "web"))),
            (ChangeKind::Deleted, Some("db"), "db", None),
        ];
        for (kind, before, now, expected) in table {
            let change = Change {
                revision: 7,
                kind,
                object: namespace(now),
                before: before.map(namespace),
            };
            let mut lines = Vec::new();
            Encoder::new(&target).change(&change, &selector, &mut lines);
            let found = expected.map(|_| serde_json::from_slice::<Value>(&lines).expect("one line"));
            match (expected, found) {
                (Some((event, label)), Some(line)) => {
                    assert_eq!(line["type"], event);
                    assert_eq!(line["object"]["metadata"]["labels"]["app"], label);
                    if event == "DELETED" {
                        assert_eq!(line["object"]["metadata"]["resourceVersion"], "7");
                    }
                }
                _ => assert!(lines.is_empty(), "{kind:?} {before:?} {now}"),
            }
        }
    }
}
