//! How a partial update changes the endpoints, the standbys and what refers to them.

use std::collections::{BTreeMap, BTreeSet};

use guideway_resources::resource::{BackendEndpoint, ExposedServiceSpec};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Directives, Update};
use crate::endpoints::{self, endpoint, overlap, selects, shown, shown_with_name};
use crate::service::{MAX_ITEMS, list};
use crate::{Error, Naming, invalid, settings};

/// An entry of `endpoints` or `standby`.
struct Entry {
    text: String,
    /// With the port of a service that has only one.
    endpoint: BackendEndpoint,
}

/// The endpoints and standbys of a `spec`.
struct Servers {
    ports: Vec<u16>,
    primary: Vec<Entry>,
    standby: Vec<Entry>,
}

impl Update<'_> {
    pub(super) fn change_servers(&mut self, directives: &Directives, naming: Naming) -> Result<(), Error> {
        // Decoding reports a field of the wrong type.
        let Ok(mut spec) = ExposedServiceSpec::deserialize(Value::Object(self.result.clone())) else {
            return Ok(());
        };
        if spec.weights.len() > MAX_ITEMS {
            return Ok(());
        }
        let mut servers = Servers::of(&spec)?;
        // An endpoint that the patch gives one role loses the other.
        match (self.sets("endpoints"), self.sets("standby")) {
            (true, false) => remove_listed(&mut servers.standby, &servers.primary),
            (false, true) => remove_listed(&mut servers.primary, &servers.standby),
            _ => {}
        }
        let usual_port = servers.usual_port();
        for removed in list("removeEndpoints", &directives.remove_endpoints, endpoint)? {
            servers.remove(&removed)?;
        }
        for added in list("addEndpoints", &directives.add_endpoints, endpoint)? {
            servers.add(added, usual_port);
        }
        if servers.primary.is_empty() && !directives.remove_endpoints.is_empty() {
            let add = naming.of("addEndpoints");
            let rule = format!("would leave no endpoint; give another with {add}, or delete the service");
            return Err(invalid("removeEndpoints", rule));
        }
        self.follow_weights(&mut spec.weights, &servers)?;
        self.follow_refinements(&servers);
        let texts = |entries: &[Entry]| Value::from_iter(entries.iter().map(|entry| entry.text.as_str()));
        self.result.insert("endpoints".to_owned(), texts(&servers.primary));
        self.result.insert("standby".to_owned(), texts(&servers.standby));
        self.result.insert("weights".to_owned(), json!(spec.weights));
        Ok(())
    }

    /// Each endpoint keeps its stored weight unless the patch names it, whichever spelling the two use.
    fn follow_weights(&self, weights: &mut BTreeMap<String, u32>, servers: &Servers) -> Result<(), Error> {
        let given = self.given.get("weights").and_then(Value::as_object);
        let given = BTreeSet::from_iter(given.into_iter().flat_map(|given| given.keys()));
        let mut named = BTreeSet::new();
        for text in &given {
            named.extend(servers.selected_by(text));
        }
        let before = Servers::of(self.stored)?;
        let all = Vec::from_iter(servers.all());
        for (text, weight) in weights.clone() {
            if given.contains(&text) {
                continue;
            }
            let selected = servers.selected_by(&text);
            let has_unwanted_port = servers.has_route_per_port() && endpoint(&text).is_ok_and(|key| key.port > 0);
            if !selected.is_empty() && selected.is_disjoint(&named) && !has_unwanted_port {
                continue;
            }
            // The endpoints that it selected and that stay get it under their addresses.
            weights.remove(&text);
            let earlier = before.selected_by(&text);
            for (_, old) in before.all().enumerate().filter(|(index, _)| earlier.contains(index)) {
                let same = all.iter().position(|entry| overlap(&entry.endpoint, &old.endpoint));
                if let Some(index) = same.filter(|index| !named.contains(index)) {
                    weights.entry(shown(&all[index].endpoint)).or_insert(weight);
                }
            }
        }
        Ok(())
    }

    /// Removes the entries of `backend.endpoints` whose endpoints are gone. A new list of endpoints also replaces SRV records.
    fn follow_refinements(&mut self, servers: &Servers) {
        let replaces_all = self.sets("endpoints") && self.stored.endpoints.is_empty();
        if self.sets("backend.endpoints") {
            return;
        }
        let entries = self
            .result
            .get_mut("backend")
            .and_then(|backend| backend.get_mut("endpoints"));
        let Some(Value::Array(entries)) = entries else {
            return;
        };
        entries.retain(|entry| match endpoints::refined_by(entry) {
            Some(selector) => servers.all().any(|listed| overlap(&selector, &listed.endpoint)),
            None => !replaces_all,
        });
        if entries.is_empty() {
            settings::remove(&mut self.result, "backend.endpoints");
        }
    }
}

