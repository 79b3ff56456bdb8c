//! Decides which listeners get the port range that their ClientTrafficPolicy asks for.
//!
//! A listener claims only its own port, so claims, bind reports and plans do not grow with a range. The range is
//! *reserved* if no other listener claims a port inside it; a listener that then asks for such a port is held back
//! (`state::incumbents`). So a served port is never taken away. A reserved range is *in force* if it is within
//! `State::port_limit`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use guideway_plan::node::{BindAddress, Protocol, SocketKey};
use guideway_resources::inheritance::PORT_RANGE;
use guideway_resources::level;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::settings::{ForwardingMode, PortRange};
use guideway_status::backend_traffic;
use guideway_status::client_traffic;
use guideway_status::host::HostKey;
use guideway_status::index::{AttachPoint, Claim, Rejection, target_key};
use guideway_status::owner::Owner;
use guideway_status::view::StateView;

use super::State;

impl State {
    /// Re-evaluates every range. Returns the Gateways and ListenerSets whose result changed.
    pub(super) fn evaluate_port_ranges(&mut self) -> BTreeSet<ObjectKey> {
        let verdicts = self.wanted_ranges(None).map(|(point, range)| {
            let verdict = self.range_verdict(&point, range);
            (point, verdict)
        });
        let now: BTreeMap<_, _> = verdicts.collect();
        let before = &self.index.port_ranges.verdicts;
        let changed = now.keys().chain(before.keys());
        let changed = changed.filter(|point| now.get(*point) != before.get(*point));
        let owners: BTreeSet<ObjectKey> = changed.map(|point| point.owner.clone()).collect();
        if !owners.is_empty() {
            self.index.port_ranges.verdicts = Arc::new(now);
        }
        owners
    }

    /// The claim of another object whose reserved range contains `socket`.
    pub(super) fn range_incumbent(&self, socket: &SocketKey, claim: &Claim) -> Option<(SocketKey, &Claim)> {
        let wanted = self.wanted_ranges(Some(socket.port));
        let others = wanted.filter(|(point, _)| point.owner != claim.rank.owner);
        let mut reserved = others.flat_map(|(point, range)| self.reserve_range(&point, range).unwrap_or_default());
        let (first, holder) =
            reserved.find(|(first, holder)| self.addresses_overlap((first, holder), (socket, claim)))?;
        let holder = self.index.claims.iter_of(&first).find(|other| **other == holder)?;
        Some((first, holder))
    }

    /// The most ports that a listener's range may have: more if every backend of its route is forwarded in the kernel.
    fn port_limit(&self, listener: &AttachPoint) -> usize {
        let is_forwarded = || {
            let key = &self.index.carried.first(&(listener.clone(), HostKey::any()))?.key;
            let modes = backend_traffic::modes(self, &self.route(key)?);
            let is_proxied = |mode: &ForwardingMode| {
                *mode == ForwardingMode::Proxy
                    || (*mode == ForwardingMode::Auto && self.level < level::LONG_PORT_RANGES)
            };
            Some(!modes.is_empty() && !modes.iter().any(is_proxied))
        };
        if is_forwarded() == Some(true) {
            PortRange::MAX_FORWARDED
        } else {
            PortRange::MAX_PROXIED
        }
    }

    /// Listeners whose policy asks for a range; with `port`, only those whose range contains it.
    fn wanted_ranges(&self, port: Option<u16>) -> impl Iterator<Item = (AttachPoint, PortRange)> {
        let policies = self.index.port_ranges.policies.iter();
        let policies = policies.filter_map(move |key| match self.get(key)? {
            Object::ClientTrafficPolicy(policy) => Some((policy, policy.spec.port_range?)),
            _ => None,
        });
        let policies = policies.filter(move |(_, range)| port.is_none_or(|port| range.ports().contains(&port)));
        policies.flat_map(move |(policy, range)| {
            policy.spec.target_refs.iter().filter_map(move |target| {
                let owner = target_key(target, &policy.metadata.namespace)?;
                let listener = target.section_name.clone()?;
                let source = client_traffic::of_listener(self, &owner, &listener)
                    .merged()?
                    .source(PORT_RANGE)?;
                (source.metadata.name == policy.metadata.name).then_some((AttachPoint { owner, listener }, range))
            })
        })
    }

