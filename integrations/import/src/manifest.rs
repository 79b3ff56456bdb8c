//! One manifest of the output.

use guideway_resources::meta::ObjectMeta;
use guideway_resources::object::FieldValidation;
use guideway_resources::{Kind, Object};
use serde_json::{Value, json};

use crate::report::{Problem, Report};

/// It is JSON, because it omits the defaults that the API's types would write.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Manifest {
    pub(crate) kind: Kind,
    pub(crate) version: &'static str,
    pub(crate) metadata: ObjectMeta,
    /// The fields after `metadata`.
    body: Vec<(&'static str, Value)>,
}

impl Manifest {
    fn new(kind: Kind, name: &str, body: Vec<(&'static str, Value)>) -> Manifest {
        Manifest {
            kind,
            version: kind.info().version,
            metadata: ObjectMeta {
                name: name.to_owned(),
                ..ObjectMeta::default()
            },
            body,
        }
    }

    pub(crate) fn with_spec(kind: Kind, name: &str, spec: Value) -> Manifest {
        Manifest::new(kind, name, vec![("spec", spec)])
    }

    pub(crate) fn secret(name: &str, secret_type: &str, data: Value) -> Manifest {
        Manifest::new(
            Kind::Secret,
            name,
            vec![("type", json!(secret_type)), ("stringData", data)],
        )
    }

    pub(crate) fn config_map(name: &str, data: Value) -> Manifest {
        Manifest::new(Kind::ConfigMap, name, vec![("data", data)])
    }

    /// Its JSON, if the API would accept it. The API's warnings go into the report.
    pub(crate) fn validated(&self, report: &Report<'_>, line: usize) -> Result<Value, Problem> {
        let info = self.kind.info();
        let mut json =
            json!({ "apiVersion": info.api_version_as(self.version), "kind": info.name, "metadata": self.metadata });
        for (field, value) in &self.body {
            json[field] = value.clone();
        }
        let what = format!("{} {}", info.name, self.metadata.name);
        let decoded = Object::decode(self.kind, json.clone(), FieldValidation::Strict).map_err(|causes| {
            let causes = Vec::from_iter(causes.iter().map(|cause| format!("{}: {}", cause.field, cause.message)));
            Problem::new(line, format!("{what} would be invalid: {}", causes.join("; ")))
        })?;
        for warning in decoded.warnings {
            report.warn(line, format!("{what}: {warning}"));
        }
        Ok(json)
    }
}
