//! Requests that carry whole services, as files have them.

use std::collections::BTreeSet;

use hyper::Method;
use serde_json::{Value, json};

use super::{Generator, SERVICE_NAMES, manifest};
use crate::rest::operators::cluster::NAMESPACES;
use crate::rest::operators::export::LAST_APPLIED;
use crate::rest::operators::reach::ServiceName;
use crate::rest::operators::request::{Change, Intent, Request, User, Write, service_path, services_path};
use crate::rest::operators::{edits, spec};

impl Generator<'_> {
    pub(super) fn post(&mut self, user: User, service: &ServiceName) -> Request {
        let file = self.new_file(service);
        let body = manifest(service, &file);
        let path = services_path(&service.namespace);
        Request::new(user, Method::POST, path, body, whole(service, file, None))
    }

    pub(super) fn put(&mut self, user: User, service: &ServiceName) -> Request {
        let file = self.file(service);
        let mut body = manifest(service, &file);
        let mut based_on = None;
        if self.random.chance(50)
            && let Some(stored) = self.now.services.get(service)
        {
            body["metadata"] = stored.metadata.clone();
            based_on = Some(stored.spec.clone());
        }
        let intent = whole(service, file, based_on);
        Request::new(user, Method::PUT, service_path(service), body, intent)
    }

    pub(super) fn server_side_apply(&mut self, user: User, service: &ServiceName) -> Request {
        let file = self.file(service);
        let body = manifest(service, &file);
        let intent = whole(service, file, None);
        let mut request = Request::new(user, Method::PATCH, service_path(service), body, intent);
        request.content_type = "application/apply-patch+yaml";
        let manager = self.random.pick(&["fieldManager=kubectl", "fieldManager=pipeline"]);
        self.sometimes_forcing_conflicts(request.with(manager))
    }

    /// kubectl reads the service, and then creates it, patches it, or finds nothing to send.
    pub(super) fn kubectl_apply(&mut self, user: User, service: &ServiceName) -> Request {
        let stored = self.now.services.get(service);
        let annotation = stored.and_then(|stored| stored.metadata["annotations"][LAST_APPLIED].as_str());
        let earlier: Value = annotation.map_or(Value::Null, |text| serde_json::from_str(text).expect("JSON"));
        let file = match self.promises.kubectl_files.get(service) {
            Some(same) if self.random.chance(40) => same.clone(),
            _ => self.file(service),
        };
        let mut body = manifest(service, &file);
        body["metadata"]["annotations"] = json!({ LAST_APPLIED: body.to_string() });
        let manager = "fieldManager=kubectl-client-side-apply";
        let Some(stored) = stored else {
            let path = services_path(&service.namespace);
            return Request::new(user, Method::POST, path, body, whole(service, file, None)).with(manager);
        };
        let patch = spec::three_way_patch(&earlier["spec"], &stored.spec, &file);
        let sends_nothing = patch == json!({}) && earlier["spec"] == file;
        let body = json!({"metadata": {"annotations": body["metadata"]["annotations"]}, "spec": patch});
        let intent = Intent::Change(Change {
            writes: vec![(service.clone(), Write::Kubectl { file, patch })],
            ..Change::default()
        });
        if sends_nothing {
            return Request::new(user, Method::GET, service_path(service), Value::Null, intent);
        }
        Request::new(user, Method::PATCH, service_path(service), body, intent).with(manager)
    }

    pub(super) fn apply(&mut self, user: User, service: &ServiceName) -> Request {
        let mut files = vec![(service.clone(), self.file(service))];
        let other = self.neighbour(service, user == User::Admin);
        if self.random.chance(30) && other != *service {
            files.push((other.clone(), self.file(&other)));
        }
        self.change_set(user, service, files, None)
    }

    /// The files have the stored services of a namespace or of the cluster, with one of them changed, renamed or left out.
    pub(super) fn prune(&mut self, user: User, service: &ServiceName) -> Request {
        let prunes_all = user == User::Admin && self.random.chance(50);
        let scope = match prunes_all {
            true => NAMESPACES.to_vec(),
            false => vec![service.namespace.as_str()],
        };
        let mut files = Vec::new();
        for (other, stored) in &self.now.services {
            if other != service && scope.contains(&other.namespace.as_str()) {
                files.push((other.clone(), stored.spec.clone()));
            }
        }
        let renamed = self.neighbour(service, prunes_all);
        let can_rename = !self.now.services.contains_key(&renamed);
        match (self.random.below(10), self.now.spec(service)) {
            (0..2, _) if !files.is_empty() => {}
            (2..4, Some(stored)) if can_rename => files.push((renamed, stored.clone())),
            (4..7, Some(_)) if can_rename => files.push((renamed, self.file(service))),
            (7, _) => files = vec![(renamed.clone(), self.file(&renamed))],
            _ => files.push((service.clone(), self.file(service))),
        }
        self.random.shuffle(&mut files);
        self.change_set(user, service, files, Some(&scope))
    }

    /// `pruned` has the namespaces in which it deletes what the files lack.
    fn change_set(
        &mut self,
        user: User,
        service: &ServiceName,
        files: Vec<(ServiceName, Value)>,
        pruned: Option<&[&str]>,
    ) -> Request {
        let is_pruned = |namespace: &str| pruned.is_some_and(|scope| scope.contains(&namespace));
        let mut change = Change::default();
        let mut deletions = Vec::new();
        for stored in self.now.services.keys() {
            if is_pruned(&stored.namespace) && files.iter().all(|(kept, _)| kept != stored) {
                let mut reference = manifest(stored, &Value::Null);
                spec::set(&mut reference, "spec", Value::Null);
                deletions.push(reference);
                change.deletions.push(stored.clone());
            }
        }
        let mut orphans = BTreeSet::new();
        for key in self.now.orphans().map(|orphan| orphan.key()) {
            if is_pruned(&key.namespace) {
                let info = key.kind.info();
                let metadata = json!({"namespace": key.namespace, "name": key.name});
                deletions.push(json!({"apiVersion": info.api_version(), "kind": info.name, "metadata": metadata}));
                orphans.insert(ServiceName::new(&key.namespace, &key.name));
            }
        }
        change.pruned_orphans.extend(orphans);
        let objects = Vec::from_iter(files.iter().map(|(service, file)| manifest(service, file)));
        let writes = files.into_iter().map(|(service, file)| (service, Write::Whole(file)));
        change.writes.extend(writes);
        let set = json!({"objects": objects, "deletions": deletions, "replace": pruned.is_some()});
        self.sometimes_forcing_conflicts(Request::apply(user, &service.namespace, set, Intent::Change(change)))
    }

    fn sometimes_forcing_conflicts(&mut self, request: Request) -> Request {
        if self.random.chance(80) {
            return request.with("force=true");
        }
        request
    }

    fn neighbour(&mut self, service: &ServiceName, in_any_namespace: bool) -> ServiceName {
        let mut namespace = service.namespace.as_str();
        if in_any_namespace && self.random.chance(60) {
            namespace = self.random.pick(&NAMESPACES);
        }
        ServiceName::new(namespace, self.random.pick(&SERVICE_NAMES))
    }

    /// A file for a service. It starts from what is stored, or from the last file, which lacks the patches since.
    fn file(&mut self, service: &ServiceName) -> Value {
        let last_file = self.promises.files.get(service);
        let stored = self.now.spec(service);
        let base = match self.random.below(10) {
            0 => None,
            1..5 => last_file.or(stored),
            _ => stored,
        };
        match base {
            None => self.new_file(service),
            Some(base) if self.random.chance(20) => base.clone(),
            Some(base) => spec::edited(base, &edits::edit(self.random, &service.namespace, base)),
        }
    }

    /// A new service, or a copy of a stored one with an edit.
    pub(super) fn new_file(&mut self, service: &ServiceName) -> Value {
        let original = self.neighbour(service, false);
        match self.now.spec(&original) {
            Some(original) if self.random.chance(40) => {
                spec::edited(original, &edits::edit(self.random, &service.namespace, original))
            }
            _ => edits::new_spec(self.random, &service.namespace, self.profile.percent_of_sites),
        }
    }
}

fn whole(service: &ServiceName, file: Value, based_on: Option<Value>) -> Intent {
    Intent::Change(Change {
        writes: vec![(service.clone(), Write::Whole(file))],
        based_on,
        ..Change::default()
    })
}
