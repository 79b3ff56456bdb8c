//! Finds what a service would lose with its name. A rename is a deletion beside a new service with the same frontend and servers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use guideway_plan::Explanation;
use guideway_resources::kind::Kind;
use guideway_resources::name::Name;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::parts;
use guideway_resources::resource::{Ban, Gateway};
use guideway_status::condition::enumerate;
use guideway_status::view::StateView;
use imbl::ordmap::DiffItem;

use super::Obstacle;
use crate::state::State;

/// A namespace, and the protocol, port and hostname of a listener.
type Frontend<'a> = (&'a str, &'a str, u16, Option<&'a str>);

pub(super) fn obstacles(before: &State, after: &State) -> Vec<Obstacle> {
    let (mut deleted, mut created) = (Vec::new(), BTreeMap::<Frontend<'_>, Vec<&Gateway>>::new());
    for difference in before.objects().diff(after.objects()) {
        match difference {
            DiffItem::Remove(_, part) => deleted.extend(gateway_of_service(part)),
            DiffItem::Add(_, part) => {
                let Some(new) = gateway_of_service(part) else { continue };
                frontends(new).for_each(|frontend| created.entry(frontend).or_default().push(new));
            }
            DiffItem::Update { .. } => {}
        }
    }
    let renamed = deleted.into_iter().filter_map(|old| {
        let mut candidates = frontends(old).filter_map(|frontend| created.get(&frontend)).flatten();
        let new = candidates.find(|new| has_same_servers((before, old), (after, new)))?;
        loss((before, old), (after, new))
    });
    renamed.collect()
}

fn gateway_of_service(part: &Object) -> Option<&Gateway> {
    match part {
        Object::Gateway(gateway) if parts::labelled_service(part).is_some() => Some(gateway),
        _ => None,
    }
}

fn frontends(gateway: &Gateway) -> impl Iterator<Item = Frontend<'_>> {
    let listeners = gateway.spec.listeners.iter();
    listeners.map(|one| {
        (
            &*gateway.metadata.namespace,
            &*one.protocol,
            one.port,
            one.hostname.as_deref(),
        )
    })
}

fn key(gateway: &Gateway, kind: Kind) -> ObjectKey {
    Name::of(&gateway.metadata).key(kind)
}

fn has_same_servers(old: (&State, &Gateway), new: (&State, &Gateway)) -> bool {
    let [old, new] = [old, new].map(|(state, gateway)| match state.get(&key(gateway, Kind::Backend)) {
        Some(Object::Backend(backend)) => {
            let endpoints = backend.spec.endpoints.iter();
            BTreeSet::from_iter(endpoints.map(|endpoint| (endpoint.ip, endpoint.hostname.clone(), endpoint.port)))
        }
        _ => BTreeSet::new(),
    });
    old == new || !old.is_disjoint(&new)
}

fn loss((before, old): (&State, &Gateway), (after, new): (&State, &Gateway)) -> Option<Obstacle> {
    let (old_key, new_key) = (key(old, Kind::Gateway), key(new, Kind::Gateway));
    let obstacle = |field, cause: String, remedy: String| {
        let cause = format!("it replaces the service {}, and {cause}", old.metadata.name);
        Some(Obstacle {
            service: key(new, Kind::ExposedService),
            field,
            explanation: Explanation::new(cause, remedy),
        })
    };
    let kept = BTreeSet::from_iter(StateView::addresses_of_user(after, &new_key));
    let mut addresses: Vec<IpAddr> = StateView::addresses_of_user(before, &old_key).collect();
    addresses.retain(|address| !kept.contains(address));
    if old.spec.addresses == new.spec.addresses && !addresses.is_empty() {
        let addresses = enumerate(&addresses, ", ");
        let cause = format!("would not keep its address {addresses}");
        return obstacle("addresses", cause, format!("name {addresses} there"));
    }
    let mut bans = before.bans().filter(|ban| !ban.has_expired(after.time()));
    let names = |ban: &Ban, gateway: &ObjectKey| ban.gateways().any(|named| named == *gateway);
    let is_moved = |name: &str| {
        after
            .bans()
            .any(|ban| ban.metadata.name == name && names(ban, &new_key))
    };
    if let Some(ban) = bans.find(|ban| names(ban, &old_key) && !is_moved(&ban.metadata.name)) {
        let name = &ban.metadata.name;
        let remedy = format!("first add the new name to spec.gateways with `guideway edit ban {name}`");
        return obstacle("deny", format!("would admit the clients of Ban {name}"), remedy);
    }
    let policies_of = |parts: Vec<&Object>| {
        let policies = parts
            .into_iter()
            .flat_map(|part| after.index().policies_of_target.iter_of(&part.key()));
        BTreeSet::from_iter(policies.map(|policy| policy.key.clone()))
    };
    let left = policies_of(before.parts_of(&key(old, Kind::ExposedService)));
    let moved = policies_of(after.parts_of(&key(new, Kind::ExposedService)));
    let policy = left.difference(&moved).next()?;
    let field = match policy.kind {
        Kind::ClientTrafficPolicy => "clientPolicy",
        Kind::BackendTlsPolicy => "backendTLS",
        _ => "backendPolicy",
    };
    let remedy = "change the policy's targetRefs in the same `guideway apply`".to_owned();
    obstacle(field, format!("would lack the settings of {policy}"), remedy)
}
