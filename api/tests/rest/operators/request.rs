//! A request, what its author means by it, and its answer.

use std::fmt;

use guideway_resources::ObjectKey;
use hyper::Method;
use serde_json::{Value, json};

use super::reach::ServiceName;
use super::spec;

pub(super) const GROUP: &str = "/apis/guideway.dev/v1alpha1";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum User {
    Admin,
    /// Has the role `edit` in this namespace.
    Editor(&'static str),
    Maintainer,
    /// Has a Role that grants `get`, `patch` and `update` on the service shop/web, and nothing else.
    WebOwner,
}

/// The ways in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Way {
    Post,
    Put,
    MergePatch,
    JsonPatch,
    ServerSideApply,
    KubectlApply,
    Expose,
    Form,
    Label,
    Apply,
    Prune,
    Delete,
    Orphan,
    WritePart,
    SetCertificate,
    CreateBinding,
    Rollback,
    Confirm,
    Deadline,
    ApplyExport,
}

#[derive(Clone)]
pub(super) struct Request {
    pub(super) user: User,
    pub(super) method: Method,
    pub(super) path: String,
    pub(super) parameters: Vec<&'static str>,
    pub(super) content_type: &'static str,
    pub(super) body: Value,
    pub(super) intent: Intent,
}

#[derive(Clone)]
pub(super) enum Intent {
    Change(Change),
    WritePart(ObjectKey),
    /// Replaces the certificate in this Secret.
    SetCertificate(ObjectKey),
    CreateBinding,
    Rollback,
    Confirm,
    /// No request: the deadline of this revision passes.
    Deadline(u64),
    ApplyExport,
}

#[derive(Clone, Default)]
pub(super) struct Change {
    pub(super) writes: Vec<(ServiceName, Write)>,
    pub(super) deletions: Vec<ServiceName>,
    /// The former services whose plain objects it deletes.
    pub(super) pruned_orphans: Vec<ServiceName>,
    /// The `spec` that the author was looking at, if the request has its `resourceVersion`.
    pub(super) based_on: Option<Value>,
}

/// The write of a request to the `spec` of one service.
#[derive(Clone)]
pub(super) enum Write {
    Whole(Value),
    /// A merge patch, or one that means the same as the request.
    Patch(Value),
    /// kubectl sends the whole file in an annotation, beside a patch.
    Kubectl {
        file: Value,
        patch: Value,
    },
}

pub(super) struct Answer {
    pub(super) status: u16,
    pub(super) body: Value,
}

pub(super) fn services_path(namespace: &str) -> String {
    format!("{GROUP}/namespaces/{namespace}/exposedservices")
}

pub(super) fn service_path(service: &ServiceName) -> String {
    format!("{}/{}", services_path(&service.namespace), service.name)
}

impl User {
    pub(super) fn name(self) -> String {
        match self {
            User::Admin => "admin".to_owned(),
            User::Editor(namespace) => format!("{namespace}-editor"),
            User::Maintainer => "maintainer".to_owned(),
            User::WebOwner => "web-owner".to_owned(),
        }
    }
}

impl Request {
    pub(super) fn new(user: User, method: Method, path: String, body: Value, intent: Intent) -> Request {
        let content_type = match method {
            Method::PATCH => "application/merge-patch+json",
            _ => "application/json",
        };
        Request {
            user,
            method,
            path,
            parameters: Vec::new(),
            content_type,
            body,
            intent,
        }
    }

    /// A ChangeSet as `guideway apply` sends it.
    pub(super) fn apply(user: User, namespace: &str, mut spec: Value, intent: Intent) -> Request {
        spec["forceManagers"] = json!(["guideway-expose", "guideway-pool"]);
        let path = format!("{GROUP}/namespaces/{namespace}/changesets");
        let body = json!({"metadata": {"name": "apply"}, "spec": spec});
        Request::new(user, Method::POST, path, body, intent).with("fieldValidation=Strict&fieldManager=guideway")
    }

    pub(super) fn with(mut self, parameter: &'static str) -> Request {
        self.parameters.push(parameter);
        self
    }

    pub(super) fn uri(&self) -> String {
        if self.parameters.is_empty() {
            return self.path.clone();
        }
        format!("{}?{}", self.path, self.parameters.join("&"))
    }

    pub(super) fn ignores_problems(&self) -> bool {
        self.parameters.contains(&"ignoreProblems=true")
    }

    pub(super) fn orphans(&self) -> bool {
        self.parameters.contains(&"propagationPolicy=Orphan")
    }

    pub(super) fn has_deadline(&self) -> bool {
        self.parameters.contains(&"confirmWithin=10m") || self.body["spec"]["confirmWithin"].is_string()
    }
}

impl Write {
    /// Whether the request has words for a field. A whole `spec` has none for the fields that it omits.
    pub(super) fn names(&self, path: &str) -> bool {
        match self {
            Write::Whole(file) => !spec::get(file, path).is_null(),
            Write::Patch(patch) => spec::patch_names(patch, path),
            Write::Kubectl { file, patch } => !spec::get(file, path).is_null() || spec::patch_names(patch, path),
        }
    }
}

impl Answer {
    pub(super) fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }
}

/// One line of a history, without the boilerplate of the body.
impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Intent::Deadline(revision) = self.intent {
            return write!(f, "of revision {revision}");
        }
        let mut shown = self.parameters.clone();
        shown.retain(|parameter| !parameter.contains("fieldManager") && !parameter.contains("nameFlags"));
        write!(f, "by {}:", self.user.name())?;
        match &self.intent {
            Intent::Change(change) => write!(f, "{change}")?,
            Intent::WritePart(part) => write!(f, " {} {part} {:.120}", self.method, self.body.to_string())?,
            Intent::SetCertificate(secret) => {
                write!(f, " {secret} {}", self.body["spec"]["objects"][0]["metadata"]["labels"])?;
            }
            Intent::Rollback | Intent::Confirm => write!(f, " {}", self.body["spec"])?,
            Intent::CreateBinding => write!(f, " {}", self.body)?,
            Intent::ApplyExport | Intent::Deadline(_) => {}
        }
        if self.body["spec"]["confirmWithin"].is_string() {
            shown.push("confirmWithin=10m");
        }
        shown.iter().try_for_each(|parameter| write!(f, " {parameter}"))
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (service, write) in &self.writes {
            match write {
                Write::Whole(spec) | Write::Patch(spec) => write!(f, " {service} {spec}")?,
                Write::Kubectl { file, patch } => write!(f, " {service} {file} with the patch {patch}")?,
            }
        }
        for service in self.deletions.iter().chain(&self.pruned_orphans) {
            write!(f, " delete {service}")?;
        }
        if self.based_on.is_some() {
            write!(f, " with resourceVersion")?;
        }
        Ok(())
    }
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let message = spec::text(&self.body["message"]).lines().next().unwrap_or_default();
        write!(f, "{} {message:.240}", self.status)
    }
}
