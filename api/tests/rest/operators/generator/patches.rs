//! Requests that change some fields of a service.

use hyper::Method;
use serde_json::{Value, json};

use super::Generator;
use crate::rest::operators::reach::ServiceName;
use crate::rest::operators::request::{Change, Intent, Request, User, Write, service_path};
use crate::rest::operators::{edits, spec};

impl Generator<'_> {
    pub(super) fn merge_patch(&mut self, user: User, service: &ServiceName) -> Request {
        let edit = self.edit(user, service);
        patch(user, service, json!({ "spec": edit }), edit, None)
    }

    pub(super) fn json_patch(&mut self, user: User, service: &ServiceName) -> Request {
        let stored = self.now.spec(service).unwrap_or(&Value::Null);
        let mut operations = Vec::new();
        // An operation replaces a whole field, as a merge patch does only after `reset`.
        let mut meaning = json!({"reset": []});
        let edit = self.edit(user, service);
        let wanted = spec::edited(stored, &edit);
        for (field, _) in spec::entries(&edit) {
            let path = format!("/spec/{field}");
            operations.push(match wanted.get(field) {
                Some(value) => json!({"op": "add", "path": path, "value": value}),
                None => json!({"op": "remove", "path": path}),
            });
            meaning["reset"].as_array_mut().expect("a list").push(json!(field));
            meaning[field] = wanted[field].clone();
        }
        let mut request = patch(user, service, Value::Array(operations), meaning, None);
        request.content_type = "application/json-patch+json";
        request
    }

    /// `guideway expose` sends the flags that are given, and creates a service that does not exist.
    pub(super) fn expose(&mut self, user: User, service: &ServiceName) -> Request {
        let flags = match self.now.spec(service) {
            None => self.new_file(service),
            Some(stored) if self.random.chance(25) => edits::directive(self.random, &service.namespace, stored),
            Some(_) => self.edit(user, service),
        };
        patch(user, service, json!({ "spec": flags }), flags, None).with("nameFlags=true&force=false")
    }

    /// The dashboard's form sends the fields that differ from the service that it has loaded, and the version of that.
    pub(super) fn form(&mut self, user: User, service: &ServiceName) -> Request {
        let Some(loaded) = self.now.services.get(service) else {
            let fields = self.new_file(service);
            return patch(user, service, json!({ "spec": fields }), fields, None);
        };
        let wanted = spec::edited(&loaded.spec, &self.edit(user, service));
        let fields = spec::three_way_patch(&loaded.spec, &loaded.spec, &wanted);
        let body = json!({"metadata": {"resourceVersion": loaded.metadata["resourceVersion"]}, "spec": fields});
        patch(user, service, body, fields, Some(loaded.spec.clone()))
    }

    pub(super) fn label(&mut self, user: User, service: &ServiceName) -> Request {
        let body = json!({"metadata": {"labels": {"tier": self.random.pick(&["gold", "silver"])}}});
        patch(user, service, body, json!({}), None)
    }

    fn edit(&mut self, user: User, service: &ServiceName) -> Value {
        let stored = self.now.spec(service).unwrap_or(&Value::Null);
        if user == User::Maintainer && self.random.chance(60) {
            return edits::weights(self.random, stored);
        }
        edits::edit(self.random, &service.namespace, stored)
    }
}

fn patch(user: User, service: &ServiceName, body: Value, meaning: Value, based_on: Option<Value>) -> Request {
    let intent = Intent::Change(Change {
        writes: vec![(service.clone(), Write::Patch(meaning))],
        based_on,
        ..Change::default()
    });
    Request::new(user, Method::PATCH, service_path(service), body, intent)
}
