//! Invariant 4: a service has the addresses that it had, unless the request names others. Addresses and names have an owner.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use guideway_resources::Kind;
use guideway_resources::name::Name;
use serde_json::Value;

use super::{Check, Step, Verdict, violated};
use crate::rest::operators::model::{self, Specificity};
use crate::rest::operators::reach::{ServiceName, Target};
use crate::rest::operators::request::Intent;
use crate::rest::operators::snapshot::{Service, Snapshot};
use crate::rest::operators::spec;

pub(super) const CHECKS: &[Check] = &[
    addresses_stay,
    renamed_services_keep_their_addresses,
    sites_join_each_family,
    protocols_share_an_address,
    hostnames_have_one_namespace,
    restricted_sites_share_no_server,
];

fn addresses_stay(step: &Step<'_>) -> Verdict {
    for (name, before) in &step.before.services {
        let Some(after) = step.after.services.get(name) else {
            continue;
        };
        // A service that has waited may get a further address.
        let has_kept = after.addresses == before.addresses
            || (!before.is_sound() && after.addresses.is_superset(&before.addresses));
        let is_restored =
            matches!(step.request.intent, Intent::Rollback | Intent::Deadline(_)) && step.named().contains(name);
        if !has_kept && !is_restored && before.spec["addresses"] == after.spec["addresses"] {
            let detail = format!("{name}: from {:?} to {:?}", before.addresses, after.addresses);
            return violated(4, "a service moves to another address", detail);
        }
    }
    Ok(())
}

fn renamed_services_keep_their_addresses(step: &Step<'_>) -> Verdict {
    for old in step.deletions() {
        let Some(before) = step.before.services.get(old).filter(|service| service.is_sound()) else {
            continue;
        };
        for (new, after) in created(step) {
            if after.spec == before.spec && after.addresses != before.addresses && !step.request.ignores_problems() {
                let detail = format!("{old} had {:?}, and {new} has {:?}", before.addresses, after.addresses);
                return violated(4, "a renamed service moves to another address", detail);
            }
        }
    }
    Ok(())
}

fn created<'a>(step: &Step<'a>) -> impl Iterator<Item = (&'a ServiceName, &'a Service)> {
    let before = step.before;
    let services = step.after.services.iter();
    services.filter(|(name, _)| !before.services.contains_key(name))
}

/// The service that the request creates alone, if that leaves the choice of its address to the cluster and has no former one.
fn newcomer<'a>(step: &Step<'a>) -> Option<(&'a ServiceName, &'a Service)> {
    let (name, service) = created(step).next()?;
    let is_alone = step.writes().len() == 1 && step.deletions().is_empty() && step.before.orphans().next().is_none();
    let has_existed = step
        .promises
        .revisions
        .values()
        .any(|then| then.services.contains_key(name));
    let is_newcomer = is_alone && !has_existed && service.is_sound() && service.spec["addresses"].is_null();
    is_newcomer.then_some((name, service))
}

/// The addresses of a service that are from pools.
fn floating_addresses(snapshot: &Snapshot, service: &Service) -> BTreeSet<IpAddr> {
    let key = |address: &IpAddr| Name::new("", &address.to_string()).key(Kind::FloatingAddress);
    let addresses = service.addresses.iter().copied();
    addresses
        .filter(|address| snapshot.state.get(&key(address)).is_some())
        .collect()
}

fn joins_sites(spec: &Value) -> bool {
    spec::is_site(spec) || spec::is_redirect(spec)
}

fn sites_join_each_family(step: &Step<'_>) -> Verdict {
    let Some((name, site)) = newcomer(step).filter(|(_, service)| joins_sites(&service.spec)) else {
        return Ok(());
    };
    let mut shared = BTreeSet::new();
    for (other, service) in &step.before.services {
        if other.namespace == name.namespace && joins_sites(&service.spec) {
            shared.extend(floating_addresses(step.before, service));
        }
    }
    if !site.addresses.is_superset(&shared) {
        let detail = format!("{name} has {:?}, and the other sites {shared:?}", site.addresses);
        return violated(4, "a site does not join the other sites in each family", detail);
    }
    Ok(())
}

