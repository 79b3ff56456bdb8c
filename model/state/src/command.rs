//! Commands in the Raft log. Every state change is a command.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use guideway_plan::diagnosis::{Finding, Subject};
use guideway_plan::digest::Digest;
use guideway_plan::floating::AddressReport;
use guideway_plan::health::LocalHealth;
use guideway_plan::node::{BindResult, Incarnation, NodeId, NodeInfo, SocketKey};
use guideway_plan::pin::PinBatch;
use guideway_resources::meta::{Uid, UnixMillis};
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::probe::CheckTarget;
use guideway_resources::resource::{
    AcmeCertificateStatus, AcmeIssuerStatus, Blob, MoveReport, PlacementStatus, RebalanceStatus, SwitchoverStatus,
};
use serde::{Deserialize, Serialize};

use crate::history::{Author, Safeguards};
use crate::naming::NameReport;

/// A command with the leader's timestamp.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Proposal {
    /// The leader's clock; `apply` uses max(previous, this).
    pub time: UnixMillis,
    /// The command to apply.
    pub command: Command,
}

/// The part of an object that a replace writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Part {
    /// Everything but status.
    Main,
    /// Only status.
    Status,
}

/// A change of the replicated state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Command {
    /// The first command of a cluster: its identity, hash seed, built-in objects and first node.
    InitCluster {
        /// Identity of the cluster.
        cluster: Uid,
        /// Key of the flow hash; secret.
        hash_seed: [u8; 16],
        /// Identities for the built-in objects (`default` namespace, `guideway` GatewayClass), in that order.
        uids: [Uid; 2],
        /// The founding node, which becomes node 1.
        node: NodeInfo,
    },
    /// Creates an object; refused if its key is taken or its namespace is missing.
    Create {
        /// Decoded, defaulted and valid.
        object: Object,
        /// Identity of the new object.
        uid: Uid,
    },
    /// Replaces an object or its status; refused if it is missing or not at version `expected`.
    Replace {
        /// Decoded, defaulted and valid.
        object: Object,
        /// The part to take from `object`.
        part: Part,
        /// `resourceVersion` the writer saw; `None` replaces whatever is there.
        expected: Option<u64>,
        /// UID precondition; `None` matches any.
        uid: Option<Uid>,
    },
    /// Deletes an object. Deleting a namespace also deletes its contents.
    Delete {
        /// The object to delete.
        key: ObjectKey,
        /// `resourceVersion` the writer saw; `None` for any.
        expected: Option<u64>,
        /// UID precondition; `None` matches any.
        uid: Option<Uid>,
    },
    /// Assigns a node ID and records the node's metadata, but no key, so peers reject the node. Real nodes join with
    /// `Admit`.
    JoinNode {
        /// The node's metadata.
        node: NodeInfo,
    },
    /// Creates a join token.
    CreateJoinToken {
        /// The token ID.
        id: String,
        /// SHA-256 of its secret.
        secret: Digest,
        /// The token's expiry time.
        expires: UnixMillis,
        /// How many nodes may join with it; `None` for a single-use token.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        nodes: Option<u8>,
    },
    /// Revokes a join token.
    RevokeJoinToken {
        /// The token ID.
        id: String,
    },
    /// Checks a join token, assigns the node an ID, and records its metadata and key.
    Admit {
        /// The node's metadata.
        node: NodeInfo,
        /// SHA-256 of its public key.
        key: Digest,
        /// Id of the token.
        token: String,
        /// SHA-256 of the presented secret.
        secret: Digest,
    },
    /// Sets the keys that authenticate a member: its current key and, during a rotation, the new one.
    SetNodeKeys {
        /// The member.
        node: NodeId,
        /// SHA-256 of each public key. Only the first two are kept.
        keys: Vec<Digest>,
    },
    /// Selects the key that encrypts Secrets. Every member must have it.
    SetSealingKey {
        /// The key's ID.
        id: String,
    },
    /// The next step of a rotation of the CA and the Secret encryption key. Any other step is ignored.
    SetClusterKeys(crate::cluster_keys::ClusterKeys),
    /// A node has started, or is alive again; proposed with its incarnation.
    NodeUp {
        /// The node.
        node: NodeId,
        /// The node's incarnation.
        incarnation: Incarnation,
        /// The node's current metadata.
        facts: NodeInfo,
    },
    /// The leader has lost contact with an incarnation of a node.
    NodeDown {
        /// The node.
        node: NodeId,
        /// The unresponsive incarnation. A newer one is not affected.
        incarnation: Incarnation,
    },
    /// Removes a member permanently.
    RemoveNode {
        /// The member.
        node: NodeId,
    },
    /// Reports changes to a node's bind results.
    ReportBinds {
        /// The reporting node.
        node: NodeId,
        /// The node's incarnation.
        incarnation: Incarnation,
        /// `None` removes the entry of a closed socket group.
        binds: Vec<(SocketKey, Option<BindResult>)>,
    },
    /// Reports changes to the problems that a node has diagnosed in its traffic.
    ReportFindings {
        /// The reporting node.
        node: NodeId,
        /// The node's incarnation.
        incarnation: Incarnation,
        /// All current findings of each listener-route pair. An empty list removes the entry.
        findings: Vec<(Subject, Vec<Finding>)>,
    },
    /// The data plane of a node runs the prepared generation, and every pin that its sessions need is committed.
    Prepared {
        /// The node.
        node: NodeId,
        /// The node's incarnation.
        incarnation: Incarnation,
        /// The prepared generation.
        generation: u64,
    },
    /// The leader no longer waits for a node that makes no progress in preparing.
    PassOver {
        /// The node.
        node: NodeId,
        /// The prepared generation.
        generation: u64,
    },
    /// Announces a new leader, once per term.
    Lead {
        /// The node.
        node: NodeId,
        /// The Raft term.
        term: u64,
    },
    /// Adds and releases a node's pins.
    Pins(PinBatch),
    /// Removes expired orphan pins and failover grace periods.
    Expire {
        /// The cutoff time.
        before: UnixMillis,
    },
    /// The leader's progress report for a running Drain.
    ReportDrain {
        /// The Drain.
        name: String,
        /// The Drain's UID. A report for an earlier Drain of the same name is refused.
        uid: Uid,
        /// Sessions left on each node.
        remaining: BTreeMap<NodeId, u64>,
        /// What else is known of those nodes, where it is not all zero. Needs cluster level 10.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        details: BTreeMap<NodeId, guideway_resources::resource::DrainDetails>,
    },
    /// The leader's report for a running Rebalance, which also sets its steering. Needs cluster level 8.
    ReportRebalance {
        /// The Rebalance.
        key: ObjectKey,
        /// The `resourceVersion` that the report is based on; it is refused for any other.
        expected: u64,
        /// The new status. The state machine sets its times and conditions.
        status: Box<RebalanceStatus>,
    },
    /// The leader's report for an ACMEIssuer or an ACMECertificate. Needs cluster level 8.
    ReportAcme(Box<AcmeReport>),
    /// Sets the addresses of DNS-named endpoints directly. Nodes use `ReportNames`, which takes a vote.
    SetResolved {
        /// Sorted addresses by lower-case name.
        names: BTreeMap<String, Vec<IpAddr>>,
    },
    /// Reports changes to a node's DNS results for endpoint names.
    ReportNames {
        /// The reporting node.
        node: NodeId,
        /// The node's incarnation.
        incarnation: Incarnation,
        /// Reports, keyed by lower-case DNS name.
        changes: Vec<(String, NameReport)>,
    },
    /// Reports changes to a node's endpoint health votes.
    ReportHealth {
        /// The reporting node.
        node: NodeId,
        /// The node's incarnation.
        incarnation: Incarnation,
        /// `None` withdraws the vote.
        changes: Vec<(CheckTarget, Option<LocalHealth>)>,
    },
    /// Applies commands atomically and in order. If one is refused, none takes effect.
    ///
    /// Version preconditions refer to the state before the batch.
    Together(Vec<Command>),
    /// A user's write. If it changes the configuration, it is recorded as a revision. Needs cluster level 7.
    Authored {
        /// The author of the change.
        author: Author,
        /// The revision that it restores, if it is a rollback.
        rollback_to: Option<u64>,
        /// The write; its outcome is that of this command.
        command: Box<Command>,
    },
    /// Replaces the ciphertext of an earlier version of a Secret, after a key rotation. Needs cluster level 7.
    ResealRevision {
        /// The revision that holds it; one that is no longer kept is ignored.
        revision: u64,
        /// The Secret.
        key: ObjectKey,
        /// The same contents, encrypted with the active key.
        envelope: Blob,
    },
    /// Replaces the ciphertext of the last good version of a Secret, after a key rotation. Needs cluster level 8.
    ResealLastGood {
        /// The Secret.
        key: ObjectKey,
        /// The `resourceVersion` of that version; one that is no longer kept is ignored.
        version: u64,
        /// The same contents, encrypted with the active key.
        envelope: Blob,
    },
    /// Writes objects that are mirrored from Kubernetes, and the status of their source. Needs cluster level 7.
    Mirror(Box<guideway_resources::mirror::Mirror>),
    /// Raises the cluster level after an upgrade. From then on no node can go back to a binary that lacks this level.
    Finalize {
        /// The new level; one that is not higher than the current level changes nothing.
        level: u32,
    },
    /// The listener addresses that a node's kernel does not route as local; replaces its last report. Needs cluster level 7.
    ReportNonlocal {
        /// The reporting node.
        node: NodeId,
        /// The node's incarnation.
        incarnation: Incarnation,
        /// The complete set of non-local addresses.
        addresses: BTreeSet<IpAddr>,
    },
    /// Reports changes to a node's view of floating addresses. Needs cluster level 7.
    ReportAddresses {
        /// The reporting node.
        node: NodeId,
        /// The node's incarnation.
        incarnation: Incarnation,
        /// `None` withdraws the report.
        reports: Vec<(IpAddr, Option<AddressReport>)>,
    },
    /// The leader's placement of floating addresses; ignored for those whose pool has no `placement`. Needs cluster level 8.
    PlaceAddresses {
        /// The new `status.placement` of each address.
        placements: Vec<(IpAddr, PlacementStatus)>,
    },
    /// The effects of the moves that brought addresses to a node. A report is ignored if its address has moved on. Needs cluster level 9.
    ReportMoves {
        /// The new owner.
        node: NodeId,
        /// Each address with the epoch of its move.
        reports: Vec<(IpAddr, u32, MoveReport)>,
    },
    /// Like `Authored`, for a write that awaits confirmation. Needs cluster level 8.
    Provisional {
        /// The author of the change.
        author: Author,
        /// The deadline, and the frontends to report until the confirmation.
        safeguards: Safeguards,
        /// The write; its outcome is that of this command.
        command: Box<Command>,
    },
    /// Confirms revisions, or none if one of them no longer awaits it. Needs cluster level 8.
    Confirm {
        /// Their numbers.
        revisions: Vec<u64>,
    },
    /// Rolls back a revision whose deadline has passed without a confirmation; ignored for any other. Needs cluster level 8.
    RollBack {
        /// Its number.
        revision: u64,
    },
    /// These nodes no longer hold a lease of an epoch that has ended; ignored for any other epoch. Needs cluster level 9.
    ReleaseLeases {
        /// The Backend.
        backend: ObjectKey,
        /// Its UID.
        uid: Uid,
        /// The epoch.
        epoch: u64,
        /// The nodes.
        nodes: Vec<NodeId>,
    },
    /// A step of a planned change of a Backend's writer. Needs cluster level 9.
    Switchover {
        /// The Backend.
        backend: ObjectKey,
        /// The same for all steps of one switchover.
        name: String,
        /// The step.
        step: SwitchoverStep,
    },
    /// Sets the state's time back after a wrong clock has moved it ahead. Timers keep their remaining time. Needs cluster level 10.
    SetTimeBack {
        /// The time on which a majority of the clocks agrees. One that is not before the state's time changes nothing.
        to: UnixMillis,
    },
    /// Records that these nodes hold none of a namespace's orphaned leases any more. Needs cluster level 10.
    ReleaseOrphanedLeases {
        /// The namespace.
        namespace: String,
        /// The version of its record. With another, nothing changes.
        serial: u64,
        /// The nodes.
        nodes: Vec<NodeId>,
    },
    /// Abandons a switchover that the leader has seen no step of for some seconds. Needs cluster level 10.
    ExpireSwitchover {
        /// The Backend.
        backend: ObjectKey,
        /// The switchover as the leader saw it. After a later step, nothing changes.
        seen: SwitchoverStatus,
    },
    /// Stores the services that an earlier level had only as their parts, or none if a part has changed since.
    StoreServices(Vec<CollapsedService>),
    /// A write to services that is refused as a conflict if it gives their parts other faults than its proposer has foreseen. It takes
    /// effect only as the outermost command.
    Checked {
        /// The new faults that are acceptable.
        expected: Vec<Fault>,
        /// The write; its outcome is that of this command.
        command: Box<Command>,
    },
    /// Changes nothing, and is refused as a conflict if the state is no longer as its proposer has read it. Needs cluster level 13.
    Expect(Expectation),
}

