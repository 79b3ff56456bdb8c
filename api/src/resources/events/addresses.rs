//! Events about floating addresses.

use std::sync::Arc;

use guideway_plan::floating::MoveReason;
use guideway_resources::Object;
use guideway_resources::meta::UnixMillis;
use guideway_resources::resource::FloatingAddress;
use serde_json::Value;

use super::encode;
use crate::resources::types::event::EventType;
use crate::rest::user_events::about;

/// A change of owner. Only a move that nobody planned is a warning.
pub(super) fn moved(time: UnixMillis, address: &Arc<FloatingAddress>) -> Option<Value> {
    let last = address.status.last_move.as_ref()?;
    let (name, to, reason) = (&address.metadata.name, &last.to, last.reason);
    let mut message = match &last.from {
        Some(from) => format!("{name} moved from node {from} to node {to}: {reason}"),
        None => format!("{name} was assigned to node {to}"),
    };
    message.extend(last.report.as_ref().map(|report| format!("; {report}")));
    let is_unplanned = matches!(reason, MoveReason::OwnerLost | MoveReason::OwnerBehind);
    let severity = if is_unplanned {
        EventType::Warning
    } else {
        EventType::Normal
    };
    let about = about(&Object::FloatingAddress(Arc::clone(address)));
    let id = format!("moved-{}-{}", address.status.epoch, time.0);
    let uid = format!("event-{}-{id}", about.uid.0);
    Some(encode(
        (&id, &uid),
        &about,
        (severity, "AddressMoved", &message),
        (1, [time; 2]),
    ))
}