fn protocols_share_an_address(step: &Step<'_>) -> Verdict {
    let Some((name, new)) = newcomer(step).filter(|(_, service)| !joins_sites(&service.spec)) else {
        return Ok(());
    };
    let is_twin = |(other, old): &(&ServiceName, &Service)| {
        let is_alike = ["ports", "endpoints"]
            .iter()
            .all(|field| old.spec[field] == new.spec[field]);
        let has_other_protocol = spec::is_udp(&old.spec) != spec::is_udp(&new.spec) && !joins_sites(&old.spec);
        other.namespace == name.namespace && is_alike && has_other_protocol && old.is_sound()
    };
    let twins = step.before.services.iter().filter(is_twin);
    let mut free = BTreeSet::from_iter(twins.flat_map(|(_, twin)| floating_addresses(step.before, twin)));
    for (wanted, _) in step.after.reach.iter().filter(|(_, outcome)| outcome.service == *name) {
        let taken = step
            .before
            .claims
            .keys()
            .filter(|other| other.port == wanted.port && other.is_udp == wanted.is_udp);
        for address in taken.filter_map(|other| other.address) {
            free.remove(&address);
        }
    }
    if !free.is_empty() && free.is_disjoint(&new.addresses) {
        let detail = format!("{name} has {:?}, and the other protocol {free:?}", new.addresses);
        return violated(4, "TCP and UDP of one service get different addresses", detail);
    }
    Ok(())
}

fn hostnames_have_one_namespace(step: &Step<'_>) -> Verdict {
    let known = shared_hostnames(step.before);
    match shared_hostnames(step.after).difference(&known).next() {
        Some(detail) => violated(4, "two namespaces serve one hostname on one address", detail.clone()),
        None => Ok(()),
    }
}

fn shared_hostnames(snapshot: &Snapshot) -> BTreeSet<String> {
    let mut owners = BTreeMap::<_, BTreeSet<&str>>::new();
    for (destination, outcome) in snapshot
        .reach
        .iter()
        .filter(|(_, outcome)| outcome.target != Target::Nothing)
    {
        let claim = snapshot.claim(&outcome.service, destination);
        if let Some(claim) = claim.filter(|claim| claim.specificity > Specificity::DefaultSite) {
            let hostname = (destination.address, destination.name, claim.specificity);
            owners.entry(hostname).or_default().insert(&outcome.service.namespace);
        }
    }
    owners.retain(|_, namespaces| namespaces.len() > 1);
    let describe = |((address, name, _), namespaces)| format!("{name} on {address:?}: {namespaces:?}");
    owners.into_iter().map(describe).collect()
}

/// A connection that one site has admitted can ask its server for another. Restricting a site further is never refused.
fn restricted_sites_share_no_server(step: &Step<'_>) -> Verdict {
    if step.writes().is_empty() || step.request.ignores_problems() {
        return Ok(());
    }
    let sites = || {
        step.after
            .services
            .iter()
            .filter(|(_, service)| spec::is_site(&service.spec))
    };
    for (restricted_name, restricted) in sites() {
        for (open_name, open) in sites() {
            let exposed = &model::refused(&restricted.spec) - &model::refused(&open.spec);
            if exposed.is_empty()
                || endpoints(step.after, restricted_name).is_disjoint(&endpoints(step.after, open_name))
            {
                continue;
            }
            let was_shared = !endpoints(step.before, restricted_name).is_disjoint(&endpoints(step.before, open_name));
            let refused_before = step.before.spec(open_name).map(model::refused).unwrap_or_default();
            if !was_shared || !refused_before.is_disjoint(&exposed) {
                let detail = format!("{open_name} admits {exposed:?} to a server of {restricted_name}");
                return violated(4, "a more open site shares a server with a restricted one", detail);
            }
        }
    }
    Ok(())
}

/// The endpoints of a site, whatever their weights.
fn endpoints(snapshot: &Snapshot, site: &ServiceName) -> BTreeSet<SocketAddr> {
    let Some(spec) = snapshot.spec(site).filter(|spec| spec::is_site(spec)) else {
        return BTreeSet::new();
    };
    let mut found = BTreeSet::new();
    for endpoint in ["endpoints", "standby"]
        .iter()
        .flat_map(|list| spec::texts(&spec[list]))
    {
        let (_, host, own_port) = spec::endpoint(endpoint);
        for port in spec::items(&spec["ports"]).map(model::port_number) {
            found.insert(SocketAddr::new(
                host.parse().expect("an address"),
                own_port.unwrap_or(port),
            ));
        }
    }
    found
}
