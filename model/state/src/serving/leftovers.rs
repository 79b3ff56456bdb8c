//! The objects that outlast a deleted object, and would apply to a later one with its name or endpoints.

use std::collections::BTreeSet;

use guideway_resources::kind::Kind;
use guideway_resources::name::Name;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::resource::Drained;
use guideway_status::drain::missing_target;
use imbl::ordmap::DiffItem;

use super::affected::targets;
use crate::history::is_recorded;
use crate::state::State;

/// The policies, Drains and Bans of `after` that applied only to the `deleted` objects of `before`.
pub fn leftovers(before: &State, after: &State, deleted: &BTreeSet<ObjectKey>) -> BTreeSet<ObjectKey> {
    let are_gone = |keys: &[ObjectKey]| {
        keys.iter().any(|key| deleted.contains(key)) && keys.iter().all(|key| after.get(key).is_none())
    };
    let policies = deleted
        .iter()
        .flat_map(|key| after.index().policies_of_target.iter_of(key));
    let policies = policies.filter_map(|policy| after.get(&policy.key));
    let policies = policies.filter(|policy| is_recorded(policy) && are_gone(&targets(policy)));
    let bans = after.bans().filter(|ban| are_gone(&Vec::from_iter(ban.gateways())));
    let drains = after.drains().filter(|drain| match drain.spec.target.drained() {
        Some(target @ Drained::Endpoint(address)) => {
            before
                .holders_of_endpoint(address)
                .iter()
                .any(|holder| deleted.contains(holder))
                && missing_target(after, target).is_some()
        }
        Some(Drained::Backend { namespace, name }) => are_gone(&[Name::new(namespace, name).key(Kind::Backend)]),
        Some(target @ Drained::Server { namespace, name }) => {
            let endpoints = before.endpoints_of_server(namespace, name);
            endpoints
                .iter()
                .any(|endpoint| deleted.contains(&endpoint.holder.key()))
                && missing_target(after, target).is_some()
        }
        Some(Drained::Node(_)) | None => false,
    });
    let bans = bans.map(|ban| Name::of(&ban.metadata).key(Kind::Ban));
    let drains = drains.map(|drain| Name::of(&drain.metadata).key(Kind::Drain));
    policies.map(Object::key).chain(bans).chain(drains).collect()
}

/// One sentence for each older Drain, Ban or policy that applies to a new object or endpoint of `after`.
pub(super) fn met(before: &State, after: &State) -> Vec<String> {
    let mut warnings = Vec::new();
    for difference in before.objects().diff(after.objects()) {
        let (old, new) = match difference {
            DiffItem::Add(_, new) => (None, new),
            DiffItem::Update { old, new } => (Some(old.1), new.1),
            DiffItem::Remove(..) => continue,
        };
        warnings.extend(drained_endpoints(before, after, old, new));
        if old.is_some() {
            continue;
        }
        let key = new.key();
        if key.kind == Kind::Gateway {
            let bans = after.bans().filter(|ban| ban.gateways().any(|gateway| gateway == key));
            let bans = bans.map(|ban| Name::of(&ban.metadata).key(Kind::Ban));
            warnings.extend(bans.filter(|ban| before.get(ban).is_some()).map(|ban| {
                format!(
                    "{ban} already names {key}, which refuses its clients; lift it with `guideway delete ban {}`",
                    ban.name
                )
            }));
        }
        let policies = after.index().policies_of_target.iter_of(&key);
        let policies = policies.filter(|policy| before.get(&policy.key).is_some_and(|old| targets(old).contains(&key)));
        warnings.extend(policies.map(|policy| format!("{} already targets {key}, and applies to it", policy.key)));
    }
    warnings
}

fn drained_endpoints(before: &State, after: &State, old: Option<&Object>, new: &Object) -> Vec<String> {
    let Object::Backend(backend) = new else {
        return Vec::new();
    };
    let endpoints = after.endpoints_of_backend(backend).into_iter();
    let drained = endpoints.filter_map(|(address, _)| {
        Some((
            address,
            &after.is_draining(&backend.metadata.namespace, address)?.metadata,
        ))
    });
    let is_new = |address| old.is_none() || !before.holders_of_endpoint(address).contains(&new.key());
    let met =
        drained.filter(|(address, drain)| before.get(&Name::of(drain).key(Kind::Drain)).is_some() && is_new(*address));
    met.map(|(address, drain)| {
        let name = &drain.name;
        format!("{address} takes no new sessions, because Drain {name} covers it; end that with `guideway delete drain {name}`")
    })
    .collect()
}
