//! Response representations: full objects, table rows (`kubectl get`) or metadata only. `Accept` selects one, as in
//! `application/json;as=Table;v=v1;g=meta.k8s.io`.

use axum::http::HeaderMap;
use guideway_resources::Kind;
use guideway_resources::name::Name;
use serde_json::{Map, Value, json};

use crate::catalog::api_version;
use crate::http::negotiate;
use crate::http::negotiate::Form;
use crate::http::query::Parameters;
use crate::http::status::Status;
use crate::request::target::Target;
use crate::request::{service_status, table};

/// A representation and its `includeObject` option.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct View {
    form: Form,
    include: Include,
}

/// `includeObject`: the data embedded in each table row.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Include {
    Nothing,
    #[default]
    Metadata,
    Object,
}

impl View {
    /// Reads `Accept` and `includeObject`.
    pub(crate) fn read(headers: &HeaderMap, parameters: &Parameters) -> Result<View, Status> {
        let include = match parameters.get("includeObject") {
            None | Some("Metadata") => Include::Metadata,
            Some("None") => Include::Nothing,
            Some("Object") => Include::Object,
            Some(other) => {
                return Err(Status::bad_request(format!(
                    "includeObject={other}: supported values are None, Metadata and Object"
                )));
            }
        };
        Ok(View {
            form: negotiate::form(headers)?,
            include,
        })
    }

    /// Renders a single-object response.
    pub(crate) fn one(self, target: &Target, object: Value) -> Value {
        self.event(target, object, true)
    }

    /// Renders a watch event's object. Only the first table has column definitions.
    pub(crate) fn event(self, target: &Target, object: Value, first: bool) -> Value {
        let object = self.with_status(target, object);
        match self.form {
            Form::Object => object,
            Form::Metadata => metadata_of(object),
            Form::Table(version) => {
                let seen = object["metadata"]["resourceVersion"].clone();
                let columns = first.then(|| table::columns(&target.resource));
                let row = self.row(target, object);
                table_json(version, json!({ "resourceVersion": seen }), columns, vec![row])
            }
        }
    }

    /// One object of a list.
    pub(crate) fn item(self, target: &Target, object: Value) -> Value {
        let object = self.with_status(target, object);
        match self.form {
            Form::Object => object,
            Form::Metadata => metadata_of(object),
            Form::Table(_) => self.row(target, object),
        }
    }

    /// Renders a list. The items are its last field, so that callers can stream them.
    pub(crate) fn list(self, target: &Target, metadata: Value, objects: Vec<Value>) -> Value {
        let resource = &target.resource;
        let items: Vec<Value> = objects.into_iter().map(|object| self.item(target, object)).collect();
        match self.form {
            Form::Object => json!({
                "kind": format!("{}List", resource.name),
                "apiVersion": api_version(resource.group, target.version),
                "metadata": metadata,
                "items": items,
            }),
            Form::Metadata => json!({
                "kind": "PartialObjectMetadataList",
                "apiVersion": "meta.k8s.io/v1",
                "metadata": metadata,
                "items": items,
            }),
            Form::Table(version) => table_json(version, metadata, Some(table::columns(resource)), items),
        }
    }

    /// Gives an ExposedService its current status, unless it has one. A bookmark has no `spec`.
    fn with_status(self, target: &Target, mut object: Value) -> Value {
        let is_shown = target.resource.is_service() && !matches!(self.form, Form::Metadata);
        if is_shown
            && object.get("spec").is_some()
            && object.get("status").is_none()
            && let Some(state) = target.current.state()
        {
            let text = |field: &str| object["metadata"][field].as_str().unwrap_or_default();
            let key = Name::new(text("namespace"), text("name")).key(Kind::ExposedService);
            object["status"] = json!(service_status::of(&state, &key));
        }
        object
    }

    fn row(self, target: &Target, mut object: Value) -> Value {
        let cells = target
            .current
            .with_endpoints(&target.resource, &mut object, table::cells);
        let mut row = Map::from_iter([("cells".to_owned(), cells)]);
        let included = match self.include {
            Include::Nothing => return Value::Object(row),
            Include::Metadata => metadata_of(object),
            Include::Object => object,
        };
        row.insert("object".to_owned(), included);
        Value::Object(row)
    }
}

fn metadata_of(mut object: Value) -> Value {
    json!({
        "kind": "PartialObjectMetadata",
        "apiVersion": "meta.k8s.io/v1",
        "metadata": object["metadata"].take(),
    })
}

fn table_json(version: &str, metadata: Value, columns: Option<Value>, rows: Vec<Value>) -> Value {
    json!({
        "kind": "Table",
        "apiVersion": format!("meta.k8s.io/{version}"),
        "metadata": metadata,
        "columnDefinitions": columns.unwrap_or_else(|| json!([])),
        "rows": rows,
    })
}
