//! The cluster level: the replicated number that selects the commands, fields and `apply` behaviour in force.
//!
//! A released level is frozen. At that level `apply` produces exactly the state that the release produced, so that a node can
//! go back to that release's binary until the operator finalizes the upgrade. The tests `model/tests/level_*.rs` replay
//! recorded logs to check it.

use std::sync::Arc;

use guideway_plan::node::NodeInfo;
use guideway_resources::object::Object;
use guideway_resources::quota::RuntimeMeasure;
use guideway_resources::settings::ForwardingMode;
use guideway_resources::{fields, level};

use super::State;
use super::batch::Batch;
use super::reconcile::Events;
use crate::command::Command;
use crate::outcome::Refusal;

/// Each supported level with the first version of Guideway that has it, ascending.
const VERSIONS: [(u32, &str); 5] = [(6, "0.1.0"), (7, "0.2.0"), (8, "0.3.0"), (9, "0.4.0"), (10, "0.5.0")];

impl State {
    /// The highest cluster level that this code can apply. A new cluster starts at it; an upgraded one reaches it by
    /// [`Command::Finalize`].
    pub const LEVEL: u32 = 10;

    /// The lowest cluster level that this code can apply: that of the first release.
    pub const OLDEST_LEVEL: u32 = level::OLDEST_LEVEL;

    /// The level that introduced two-phase table changes. Every supported level has them.
    pub const TWO_PHASES: u32 = 2;
    /// The level that introduced roles, tokens and node keys. Every supported level has them.
    pub const IDENTITIES: u32 = 3;
    /// The level that introduced encrypted Secrets. Every supported level has them.
    pub const SEALED: u32 = 4;
    /// The level that introduced tracking of nodes that a table change skipped. Every supported level has it.
    pub const CATCHING_UP: u32 = 5;
    /// The level that introduced health checks. Every supported level has them.
    pub const HEALTH: u32 = 5;
    /// The level that introduced the PROXY protocol and client certificates. Every supported level has them.
    pub const PROXIED: u32 = 5;
    /// The level that introduced source ACLs and limits. Every supported level has them.
    pub const GUARDED: u32 = 5;
    /// The level that introduced the condition `guideway.dev/Healthy`. Every supported level has it.
    pub const DIAGNOSED: u32 = level::DIAGNOSED;
    /// The level that introduced [`Command::Together`]. Every supported level has it.
    pub const TOGETHER: u32 = 6;

    /// The level from which every accepted setting takes effect or fails closed: Gateway-wide TLS, ALPN, BackendTLSPolicy behind a
    /// TCPRoute, TCPRoutes on Terminate listeners, a Service's `sessionAffinity`, and the Endpoints kind.
    pub const ENFORCED_SETTINGS: u32 = level::ENFORCED_SETTINGS;

    /// The level from which moves have reports, and blocked ports are diagnosed.
    pub const REPORTS: u32 = level::REPORTS;

    /// The level that introduced witnesses.
    pub const WITNESSES: u32 = 9;

    /// The level from which a client-IP key has one pin, which changes by compare-and-set.
    pub const VERSIONED_PINS: u32 = 9;

    /// The level that introduced `singleWriter` in a Backend, and the Galera health check.
    pub const SINGLE_WRITER: u32 = level::SINGLE_WRITER;

    /// The level from which Backends that share a server have one writer, leases outlive their Backend, a switchover ignores the wall
    /// clock, the nodes that reach a writer decide its health, and a Galera check may have `tls`.
    pub(crate) const WRITER_GROUPS: u32 = level::WRITER_GROUPS;

    /// The level that introduced standby endpoints, `loadBalancer`, affinity groups and per-datagram balancing.
    pub const BALANCING: u32 = 7;

    /// The level that introduced `scope: Cluster` for limits and least connections.
    pub const CLUSTER_LIMITS: u32 = 8;

    /// The level that introduced `tls.startTLS` in a ClientTrafficPolicy.
    pub const START_TLS: u32 = 7;

    /// The level that introduced `endpointAddresses` and `forwardingModes` in an ExposurePolicy, `sharing` in an IPAddressPool and
    /// the address quota, and from which addresses are allocated only within a namespace's ExposurePolicies.
    pub const TENANT_ISOLATION: u32 = level::TENANT_ISOLATION;

    /// The level that introduced the forwarding mode Auto, and NAT from a listener's own address.
    pub const AUTO_FORWARDING: u32 = level::AUTO_FORWARDING;

    /// The level that introduced health checks over TLS, with steps, Secrets, gRPC, agents and per-endpoint settings, and
    /// endpoints from SRV records and ExternalName Services.
    pub const EXTENDED_CHECKS: u32 = level::EXTENDED_CHECKS;

