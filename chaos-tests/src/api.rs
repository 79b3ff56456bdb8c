//! A plain HTTP client for a node's REST API.

use std::io;

use serde_json::{Value, json};

use crate::http::{self, Response};
use crate::{namespace, wait};

/// One node's API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Api {
    base: String,
    keep_alive: bool,
}

/// One entry of `status.conditions`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition {
    /// `True`, `False` or `Unknown`.
    pub status: String,
    /// The CamelCase reason.
    pub reason: String,
    /// The human-readable message.
    pub message: String,
}

/// `Node` as the API lists it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeStatus {
    /// `metadata.name`
    pub name: String,
    /// `leader`, `follower` or `learner`.
    pub role: String,
    /// The applied log index; `None` if the node did not respond.
    pub applied_index: Option<u64>,
    /// Active sessions; `None` if the node did not respond.
    pub sessions: Option<u64>,
    /// The whole object.
    pub object: Value,
}

impl Api {
    /// The API at a base URL such as `https://127.0.0.1:7070`.
    pub fn new(base: &str) -> Api {
        Api {
            base: base.trim_end_matches('/').to_owned(),
            keep_alive: false,
        }
    }

    /// Sets whether requests use [`http::send_pooled`]; by default each opens a new connection.
    pub(crate) fn keep_alive(self, keep_alive: bool) -> Api {
        Api { keep_alive, ..self }
    }

    fn request(&self, method: &str, path: &str, headers: &[(&str, &str)], body: &[u8]) -> io::Result<Response> {
        let send = if self.keep_alive { http::send_pooled } else { http::send };
        send(method, &self.url(path), headers, body)
    }

    /// Full URL of a path.
    pub fn url(&self, path: &str) -> String {
        format!("{}{path}", self.base)
    }

    /// Gets a path.
    pub fn get(&self, path: &str) -> io::Result<Response> {
        self.request("GET", path, &[], &[])
    }

    /// Sends JSON.
    pub fn send(&self, method: &str, path: &str, body: &Value) -> io::Result<Response> {
        self.send_as(method, path, "application/json", body.to_string().as_bytes())
    }

    /// Sends bytes with a content type.
    pub fn send_as(&self, method: &str, path: &str, content_type: &str, body: &[u8]) -> io::Result<Response> {
        self.request(method, path, &[("content-type", content_type)], body)
    }

    /// Creates an object.
    pub fn create(&self, object: &Value) -> io::Result<Response> {
        self.send("POST", &collection_of(object), object)
    }

    /// Creates or replaces an object, and returns it as stored. Panics if the API rejects it.
    pub fn apply(&self, object: &Value) -> Value {
        let path = path_of(object);
        wait::until(&format!("{path} is applied"), || {
            let created = self.create(object).map_err(|error| error.to_string())?;
            if created.status != 409 {
                return accepted(created);
            }
            let current = self.get(&path).map_err(|error| error.to_string())?;
            let mut next = object.clone();
            next["metadata"]["resourceVersion"] = current.json()["metadata"]["resourceVersion"].clone();
            accepted(self.send("PUT", &path, &next).map_err(|error| error.to_string())?)
        })
    }

    /// Applies each object in order.
    pub fn apply_all(&self, objects: &[Value]) {
        for object in objects {
            self.apply(object);
        }
    }

    /// Applies objects atomically in a ChangeSet, forcing field conflicts. Panics if the API rejects it.
    pub fn apply_together(&self, objects: &[Value]) {
        let set = json!({
            "apiVersion": "guideway.dev/v1alpha1", "kind": "ChangeSet",
            "metadata": {"name": "together", "namespace": namespace::current()},
            "spec": {"objects": objects},
        });
        let path = format!("{}?fieldManager=together&force=true", collection_of(&set));
        wait::until("objects are applied together", || {
            accepted(self.send("POST", &path, &set).map_err(|error| error.to_string())?)
        });
    }

    /// Deletes an object, ignoring 404.
    pub fn delete(&self, object: &Value) {
        let path = path_of(object);
        wait::until(&format!("{path} is deleted"), || {
            let response = self
                .request("DELETE", &path, &[], &[])
                .map_err(|error| error.to_string())?;
            if response.is_success() || response.status == 404 {
                return Ok(());
            }
            Err(format!("{}: {}", response.status, response.text()))
        });
    }

    /// The object as stored. Panics if it is not there.
    pub fn read(&self, object: &Value) -> Value {
        let path = path_of(object);
        wait::until(&format!("{path} is read"), || {
            accepted(self.get(&path).map_err(|error| error.to_string())?)
        })
    }

