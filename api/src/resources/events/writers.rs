//! Events about the writer of a Backend with `singleWriter`.

use std::sync::Arc;

use guideway_resources::Object;
use guideway_resources::meta::UnixMillis;
use guideway_resources::resource::Backend;
use serde_json::Value;

use super::encode;
use crate::resources::types::event::EventType;
use crate::rest::user_events::about;

pub(super) fn changed(time: UnixMillis, backend: &Arc<Backend>) -> Option<Value> {
    let writer = backend.status.writer.as_ref()?;
    let epoch = writer.epoch;
    let (severity, reason, message) = match (writer.endpoint, &writer.switchover) {
        (Some(endpoint), _) => (
            EventType::Normal,
            "WriterSelected",
            format!("{endpoint} is the writer of epoch {epoch}"),
        ),
        (None, Some(_)) => (
            EventType::Normal,
            "SwitchoverStarted",
            format!(
                "a switchover ends epoch {epoch} of {}; new connections wait",
                writer.previous?
            ),
        ),
        (None, None) => (
            EventType::Warning,
            "WriterLost",
            format!(
                "{} is no longer eligible, which ends epoch {epoch}; its connections are closed, and new ones wait",
                writer.previous?
            ),
        ),
    };
    let about = about(&Object::Backend(Arc::clone(backend)));
    let id = format!("{reason}-{}", time.0).to_lowercase();
    let uid = format!("event-{}-{id}", about.uid.0);
    Some(encode(
        (&id, &uid),
        &about,
        (severity, reason, &message),
        (1, [time; 2]),
    ))
}
