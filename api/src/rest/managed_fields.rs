//! Keeps `metadata.managedFields` up to date on writes.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use guideway_resources::{Kind, Object, schema};
use guideway_state::command::Part;
use serde_json::{Map, Value};

use crate::catalog::api_version;
use crate::http::clock::now;
use crate::http::metrics;
use crate::http::status::Status;
use crate::ownership::{Layout, Manager, Managers, TooLarge};
use crate::request::target::Target;

static LAYOUTS: LazyLock<BTreeMap<Kind, Layout>> = LazyLock::new(|| {
    let compile = |kind: Kind| {
        let root = schema::component_name(kind, kind.info().version);
        (kind, Layout::compile(&schema::openapi(kind), &root))
    };
    Kind::all().map(compile).collect()
});

static NO_FIELDS: LazyLock<Layout> = LazyLock::new(|| Layout::compile(&Value::Null, ""));

/// How objects of a kind merge; the same in each of its versions.
pub(crate) fn layout(kind: Kind) -> &'static Layout {
    LAYOUTS.get(&kind).unwrap_or(&NO_FIELDS)
}

/// Removes `metadata.managedFields` from a body and returns it.
pub(crate) fn take_managed_fields(body: &mut Value) -> Option<Value> {
    body.get_mut("metadata")?.as_object_mut()?.shift_remove("managedFields")
}

/// Updates the managed fields of `object` for a write other than apply.
pub(crate) fn attribute(
    target: &Target,
    before: Option<&Object>,
    object: &mut Object,
    sent: Option<Value>,
    (writer, part): (&str, Part),
) -> Result<(), Status> {
    // Managed fields cannot be set through the status subresource.
    let sent = sent.filter(|_| part == Part::Main);
    let stored = before.map_or(&[][..], |before| before.meta().managed_fields.as_slice());
    let managers = Managers::before(stored, sent);
    let earlier = before.map_or(Value::Object(Map::new()), |before| before.encode(target.version));
    let later = object.encode(target.version);
    let api_version = api_version(target.resource.group, target.version);
    let manager = Manager::updater(writer, part, &api_version);
    let managers = managers
        .updated(earlier, later, layout(object.kind()), (manager, part), now())
        .map_err(too_large)?;
    set(object, &managers);
    Ok(())
}

/// Writes the entries into an object.
pub(crate) fn set(object: &mut Object, managers: &Managers) {
    object.meta_mut().managed_fields = managers.encode();
}

/// The error for an exceeded `managedFields` limit.
pub(crate) fn too_large(error: TooLarge) -> Status {
    metrics::refused(metrics::Bound::Managers);
    Status::object_too_large(error.to_string())
}
