//! A service that takes the address and the port of one that the same ChangeSet deletes counts as that service, so it cannot drop a
//! restriction without saying so.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use guideway_resources::name::Name;
use guideway_resources::resource::{ExposedService, ExposedServiceSpec};
use guideway_resources::{Kind, Object};
use guideway_state::{Command, State};
use guideway_status::host::HostKey;
use serde_json::Value;

use super::{Item, Write};
use crate::http::status::Status;
use crate::rest::services::{self, as_service};

/// Checks the planned write of each item.
pub(super) fn check(state: &State, items: &[Item], writes: &[Write]) -> Result<(), Status> {
    let deleted = restricted_deletions(state, items);
    if deleted.is_empty() {
        return Ok(());
    }
    for (item, write) in items.iter().zip(writes) {
        let (Command::Create { object, .. } | Command::Replace { object, .. }) = &write.command else {
            continue;
        };
        let (Some(new), Some(manifest)) = (as_service(object), &item.manifest) else {
            continue;
        };
        let stored = state
            .get(&item.key())
            .filter(|_| !item.is_recreated)
            .and_then(as_service);
        let on_its_ports = new.spec.ports.iter().filter_map(|port| deleted.get(port)).flatten();
        for old in on_its_ports {
            // A service that is beside the deleted one already does not replace it.
            let is_new_there = |stored: &ExposedService| {
                let (before, after) = (&stored.spec, &new.spec);
                (&before.ports, &before.hostnames, &before.addresses, &before.protocol)
                    != (&after.ports, &after.hostnames, &after.addresses, &after.protocol)
            };
            if stored.is_none_or(|stored| is_new_there(stored)) && may_take_clients(state, &new.spec, old) {
                let omitted = guideway_expose::omitted_restrictions(&old.spec, &manifest["spec"]);
                let holder = format!("the service {}, which it replaces,", Name::of(&old.metadata));
                let checked = services::refuse_omissions(&new.metadata.name, &omitted, &holder);
                checked.map_err(|status| status.within(&item.path))?;
            }
        }
    }
    Ok(())
}

/// The services with a restriction that the items delete, by themselves or with their namespace, under each of their ports.
fn restricted_deletions<'a>(state: &'a State, items: &'a [Item]) -> BTreeMap<u16, Vec<&'a ExposedService>> {
    let mut by_port = BTreeMap::<u16, Vec<&ExposedService>>::new();
    for item in items.iter().filter(|item| item.manifest.is_none()) {
        let objects: Vec<&Object> = match item.kind {
            Kind::ExposedService => Vec::from_iter(state.get(&item.key())),
            Kind::Namespace => state
                .list(Kind::ExposedService, Some(item.target.name()), None)
                .collect(),
            _ => continue,
        };
        for service in objects.into_iter().filter_map(as_service) {
            if guideway_expose::omitted_restrictions(&service.spec, &Value::Null).is_empty() {
                continue;
            }
            for port in &service.spec.ports {
                by_port.entry(*port).or_default().push(service);
            }
        }
    }
    by_port
}

/// Whether clients of `old` could reach a service with this `spec` on a port that both have. One that leaves its address to the
/// allocator may get that of `old`.
fn may_take_clients(state: &State, new: &ExposedServiceSpec, old: &ExposedService) -> bool {
    let has_tcp = |spec: &ExposedServiceSpec| spec.protocol.as_deref() != Some("UDP");
    let has_udp = |spec: &ExposedServiceSpec| !has_tcp(spec) || spec.quic;
    let shares_protocol = (has_tcp(new) && has_tcp(&old.spec)) || (has_udp(new) && has_udp(&old.spec));
    shares_protocol && shares_hostname(new, &old.spec) && may_share_address(state, new, old)
}

fn shares_hostname(one: &ExposedServiceSpec, other: &ExposedServiceSpec) -> bool {
    let keys = |spec: &ExposedServiceSpec| match spec.hostnames.is_empty() {
        true => vec![HostKey::of(None)],
        false => Vec::from_iter(spec.hostnames.iter().map(|name| {
            let name = name.to_ascii_lowercase();
            HostKey::of((name != "*").then_some(&name))
        })),
    };
    let others = keys(other);
    keys(one)
        .iter()
        .any(|name| others.iter().any(|other| name.covers(other) || other.covers(name)))
}

fn may_share_address(state: &State, new: &ExposedServiceSpec, old: &ExposedService) -> bool {
    let named: Option<BTreeSet<IpAddr>> = new.addresses.iter().map(|text| text.parse().ok()).collect();
    let Some(named) = named.filter(|named| !named.is_empty() && !named.iter().any(IpAddr::is_unspecified)) else {
        return true;
    };
    let Some(Object::Gateway(gateway)) = state.get(&Name::of(&old.metadata).key(Kind::Gateway)) else {
        return true;
    };
    let reported = gateway.status.addresses.iter().map(|address| &address.value);
    let mut held = reported
        .chain(&old.spec.addresses)
        .filter_map(|text| text.parse::<IpAddr>().ok());
    held.any(|address| address.is_unspecified() || named.contains(&address))
}