    /// The level that introduced `withdrawWhenDown` in an IPAddressPool, and the BGP daemon's state in address reports.
    pub const BGP_STATE: u32 = level::BGP_STATE;

    /// The level that introduced MetalLB's annotations, reclaiming of previous addresses, and `servicesWithoutClass` and
    /// `disconnect` in a KubernetesSource.
    pub const METALLB_MIGRATION: u32 = level::METALLB_MIGRATION;

    /// The level that introduced QUIC listeners, QUIC affinity, and replication of proxied UDP flows.
    pub const QUIC: u32 = level::QUIC;

    /// The level that introduced `placement` and `announce: Hook` in an IPAddressPool.
    pub const ADDRESS_PLACEMENT: u32 = level::ADDRESS_PLACEMENT;

    /// The level that introduced an endpoint's `quorum`, `standby.overflow`, affinity with a prefix length of 0,
    /// `tls.plaintextHostname`, `proxyProtocol.ignoreUntrusted`, and the `priority` of an IPAddressPool.
    pub const IMPORTED_SETTINGS: u32 = level::IMPORTED_SETTINGS;

    /// An object as the current level stores it. Binaries below level 8 do not keep an explicit `mode: Proxy`.
    pub fn at_level(&self, mut object: Object) -> Object {
        if let Object::BackendTrafficPolicy(policy) = &mut object
            && self.level < State::AUTO_FORWARDING
            && policy.spec.forwarding.mode == ForwardingMode::Proxy
        {
            Arc::make_mut(policy).spec.forwarding.is_explicit = false;
        }
        object
    }

    /// The first version of Guideway that supports a cluster level; `None` for a level that this code does not know.
    pub fn first_version_of(level: u32) -> Option<&'static str> {
        let found = VERSIONS.iter().find(|(known, _)| *known == level);
        found.map(|(_, version)| *version)
    }

    /// Checks that a command may enter the log at the current level.
    ///
    /// The leader calls this before it appends. A refusal by `apply` would come too late: an older binary stops at a
    /// log entry that it cannot decode, so one such entry would prevent a rollback.
    ///
    /// # Errors
    /// Some member's binary might not decode the command.
    pub fn check_level(&self, command: &Command) -> Result<(), Refusal> {
        match command {
            Command::Finalize { level } => self.check_finalize(*level),
            Command::Authored { command, .. } if self.level >= State::HISTORY => self.check_level(command),
            // This spares encoding the objects.
            Command::Create { .. } | Command::Replace { .. } | Command::Mirror(_) if self.level >= State::LEVEL => {
                Ok(())
            }
            Command::Together(commands) => commands.iter().enumerate().try_for_each(|(place, command)| {
                self.check_level(command).map_err(|refusal| Refusal::Together {
                    place,
                    refusal: Box::new(refusal),
                })
            }),
            _ if command.level() > self.level.max(State::OLDEST_LEVEL) => Err(Refusal::LevelTooLow {
                needed: command.level(),
                level: self.level,
            }),
            _ => Ok(()),
        }
    }

    /// Every member must be live on a binary that supports the level.
    fn check_finalize(&self, level: u32) -> Result<(), Refusal> {
        if level <= self.level {
            return Ok(());
        }
        for (_, record) in self.nodes() {
            check_supports(&record.facts, level)?;
            if !record.live {
                return Err(Refusal::NodeNotLive(record.facts.name.clone()));
            }
        }
        Ok(())
    }

    /// Raises the level; never lowers it. [`State::check_level`] has checked the members. They are not checked again, because
    /// older binaries cannot read past this entry whether it is refused or not.
    pub(super) fn finalize(&mut self, level: u32, batch: &mut Batch, events: &mut Events) {
        if level > self.level {
            self.level = level;
            events.finalized = true;
            self.renew_built_in_roles(batch);
            self.add_later_roles(batch);
        }
    }

    /// Refuses a node whose binary cannot apply the current level. Level 6 has no such check.
    pub(super) fn check_binary(&self, facts: &NodeInfo) -> Result<(), Refusal> {
        if self.level > State::OLDEST_LEVEL {
            check_supports(facts, self.level)?;
        }
        Ok(())
    }
}

fn check_supports(facts: &NodeInfo, needed: u32) -> Result<(), Refusal> {
    if facts.level >= needed {
        return Ok(());
    }
    Err(Refusal::NodeTooOld {
        name: facts.name.clone(),
        version: facts.version.clone(),
        needed,
    })
}