    fn range_verdict(&self, point: &AttachPoint, range: PortRange) -> Result<PortRange, Rejection> {
        self.reserve_range(point, range)?;
        let (count, limit) = (range.ports().len(), self.port_limit(point));
        if count > limit {
            let problem = format!(
                "it has {count} ports, and a proxied listener may have {limit}; shorten it, or set spec.forwarding.mode in a \
                 BackendTrafficPolicy for the route"
            );
            return Err(rejection("Invalid", range, &problem));
        }
        Ok(range)
    }

    /// The claims of a listener, if its range is reserved.
    fn reserve_range(&self, point: &AttachPoint, range: PortRange) -> Result<Vec<(SocketKey, Claim)>, Rejection> {
        let name = &point.listener;
        let listeners = Owner::of(self, &point.owner).map_or(&[][..], |owner| owner.listeners);
        let Some(listener) = listeners.iter().find(|listener| listener.name == *name) else {
            return Err(rejection("TargetNotFound", range, "there is no such listener"));
        };
        if !matches!(listener.protocol.as_str(), "TCP" | "UDP") {
            let problem = format!("listener {name:?} has protocol {}; use TCP or UDP", listener.protocol);
            return Err(rejection("Invalid", range, &problem));
        }
        if listener.port != range.start {
            let problem = format!("listener {name:?} has port {}; set start to it", listener.port);
            return Err(rejection("Invalid", range, &problem));
        }
        let claims = self.index.claims_of(&point.owner);
        let claims = claims.iter().filter(|(_, claim)| claim.listener == *name);
        let claims: Vec<(SocketKey, Claim)> = claims.cloned().collect();
        let is_held = |(socket, claim): &(SocketKey, Claim)| {
            let holder = self.index.holder(socket);
            socket.port == range.start && self.index.conflict(socket, claim, holder.as_ref()).is_none()
        };
        if claims.is_empty() || !claims.iter().all(is_held) {
            let problem = format!("listener {name:?} is not served; see its conditions");
            return Err(rejection("Conflicted", range, &problem));
        }
        for (socket, claim) in &claims {
            let mut inside = self.claims_after_start(socket.protocol, range);
            if let Some((taken, other)) = inside.find(|other| self.addresses_overlap((socket, claim), *other)) {
                let problem = format!(
                    "port {} belongs to listener {:?} of {}; choose other ports or another address",
                    taken.port, other.listener, other.rank.owner
                );
                return Err(rejection("Conflicted", range, &problem));
            }
        }
        Ok(claims)
    }

    /// The claims on the ports of a range but the first, on every address. Takes two lookups per address.
    fn claims_after_start(&self, protocol: Protocol, range: PortRange) -> impl Iterator<Item = (&SocketKey, &Claim)> {
        let claims = &self.index.claims;
        let at = move |address, port| SocketKey {
            protocol,
            address,
            port,
        };
        let addresses = std::iter::successors(Some(BindAddress::NodeDefault), move |address| {
            let last = at(*address, u16::MAX);
            let (next, _) = claims.from(last).find(|(socket, _)| **socket > last)?;
            (next.protocol == protocol).then_some(next.address)
        });
        addresses.flat_map(move |address| {
            let following = claims.from(at(address, range.start.saturating_add(1)));
            following.take_while(move |(socket, _)| **socket <= at(address, range.end))
        })
    }

    /// Whether two listeners on the same port would take traffic from each other, by the rules of [`State::incumbent`].
    fn addresses_overlap(&self, one: (&SocketKey, &Claim), other: (&SocketKey, &Claim)) -> bool {
        let is_foreign = one.1.rank.gateway.namespace != other.1.rank.gateway.namespace;
        one.0.protocol == other.0.protocol
            && match (one.0.address, other.0.address) {
                (BindAddress::NodeDefault, BindAddress::Exactly(address))
                | (BindAddress::Exactly(address), BindAddress::NodeDefault) => {
                    self.serving_nodes().any(|(_, node)| match node.facts.data_address {
                        Some(own) => own == address,
                        None => is_foreign && self.address_pool_of(address).is_none(),
                    })
                }
                (one, other) => one == other,
            }
    }
}

fn rejection(reason: &'static str, range: PortRange, problem: &str) -> Rejection {
    let message = format!("spec.portRange {range} is not in force: {problem}. The policy's other settings apply");
    (reason, message)
}