fn remove_listed(entries: &mut Vec<Entry>, others: &[Entry]) {
    entries.retain(|entry| !others.iter().any(|other| overlap(&other.endpoint, &entry.endpoint)));
}

impl Servers {
    fn of(spec: &ExposedServiceSpec) -> Result<Servers, Error> {
        let entries = |field, texts: &[String]| {
            let parsed = list(field, texts, endpoint)?.into_iter().zip(texts);
            let entries = parsed.map(|(endpoint, text)| Entry::new(text.clone(), endpoint, &spec.ports));
            Ok::<Vec<Entry>, Error>(entries.collect())
        };
        Ok(Servers {
            ports: spec.ports.clone(),
            primary: entries("endpoints", &spec.endpoints)?,
            standby: entries("standby", &spec.standby)?,
        })
    }

    fn all(&self) -> impl Iterator<Item = &Entry> {
        self.primary.iter().chain(&self.standby)
    }

    fn has_route_per_port(&self) -> bool {
        self.all().any(|entry| entry.endpoint.port == 0)
    }

    /// The positions in [`Servers::all`] of the endpoints that a key of `weights` selects.
    fn selected_by(&self, text: &str) -> BTreeSet<usize> {
        let Ok(selector) = endpoint(text) else {
            return BTreeSet::new();
        };
        let selected = self
            .all()
            .enumerate()
            .filter(|(_, entry)| selects(&selector, &entry.endpoint));
        selected.map(|(index, _)| index).collect()
    }

    /// The port that every endpoint is written with, or else 0. A new server is usually like the others.
    fn usual_port(&self) -> u16 {
        let written = self.primary.iter().filter_map(|entry| endpoint(&entry.text).ok());
        let ports = BTreeSet::from_iter(written.map(|endpoint| endpoint.port));
        match ports.first() {
            Some(port) if ports.len() == 1 => *port,
            _ => 0,
        }
    }

    fn remove(&mut self, removed: &BackendEndpoint) -> Result<(), Error> {
        let text = shown(removed);
        if !self.all().any(|entry| selects(removed, &entry.endpoint)) {
            let all = Vec::from_iter(self.all().map(|entry| shown_with_name(&entry.endpoint))).join(", ");
            let rule = format!("{text}: the service has no such endpoint; it has [{all}]");
            return Err(invalid("removeEndpoints", rule));
        }
        if self.has_route_per_port() && removed.port > 0 {
            let rule = format!("{text}: omit the port, because each server has all ports of the service");
            return Err(invalid("removeEndpoints", rule));
        }
        self.primary.retain(|entry| !selects(removed, &entry.endpoint));
        self.standby.retain(|entry| !selects(removed, &entry.endpoint));
        Ok(())
    }

    fn add(&mut self, mut added: BackendEndpoint, usual_port: u16) {
        if added.port == 0 {
            added.port = usual_port;
        }
        let new = Entry::new(shown_with_name(&added), added, &self.ports);
        self.standby.retain(|entry| !overlap(&entry.endpoint, &new.endpoint));
        let known = self
            .primary
            .iter_mut()
            .find(|entry| overlap(&entry.endpoint, &new.endpoint));
        match (known, &new.endpoint.server) {
            (Some(known), Some(name)) => {
                let address = known.text.rsplit('=').next().unwrap_or_default();
                known.text = format!("{name}={address}");
                known.endpoint.server = Some(name.clone());
            }
            (Some(_), None) => {}
            (None, _) => self.primary.push(new),
        }
    }
}

impl Entry {
    fn new(text: String, mut endpoint: BackendEndpoint, ports: &[u16]) -> Entry {
        if let (0, [only]) = (endpoint.port, ports) {
            endpoint.port = *only;
        }
        Entry { text, endpoint }
    }
}