impl Command {
    /// The lowest cluster level whose binaries decode this command without loss. A match without a default arm, so that a new
    /// command cannot be forgotten.
    fn level(&self) -> u32 {
        match self {
            Command::Finalize { level } => *level,
            Command::CreateJoinToken { nodes: Some(_), .. } => State::MULTI_USE_JOIN_TOKENS,
            Command::JoinNode { node: facts, .. }
            | Command::Admit { node: facts, .. }
            | Command::NodeUp { facts, .. }
                if facts.witness =>
            {
                State::WITNESSES
            }
            Command::SetClusterKeys(_) => State::KEY_ROTATION,
            Command::Authored { command, .. } => command.level().max(State::HISTORY),
            Command::ResealRevision { .. } => State::HISTORY,
            Command::Provisional { command, .. } => command.level().max(State::CONFIRMATIONS),
            Command::Confirm { .. } | Command::RollBack { .. } => State::CONFIRMATIONS,
            Command::ReportAcme(_) => State::ACME,
            Command::ReportRebalance { .. } => State::REBALANCES,
            Command::ResealLastGood { .. } => State::LAST_GOOD,
            Command::ReportNonlocal { .. } => State::NONLOCAL_ADDRESSES,
            Command::ReportFindings { findings, .. } => (findings.iter().flat_map(|(_, findings)| findings))
                .fold(State::OLDEST_LEVEL, |level, finding| level.max(finding.cause.level())),
            Command::Mirror(mirror) => {
                (mirror.put.iter().map(mirrored_level)).fold(State::KUBERNETES_SOURCES, u32::max)
            }
            Command::ReportAddresses { reports, .. }
                if reports
                    .iter()
                    .flat_map(|(_, report)| report)
                    .any(|report| report.bgp.is_some()) =>
            {
                State::BGP_STATE
            }
            Command::Pins(batch) if !batch.replaces.is_empty() => State::VERSIONED_PINS,
            Command::ReleaseLeases { .. } | Command::Switchover { .. } => State::SINGLE_WRITER,
            Command::SetTimeBack { .. } => State::TIME_RECOVERY,
            Command::ReleaseOrphanedLeases { .. } | Command::ExpireSwitchover { .. } => State::WRITER_GROUPS,
            Command::ReportMoves { reports, .. } if reports.iter().any(|(.., report)| report.has_survival_counts()) => {
                State::SURVIVAL_COUNTS
            }
            Command::ReportDrain { details, .. } if !details.is_empty() => level::GENTLE_DRAINS,
            Command::ReportMoves { .. } => State::REPORTS,
            Command::PlaceAddresses { .. } => State::ADDRESS_PLACEMENT,
            Command::ReportAddresses { .. } => State::FLOATING_ADDRESSES,
            Command::Create { object, .. } | Command::Replace { object, .. } => object_level(object),
            Command::Delete { key, .. } => key.kind.level(),
            Command::Together(commands) => commands.iter().map(Command::level).fold(State::OLDEST_LEVEL, u32::max),
            Command::InitCluster { .. }
            | Command::JoinNode { .. }
            | Command::CreateJoinToken { nodes: None, .. }
            | Command::RevokeJoinToken { .. }
            | Command::Admit { .. }
            | Command::SetNodeKeys { .. }
            | Command::SetSealingKey { .. }
            | Command::NodeUp { .. }
            | Command::NodeDown { .. }
            | Command::RemoveNode { .. }
            | Command::ReportBinds { .. }
            | Command::Prepared { .. }
            | Command::PassOver { .. }
            | Command::Lead { .. }
            | Command::Pins(_)
            | Command::Expire { .. }
            | Command::ReportDrain { .. }
            | Command::SetResolved { .. }
            | Command::ReportNames { .. }
            | Command::ReportHealth { .. } => State::OLDEST_LEVEL,
        }
    }
}

/// The lowest cluster level whose binaries store this object without dropping or ignoring a field.
fn object_level(object: &Object) -> u32 {
    // The table of fields has neither a status nor the keys of a map.
    match object {
        Object::FloatingAddress(address) if address.status.placement.is_some() || address.status.hook.is_some() => {
            State::ADDRESS_PLACEMENT
        }
        Object::ResourceQuota(quota) if quota.runtime_limit(RuntimeMeasure::Addresses).is_some() => {
            State::TENANT_ISOLATION
        }
        _ => fields::level_of(object),
    }
}

/// Kubernetes has accepted the object already, so it is held back only if older binaries would lose a part of it. They store a listener
/// of any protocol, and report that they do not support it.
fn mirrored_level(object: &Object) -> u32 {
    match object {
        Object::Gateway(_) | Object::ListenerSet(_) => object.kind().level(),
        _ => object_level(object),
    }
}
