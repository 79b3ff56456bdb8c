//! Requests that write no `spec` of a service: deletes, writes to other objects, and those about the history.

use guideway_resources::Kind;
use guideway_resources::name::Name;
use hyper::Method;
use serde_json::{Value, json};

use super::Generator;
use crate::rest::operators::cluster::certificate;
use crate::rest::operators::export::export;
use crate::rest::operators::reach::ServiceName;
use crate::rest::operators::request::{Change, GROUP, Intent, Request, User, service_path};

pub(super) fn delete(user: User, service: &ServiceName) -> Request {
    let intent = Intent::Change(Change {
        deletions: vec![service.clone()],
        ..Change::default()
    });
    Request::new(user, Method::DELETE, service_path(service), Value::Null, intent)
}

impl Generator<'_> {
    pub(super) fn write_part(&mut self, user: User, service: &ServiceName) -> Request {
        let mut parts = Vec::from_iter(self.now.parts().filter(|part| !part.meta().owner_references.is_empty()));
        self.random.shuffle(&mut parts);
        let own = parts.iter().find(|part| {
            part.meta().namespace == service.namespace && part.meta().owner_references[0].name == service.name
        });
        let part = own.or(parts.first()).expect("a stored service has parts");
        let key = part.key();
        let info = key.kind.info();
        let path = format!(
            "/apis/{}/namespaces/{}/{}/{}",
            info.api_version(),
            key.namespace,
            info.plural,
            key.name
        );
        let settings = match key.kind {
            Kind::ClientTrafficPolicy => json!({"spec": {"authorization": null, "refusalAction": "Drop"}}),
            Kind::BackendTrafficPolicy => json!({"spec": {"proxyProtocol": {"version": "V1"}}}),
            Kind::Backend => json!({"spec": {"endpoints": [{"ip": "10.9.0.1", "port": 8443}]}}),
            _ => json!({"metadata": {"annotations": {"example.com/note": "changed"}}}),
        };
        let label = json!({"metadata": {"labels": {"tier": "gold"}}});
        let mut whole = part.encode(info.version);
        json_patch::merge(&mut whole, &settings);
        let intent = Intent::WritePart(key.clone());
        match self.random.below(7) {
            0 | 1 => Request::new(user, Method::PATCH, path, label, intent),
            2 => {
                let body = json!({"metadata": {"labels": null, "ownerReferences": null}});
                Request::new(user, Method::PATCH, path, body, intent)
            }
            3 => Request::new(user, Method::PATCH, path, settings, intent),
            4 => Request::new(user, Method::DELETE, path, Value::Null, intent),
            5 => Request::new(user, Method::PUT, path, whole, intent),
            _ => {
                whole["metadata"] = json!({"name": key.name, "labels": whole["metadata"]["labels"]});
                Request::apply(user, &key.namespace, json!({ "objects": [whole] }), intent).with("force=true")
            }
        }
    }

    /// As `guideway certificate set` sends it.
    pub(super) fn set_certificate(&mut self, user: User, service: &ServiceName) -> Request {
        let name = self.random.pick(&["first", "first", "second"]);
        let secret = certificate(&service.namespace, name, self.random.below(2));
        let body = json!({"metadata": {"name": "certificate"}, "spec": {"objects": [secret]}});
        let path = format!("{GROUP}/namespaces/{}/changesets", service.namespace);
        let intent = Intent::SetCertificate(Name::new(&service.namespace, name).key(Kind::Secret));
        Request::new(user, Method::POST, path, body, intent).with("fieldManager=guideway-certificate&force=true")
    }

    /// As `kubectl create clusterrolebinding` sends it.
    pub(super) fn create_binding(&mut self) -> Request {
        let group = "rbac.authorization.k8s.io";
        let name = self.random.pick(&["prometheus", "grafana", "alerts", "reports"]);
        let body = json!({
            "metadata": {"name": name}, "subjects": [{"apiGroup": group, "kind": "User", "name": name}],
            "roleRef": {"apiGroup": group, "kind": "ClusterRole", "name": "system:monitoring"},
        });
        let path = format!("/apis/{group}/v1/clusterrolebindings");
        Request::new(User::Admin, Method::POST, path, body, Intent::CreateBinding).with("fieldManager=kubectl-create")
    }

    /// It never undoes the revision that has prepared the cluster.
    pub(super) fn rollback(&mut self, user: User) -> Request {
        let prepared = self.promises.first_revision();
        let recent = self.now.revision().saturating_sub(self.random.below(4) as u64);
        let spec = match self.random.below(4) {
            0 => json!({ "toRevision": recent.saturating_sub(1).max(prepared) }),
            1 => json!({ "revision": recent.max(prepared + 1) }),
            _ => json!({}),
        };
        let body = json!({"metadata": {"name": "rollback"}, "spec": spec});
        Request::new(user, Method::POST, format!("{GROUP}/rollbacks"), body, Intent::Rollback)
    }

    pub(super) fn confirm(&mut self, user: User) -> Request {
        let revision = self.random.pick(&Vec::from_iter(self.promises.pending.keys()));
        let body = json!({"metadata": {"name": "confirm"}, "spec": {"revision": revision}});
        Request::new(
            user,
            Method::POST,
            format!("{GROUP}/confirmations"),
            body,
            Intent::Confirm,
        )
    }

    pub(super) fn deadline(&self) -> Request {
        let oldest = self.promises.pending.keys().next().expect("a pending revision");
        Request::new(
            User::Admin,
            Method::POST,
            String::new(),
            Value::Null,
            Intent::Deadline(*oldest),
        )
    }

    pub(super) async fn apply_export(&mut self) -> Request {
        let set = json!({"objects": export(self.cluster, self.now).await, "replace": self.random.chance(50)});
        Request::apply(User::Admin, "default", set, Intent::ApplyExport)
    }
}
