//! The listeners of a service, and their names.
//!
//! Policies, statistics and sessions refer to a listener by its name, so it keeps that for as long as its hostname or port stays. A new
//! service names its listeners by position. Where a change makes the names differ from that, the annotation [`LISTENER_NAMES`] has them.

use std::collections::{BTreeMap, BTreeSet};

use guideway_resources::meta::ObjectMeta;
use guideway_resources::resource::{ExposedService, Listener};
use serde_json::json;

use crate::service::{ANY_HOSTNAME, Service};
use crate::{Error, Naming};

/// The annotation with a JSON object that gives each listener's name, by its hostname or else its port.
pub const LISTENER_NAMES: &str = "guideway.dev/listener-names";

/// Names of listeners, by [`identity`].
pub(crate) type Names = BTreeMap<String, String>;

/// One listener of a service.
pub(crate) struct Slot {
    pub(crate) name: String,
    pub(crate) protocol: &'static str,
    pub(crate) port: u16,
    pub(crate) hostname: Option<String>,
}

/// The key under which a listener keeps its name.
pub(crate) fn identity(protocol: &str, port: u16, hostname: Option<&str>) -> String {
    let prefix = match protocol {
        Listener::HTTP => return format!("http/{port}/{}", hostname.unwrap_or(ANY_HOSTNAME)),
        Listener::QUIC => "quic/",
        "UDP" => "udp/",
        _ => "",
    };
    match hostname {
        Some(hostname) => format!("{prefix}{hostname}"),
        None => format!("{prefix}{port}"),
    }
}

/// Gives the listeners of a changed service the names that they have in the stored one, unless its own annotation names them.
/// An invalid service stays as it is.
pub fn keep_listener_names(changed: &mut ExposedService, stored: &ExposedService) {
    let (Ok(written), Ok(kept)) = (annotated(&changed.metadata), annotated(&stored.metadata)) else {
        return;
    };
    let Ok(before) = Service::read(stored, Naming::Fields) else {
        return;
    };
    let Ok(after) = Service::read(changed, Naming::Fields) else {
        return;
    };
    let before = names_of(&before.listeners(&[&kept]));
    let names = names_of(&after.listeners(&[&written, &before]));
    annotate(changed, &names);
}

/// Writes the annotation, or removes it if the listeners have these names without it.
pub(crate) fn annotate(service: &mut ExposedService, names: &Names) {
    let by_position = Service::read(service, Naming::Fields).map(|read| names_of(&read.listeners(&[])));
    let annotations = &mut service.metadata.annotations;
    if by_position.as_ref() == Ok(names) {
        annotations.remove(LISTENER_NAMES);
    } else {
        annotations.insert(LISTENER_NAMES.to_owned(), json!(names).to_string());
    }
}

/// The names in the annotation.
pub(crate) fn annotated(metadata: &ObjectMeta) -> Result<Names, Error> {
    let Some(annotation) = metadata.annotations.get(LISTENER_NAMES) else {
        return Ok(Names::new());
    };
    serde_json::from_str(annotation).map_err(|_| Error::Invalid {
        field: format!("metadata.annotations[{LISTENER_NAMES}]"),
        rule: "must be a JSON object with the name of each listener; correct it, or omit it".to_owned(),
    })
}

fn names_of(slots: &[Slot]) -> Names {
    slots.iter().map(|slot| (slot.identity(), slot.name.clone())).collect()
}

impl Slot {
    fn identity(&self) -> String {
        identity(self.protocol, self.port, self.hostname.as_deref())
    }

    /// The names for a new listener whose position gives it one that is taken.
    fn other_names(&self) -> impl Iterator<Item = String> + use<> {
        let prefix = self.protocol.trim_start_matches("guideway.dev/").to_lowercase();
        let first = match self.protocol {
            "TCP" | "UDP" => u32::from(self.port),
            _ => 1,
        };
        (first..).map(move |number| format!("{prefix}-{number}"))
    }
}

impl Service<'_> {
    /// The listeners. Each has its name from the first of `known` in which that is still free, or else from its position.
    pub(crate) fn listeners(&self, known: &[&Names]) -> Vec<Slot> {
        let mut slots = self.listeners_by_position();
        let by_position = names_of(&slots);
        let mut names: Vec<Option<String>> = vec![None; slots.len()];
        let mut taken = BTreeSet::new();
        for source in known.iter().copied().chain([&by_position]) {
            for (slot, name) in slots.iter().zip(&mut names) {
                if name.is_none()
                    && let Some(wanted) = source.get(&slot.identity())
                    && taken.insert(wanted.clone())
                {
                    *name = Some(wanted.clone());
                }
            }
        }
        for (slot, name) in slots.iter_mut().zip(names) {
            let name = name.or_else(|| slot.other_names().find(|other| taken.insert(other.clone())));
            slot.name = name.unwrap_or_default();
        }
        slots
    }

    /// Each server name gets a listener of its own, so that other services can have the other names of the port.
    fn listeners_by_position(&self) -> Vec<Slot> {
        let protocol = self.protocol.name();
        let prefix = protocol.to_lowercase();
        let mut slots = Vec::new();
        for (index, &port) in self.spec.ports.iter().enumerate() {
            if self.hostnames.is_empty() {
                let name = match index {
                    0 => prefix.clone(),
                    _ => format!("{prefix}-{port}"),
                };
                slots.push(Slot {
                    name,
                    protocol,
                    port,
                    hostname: None,
                });
            }
            for (number, hostname) in (1..).zip(&self.hostnames) {
                let slot = |name, protocol| Slot {
                    name,
                    protocol,
                    port,
                    hostname: (hostname != ANY_HOSTNAME).then(|| hostname.clone()),
                };
                match self.http_ports.iter().position(|http| *http == port) {
                    Some(0) => slots.push(slot(format!("http-{number}"), Listener::HTTP)),
                    Some(_) => slots.push(slot(format!("http-{number}-{port}"), Listener::HTTP)),
                    None => {
                        slots.push(slot(format!("{prefix}-{number}"), protocol));
                        slots.extend(self.spec.quic.then(|| slot(format!("quic-{number}"), Listener::QUIC)));
                    }
                }
            }
        }
        slots
    }
}
