//! `loadBalancer` of a BackendTrafficPolicy, and the rules of per-datagram balancing.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::meta::is_default;
use crate::resource::{AffinityType, BackendTrafficPolicySpec, UdpMode};
use crate::settings::{Algorithm, LimitScope};
use crate::validation::FieldErrors;

/// How the endpoint of a new session is selected.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct BackendLoadBalancer {
    /// The algorithm; all of them are weighted.
    #[serde(rename = "type")]
    pub load_balancer_type: LoadBalancerType,
    /// Whether LeastConnections counts the sessions of the accepting node or of the whole cluster. Default: Node.
    #[serde(skip_serializing_if = "is_default")]
    pub scope: LimitScope,
}

/// A load-balancing algorithm.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum LoadBalancerType {
    /// Consistent hashing: every node selects the same endpoint for a client, without replication.
    #[default]
    Maglev,
    /// The endpoint with the fewest sessions of the route, relative to its weight. Every UDP flow and
    /// affinity entry is replicated as a pin.
    LeastConnections,
    /// The endpoints in turn, on each node. Every UDP flow and affinity entry is replicated as a pin.
    RoundRobin,
}

/// The unit of UDP load balancing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum UdpBalancing {
    /// A flow: all datagrams from one client address and port go to one endpoint.
    #[default]
    PerFlow,
    /// Each datagram, by weighted round robin. Only with mode OneWay.
    PerDatagram,
}

impl BackendTrafficPolicySpec {
    /// The algorithm that selects endpoints.
    pub fn algorithm(&self) -> Algorithm {
        match self.load_balancer.clone().unwrap_or_default().load_balancer_type {
            LoadBalancerType::Maglev => Algorithm::Maglev,
            LoadBalancerType::LeastConnections => Algorithm::LeastConnections,
            LoadBalancerType::RoundRobin => Algorithm::RoundRobin,
        }
    }

    /// Whose sessions the algorithm counts.
    pub fn balancing_scope(&self) -> LimitScope {
        self.load_balancer.clone().unwrap_or_default().scope
    }

    /// The name of the affinity group that the targeted routes are in.
    pub fn affinity_group(&self) -> Option<&str> {
        self.affinity.as_ref()?.client_ip.as_ref()?.group.as_deref()
    }

    pub(super) fn check_balancing(&self, errors: &mut FieldErrors) {
        if self.balancing_scope() == LimitScope::Cluster && self.algorithm() != Algorithm::LeastConnections {
            errors.forbidden(
                "spec.loadBalancer.scope",
                "must only be Cluster with an algorithm that counts sessions: set spec.loadBalancer.type to LeastConnections",
            );
        }
        if self.udp.balancing != Some(UdpBalancing::PerDatagram) {
            return;
        }
        for (is_broken, rule) in [
            (
                self.udp.mode != Some(UdpMode::OneWay),
                "must only be PerDatagram when no replies are expected: set spec.udp.mode to OneWay",
            ),
            (
                self.affinity_type() == AffinityType::ClientIP,
                "must not be PerDatagram with ClientIP affinity, which keeps a client on one endpoint: remove spec.affinity",
            ),
            (
                self.algorithm() == Algorithm::LeastConnections,
                "must not be PerDatagram with LeastConnections, since datagrams are balanced by round robin: remove \
                 spec.loadBalancer",
            ),
        ] {
            if is_broken {
                errors.forbidden("spec.udp.balancing", rule);
            }
        }
    }
}