/// The objects that a change depends on without writing them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expectation {
    /// Each object has this `resourceVersion`, or with 0 does not exist.
    pub versions: Vec<(ObjectKey, u64)>,
    /// No ExposedService with this Secret as its certificate has been written after this `resourceVersion`.
    pub certificates: Vec<(ObjectKey, u64)>,
}

/// A failed condition of a service's part.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Fault {
    /// The part.
    pub part: ObjectKey,
    /// The name of the listener that has the condition; empty for the part itself.
    pub listener: String,
    /// The condition's reason.
    pub reason: String,
}

/// A service of [`Command::StoreServices`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CollapsedService {
    /// The ExposedService, with its UID, generation and time of creation.
    pub service: Object,
    /// The UID and the generation of each part that it was read from.
    pub parts: Vec<(Uid, i64)>,
}

impl CollapsedService {
    /// The value of `parts` for these objects.
    pub fn versions(parts: &[&Object]) -> Vec<(Uid, i64)> {
        let version = |part: &&Object| (part.meta().uid.clone(), part.meta().generation);
        parts.iter().map(version).collect()
    }
}

/// A step of [`Command::Switchover`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SwitchoverStep {
    /// Holds new connections for a few seconds.
    Start {
        /// The next writer; `None` for any but the previous one.
        to: Option<SocketAddr>,
    },
    /// Ends the epoch, and keeps the next from opening for a few seconds. It may be repeated.
    Fence,
    /// Ends the epoch, and lets the next open with the wanted writer.
    Finish,
    /// Ends the switchover. If the epoch has ended, the next opens with any eligible endpoint.
    Cancel,
}

/// A new status of an ACMEIssuer or an ACMECertificate, and the Secret that is stored with it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AcmeReport {
    /// The issuer or certificate.
    pub key: ObjectKey,
    /// The `resourceVersion` that the report is based on; it is refused for any other.
    pub expected: u64,
    /// The new status.
    pub status: AcmeStatus,
    /// The encrypted account key, key of an order, or certificate.
    pub secret: Option<Object>,
}

/// The status in an [`AcmeReport`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum AcmeStatus {
    /// Of an ACMEIssuer.
    Issuer(AcmeIssuerStatus),
    /// Of an ACMECertificate. Without an order, it deletes the order's key.
    Certificate(Box<AcmeCertificateStatus>),
}
