//! Lets a watch of ExposedServices follow their status, which changes without a new version of the object.
//!
//! It compares each service with what the client was last sent, at the interval of the computed kinds, and only if the state has
//! changed.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use guideway_resources::{Kind, Object, ObjectKey};
use guideway_state::State;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::catalog::selector::Selector;
use crate::http::blocking::blocking;
use crate::http::status::Status;
use crate::request::service_status;
use crate::request::target::Target;

/// Services with their status.
type Services = BTreeMap<ObjectKey, (Object, Value)>;

pub(super) struct Statuses {
    sent: Services,
    /// The state of the last comparison.
    compared: Weak<State>,
    interval: Duration,
    /// When the next comparison is due.
    pub(super) next: Instant,
}

impl Statuses {
    pub(super) fn new(interval: Duration) -> Statuses {
        Statuses {
            sent: Services::new(),
            compared: Weak::new(),
            interval,
            next: Instant::now() + interval,
        }
    }

    /// The status for an event, which is remembered.
    pub(super) fn record(&mut self, state: &State, event: &str, service: &Object) -> Value {
        let key = service.key();
        let status = json!(service_status::of(state, &key));
        if event == "DELETED" {
            self.sent.remove(&key);
        } else {
            self.sent.insert(key, (service.clone(), status.clone()));
        }
        status
    }

    /// The events that bring the client up to date with a state whose changes it has had. A client that resumes a watch gets every
    /// service once, because the status that it has is not known.
    pub(super) async fn compare(
        &mut self,
        state: &Arc<State>,
        target: &Target,
        selector: &Selector,
    ) -> Result<Vec<(&'static str, Object)>, Status> {
        self.next = Instant::now() + self.interval;
        if self.compared.ptr_eq(&Arc::downgrade(state)) {
            return Ok(Vec::new());
        }
        self.compared = Arc::downgrade(state);
        let (copy, target, selector) = (Arc::clone(state), target.clone(), selector.clone());
        let current = blocking(move || selected(&copy, &target, &selector)).await?;
        let mut events = Vec::new();
        for (key, now) in &current {
            match self.sent.get(key) {
                Some(sent) if sent == now => {}
                _ => events.push(("MODIFIED", now.0.clone())),
            }
        }
        let gone = self.sent.iter().filter(|(key, _)| !current.contains_key(key));
        events.extend(gone.map(|(_, (service, _))| ("DELETED", service.clone())));
        Ok(events)
    }
}

fn selected(state: &State, target: &Target, selector: &Selector) -> Services {
    let all = state.list(Kind::ExposedService, target.namespace.as_deref(), None);
    let with_status = |service: &Object| {
        let key = service.key();
        let status = json!(service_status::of(state, &key));
        (key, (service.clone(), status))
    };
    all.filter(|service| selector.matches(service.meta()))
        .map(with_status)
        .collect()
}