    /// Every item of a list, page by page.
    pub fn list(&self, path: &str, page: usize) -> Result<Vec<Value>, String> {
        let mut items = Vec::new();
        let mut next = String::new();
        loop {
            let query = if next.is_empty() {
                String::new()
            } else {
                format!("&continue={next}")
            };
            let separator = if path.contains('?') { '&' } else { '?' };
            let response = self
                .get(&format!("{path}{separator}limit={page}{query}"))
                .map_err(|error| error.to_string())?;
            if response.status != 200 {
                return Err(format!("{}: {}", response.status, response.text()));
            }
            let mut list = response.json();
            let Value::Array(more) = list["items"].take() else {
                return Err(format!("{path} answered without items: {list}"));
            };
            items.extend(more);
            match list["metadata"]["continue"].as_str() {
                Some(token) if !token.is_empty() => next = token.to_owned(),
                _ => return Ok(items),
            }
        }
    }

    /// The members, as this node sees them.
    pub fn nodes(&self) -> Result<Vec<NodeStatus>, String> {
        let items = self.list("/apis/guideway.dev/v1alpha1/nodes", 100)?;
        Ok(items.into_iter().map(NodeStatus::from_object).collect())
    }

    /// Checks that the cluster has exactly `wanted` members, all voters.
    pub fn voters(&self, wanted: usize) -> Result<(), String> {
        let nodes = self.nodes()?;
        let votes = nodes
            .iter()
            .filter(|node| ["leader", "follower"].contains(&node.role.as_str()));
        if votes.count() == wanted && nodes.len() == wanted {
            Ok(())
        } else {
            Err(format!("{nodes:?}"))
        }
    }

    /// Waits until the object's condition of this type has `status` for its newest generation; returns the condition.
    pub fn wait_condition(&self, object: &Value, condition: &str, status: &str) -> Condition {
        let path = path_of(object);
        wait::until(&format!("{condition}={status} on {path}"), || {
            let now = accepted(self.get(&path).map_err(|error| error.to_string())?)?;
            let found = condition_of(&now["status"]["conditions"], condition, &now["metadata"]["generation"]);
            match found {
                Some(found) if found.status == status => Ok(found),
                _ => Err(format!("status {}", now["status"])),
            }
        })
    }

    /// Waits for a condition on a route's first parent.
    pub fn wait_parent_condition(&self, route: &Value, condition: &str, status: &str, reason: &str) -> Condition {
        let path = path_of(route);
        wait::until(&format!("{condition}={status}/{reason} on {path}"), || {
            let now = accepted(self.get(&path).map_err(|error| error.to_string())?)?;
            let conditions = &now["status"]["parents"][0]["conditions"];
            match condition_of(conditions, condition, &now["metadata"]["generation"]) {
                Some(found) if found.status == status && found.reason == reason => Ok(found),
                _ => Err(format!("status {}", now["status"])),
            }
        })
    }
}

impl NodeStatus {
    fn from_object(object: Value) -> NodeStatus {
        let status = &object["status"];
        NodeStatus {
            name: object["metadata"]["name"].as_str().unwrap_or_default().to_owned(),
            role: status["role"].as_str().unwrap_or_default().to_owned(),
            applied_index: status["appliedIndex"].as_u64(),
            sessions: status["sessions"].as_u64(),
            object,
        }
    }
}

/// Finds the condition with this type and `observedGeneration`.
pub fn condition_of(conditions: &Value, condition: &str, generation: &Value) -> Option<Condition> {
    let found = conditions
        .as_array()?
        .iter()
        .find(|entry| entry["type"] == condition && entry["observedGeneration"] == *generation)?;
    let text = |field: &str| found[field].as_str().unwrap_or_default().to_owned();
    Some(Condition {
        status: text("status"),
        reason: text("reason"),
        message: text("message"),
    })
}

/// Path of an object, from its `apiVersion`, `kind` and names.
pub fn path_of(object: &Value) -> String {
    let name = object["metadata"]["name"].as_str().expect("a manifest has a name");
    format!("{}/{name}", collection_of(object))
}

/// Path of the collection an object belongs to.
pub fn collection_of(object: &Value) -> String {
    let version = object["apiVersion"].as_str().expect("a manifest has an apiVersion");
    let kind = object["kind"].as_str().expect("a manifest has a kind");
    let root = if version.contains('/') { "apis" } else { "api" };
    let plural = plural(kind);
    match object["metadata"]["namespace"].as_str() {
        Some(namespace) => format!("/{root}/{version}/namespaces/{namespace}/{plural}"),
        None => format!("/{root}/{version}/{plural}"),
    }
}

/// The plural resource name of a kind.
fn plural(kind: &str) -> String {
    let name = kind.to_ascii_lowercase();
    match name.strip_suffix("cy") {
        Some(stem) => format!("{stem}cies"),
        None if name == "endpoints" => name,
        None if name.ends_with('s') => format!("{name}es"),
        None => format!("{name}s"),
    }
}

fn accepted(response: Response) -> Result<Value, String> {
    // Retrying cannot fix a client error.
    assert!(
        !matches!(response.status, 400 | 403 | 405 | 413 | 415 | 422),
        "refused with {}: {}",
        response.status,
        response.text()
    );
    if response.is_success() {
        Ok(response.json())
    } else {
        Err(format!("{}: {}", response.status, response.text()))
    }
}
