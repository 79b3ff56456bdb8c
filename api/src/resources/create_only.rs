//! The request and the response of a create-only kind: the response is the request with a status.

use axum::body::Body;
use axum::http::{Response, StatusCode};
use guideway_resources::object::FieldValidation;
use guideway_resources::validation::{Cause, CauseReason};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Map, Value};

use crate::http::body::Payload;
use crate::http::clock::now;
use crate::http::query::WriteParameters;
use crate::http::response;
use crate::http::status::Status;
use crate::request::target::Target;
use crate::resources::types::{field_names, to_json};
use crate::rest::decode;

/// A request's body.
pub(super) struct Received<'a> {
    target: &'a Target,
    pub(super) body: Value,
    pub(super) name: String,
    /// The warnings of the response.
    pub(super) warnings: Vec<String>,
}

impl<'a> Received<'a> {
    /// Parses a body whose `spec` has the fields of `Spec`.
    pub(super) fn read<Spec: JsonSchema>(
        target: &'a Target,
        parameters: &WriteParameters,
        payload: &Payload,
    ) -> Result<Received<'a>, Status> {
        let mut warnings = Vec::new();
        let body = payload.object(parameters.fields, &mut warnings)?;
        Received::of::<Spec>(target, parameters.fields, body, warnings)
    }

    /// Like [`Received::read`], for a kind whose request would do something else without a misspelt field.
    pub(super) fn read_strictly<Spec: JsonSchema>(
        target: &'a Target,
        payload: &Payload,
    ) -> Result<Received<'a>, Status> {
        let body = payload.object(FieldValidation::Strict, &mut Vec::new())?;
        Received::of::<Spec>(target, FieldValidation::Strict, body, Vec::new())
    }

    /// Checks a parsed body.
    pub(super) fn of<Spec: JsonSchema>(
        target: &'a Target,
        fields: FieldValidation,
        mut body: Value,
        mut warnings: Vec<String>,
    ) -> Result<Received<'a>, Status> {
        decode::fill_from_path(target, &mut body)?;
        crate::rest::managed_fields::take_managed_fields(&mut body);
        let unknown = unknown_fields(&body, &field_names::<Spec>());
        match fields {
            FieldValidation::Strict if !unknown.is_empty() => return Err(decode::unknown_fields(target, &unknown)),
            FieldValidation::Warn => warnings.extend(unknown.iter().map(|path| format!("unknown field {path:?}"))),
            FieldValidation::Strict | FieldValidation::Ignore => {}
        }
        let name = decode::metadata_text(&body, "name").to_owned();
        let received = Received {
            target,
            body,
            name,
            warnings,
        };
        match received.body["metadata"].is_object() {
            true => Ok(received),
            false => Err(received.invalid(vec![wrong_type("metadata")])),
        }
    }

    /// 422 for this request.
    pub(super) fn invalid(&self, causes: Vec<Cause>) -> Status {
        Status::invalid(&self.target.resource, &self.name, causes)
    }

    /// 201 with a status.
    pub(super) fn respond(mut self, status: impl Serialize) -> Response<Body> {
        self.body["metadata"]["creationTimestamp"] = Value::from(now().to_string());
        self.body["status"] = to_json(status);
        let mut response = response::json(StatusCode::CREATED, &self.target.view.one(self.target, self.body));
        response::warn(&mut response, &self.warnings);
        response
    }
}

pub(super) fn wrong_type(field: &str) -> Cause {
    Cause {
        field: field.to_owned(),
        reason: CauseReason::FieldValueTypeInvalid,
        message: "must be an object".to_owned(),
    }
}

pub(super) fn unknown_fields(body: &Value, fields: &[String]) -> Vec<String> {
    let unknown_in = |object: &Value, known: &[&str], prefix: &str| -> Vec<String> {
        let names = object.as_object().into_iter().flat_map(Map::keys);
        let unknown = names.filter(|name| !known.contains(&name.as_str()));
        unknown.map(|name| format!("{prefix}{name}")).collect()
    };
    let fields: Vec<&str> = fields.iter().map(String::as_str).collect();
    let mut unknown = unknown_in(body, &["apiVersion", "kind", "metadata", "spec", "status"], "");
    unknown.extend(unknown_in(&body["spec"], &fields, "spec."));
    unknown
}
