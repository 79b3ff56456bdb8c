//! How a [`Proposal`] is written into the Raft log: one version byte, then JSON.
//!
//! A node must stop at an unknown version or command, because skipping it would make its state diverge. The error names
//! the version or command.

use guideway_resources::level;
use serde_json::Value;

use crate::command::Proposal;

/// The JSON is the same in all versions; the number stops older binaries.
const VERSION: u8 = level::release(level::CURRENT).log;

/// A log entry that cannot be applied by this binary.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    /// The entry has no version byte.
    #[error("the proposal is empty: the log entry is damaged")]
    Empty,
    /// Written by a newer binary.
    #[error(
        "the proposal is of wire version {found}, this binary reads {known}: start a binary at least as new as the one \
         that wrote it"
    )]
    UnknownVersion {
        /// Version in the entry.
        found: u8,
        /// Version that can be read.
        known: u8,
    },
    /// This binary does not know the command.
    #[error("this binary has no command {name:?}: start a binary at least as new as the one that proposed it")]
    UnknownCommand {
        /// Name of the command.
        name: String,
    },
    /// The command's fields cannot be decoded.
    #[error("the proposal {command:?} cannot be read: {problem}")]
    Malformed {
        /// Name of the command; empty if not even that could be read.
        command: String,
        /// The decoding error and its position in the JSON.
        problem: String,
    },
}

/// Writes a proposal in the version that every release reads.
pub fn encode_proposal(proposal: &Proposal) -> Vec<u8> {
    encode_proposal_at(level::OLDEST, proposal)
}

/// Writes a proposal for the log of a cluster at this level.
pub fn encode_proposal_at(level: u32, proposal: &Proposal) -> Vec<u8> {
    let mut bytes = vec![level::release(level).log];
    // Fails only for map keys that JSON cannot write, and commands have none. The decoder would reject the partial
    // output.
    if let Err(error) = serde_json::to_writer(&mut bytes, proposal) {
        debug_assert!(false, "failed to encode a proposal as JSON: {error}");
    }
    bytes
}

/// Reads a proposal.
///
/// # Errors
/// If the entry is corrupt, or from a newer binary.
pub fn decode_proposal(bytes: &[u8]) -> Result<Proposal, WireError> {
    let (version, json) = bytes.split_first().ok_or(WireError::Empty)?;
    if !(level::release(level::OLDEST).log..=VERSION).contains(version) {
        return Err(WireError::UnknownVersion {
            found: *version,
            known: VERSION,
        });
    }
    serde_json::from_slice(json).map_err(|error| explain(json, &error))
}

/// The names of the commands, as the wire has them.
const COMMANDS: [&str; 48] = [
    "InitCluster",
    "Create",
    "Replace",
    "Delete",
    "JoinNode",
    "CreateJoinToken",
    "RevokeJoinToken",
    "Admit",
    "SetNodeKeys",
    "SetClusterKeys",
    "SetSealingKey",
    "NodeUp",
    "NodeDown",
    "RemoveNode",
    "ReportBinds",
    "ReportFindings",
    "Prepared",
    "PassOver",
    "Lead",
    "Pins",
    "Expire",
    "ReportDrain",
    "ReportRebalance",
    "ReportAcme",
    "SetResolved",
    "ReportHealth",
    "Authored",
    "ResealRevision",
    "ResealLastGood",
    "Together",
    "ReportNames",
    "Mirror",
    "Finalize",
    "ReportNonlocal",
    "ReportAddresses",
    "PlaceAddresses",
    "Provisional",
    "Confirm",
    "RollBack",
    "ReleaseLeases",
    "Switchover",
    "ReportMoves",
    "SetTimeBack",
    "ReleaseOrphanedLeases",
    "ExpireSwitchover",
    "StoreServices",
    "Checked",
    "Expect",
];

fn explain(json: &[u8], error: &serde_json::Error) -> WireError {
    let command = serde_json::from_slice::<Value>(json)
        .ok()
        .and_then(|proposal| {
            let command = proposal.get("command")?;
            // A command without fields is written as its bare name.
            command
                .as_str()
                .or_else(|| command.as_object()?.keys().next().map(String::as_str))
                .map(str::to_owned)
        })
        .unwrap_or_default();
    if !command.is_empty() && !COMMANDS.contains(&command.as_str()) {
        return WireError::UnknownCommand { name: command };
    }
    WireError::Malformed {
        command,
        problem: error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use serde_json::json;

    use super::*;
    use crate::command::{Command, Part};
    use crate::fixture::{busy, facts_at, init_cluster_at, key, object, route, service, socket, socket_at};
    use crate::naming::NameReport;
    use guideway_plan::diagnosis::{Cause, Finding, Subject};
    use guideway_plan::digest::Digest;
    use guideway_plan::floating::{AddressProblem, AddressReport, Ownership, ProblemKind};
    use guideway_plan::flow::FlowKey;
    use guideway_plan::health::LocalHealth;
    use guideway_plan::node::{BindResult, Incarnation, NodeId, Protocol};
    use guideway_plan::pin::{PinBatch, PinChange, PinKey, PoolNumber};
    use guideway_plan::plan::ListenerName;
    use guideway_resources::kind::Kind;
    use guideway_resources::meta::{Uid, UnixMillis};
    use guideway_resources::probe::{Check, CheckTarget, Exchange, HttpProbe, Probe};
    use guideway_resources::resource::MoveReason;

    fn subject() -> Subject {
        Subject {
            listener: ListenerName {
                namespace: "default".to_owned(),
                gateway: "g".to_owned(),
                listener: "pg".to_owned(),
            },
            route: "default/r".to_owned(),
        }
    }

    fn finding() -> Finding {
        Finding {
            cause: Cause::ConnectTimeout,
            seen: 3,
            of: 4,
            seconds: 10,
            endpoint: Some("10.0.0.1:80".parse().expect("an address")),
            detail: None,
        }
    }

    fn changes() -> Vec<PinChange> {
        let v4 = FlowKey::five_tuple(Protocol::Udp, 53, "192.0.2.7:50000".parse().expect("an address"));
        let v6 = FlowKey::client_ip(Protocol::Tcp, 443, "2001:db8::7".parse().expect("an address"), 64);
        let change = |pool: u32, flow: FlowKey, endpoint: Option<&str>| PinChange {
            key: PinKey {
                pool: PoolNumber(pool),
                flow,
            },
            endpoint: endpoint.map(|endpoint| endpoint.parse().expect("an address")),
        };
        vec![
            change(1, v4, Some("10.0.0.1:5353")),
            change(300, v6, Some("[fd00::1]:443")),
            change(300, v4, None),
        ]
    }

    fn changes_of_health() -> Vec<(CheckTarget, Option<LocalHealth>)> {
        let watched = |probe| CheckTarget {
            endpoint: "[fd00::1]:443".parse().expect("an address"),
            check: Arc::new(Check {
                interval_ms: 500,
                timeout_ms: 400,
                unhealthy_threshold: 3,
                healthy_threshold: 2,
                address: None,
                port: Some(8008),
                proxy: None,
                options: Default::default(),
                probe,
            }),
        };
        let send_expect = Probe::Tcp(vec![Exchange {
            send: b"PING\r\n".to_vec(),
            expect: vec![b"+PONG".to_vec()],
        }]);
        let http = Probe::Http(HttpProbe {
            method: "GET".to_owned(),
            path: "/primary".to_owned(),
            hostname: None,
            statuses: vec![200],
            body: Vec::new(),
            ..HttpProbe::default()
        });
        let down = LocalHealth::new(false, "connection refused".to_owned());
        vec![(watched(send_expect), Some(down)), (watched(http), None)]
    }

    fn changes_of_names() -> Vec<(String, NameReport)> {
        let found = NameReport {
            found: vec!["10.0.0.1".parse().expect("an address")],
            missed: vec!["fd00::1".parse().expect("an address")],
            problem: None,
        };
        let failing = NameReport {
            problem: Some("no answer".to_owned()),
            ..NameReport::default()
        };
        vec![("db.test".to_owned(), found), ("ha.test".to_owned(), failing)]
    }

    /// One of each command.
    #[expect(clippy::too_many_lines, reason = "one example per command")]
    fn commands() -> Vec<Command> {
        let (node, incarnation) = (NodeId(2), Incarnation(u64::MAX));
        let facts = || facts_at(1, "b");
        vec![
            init_cluster_at(1),
            Command::Create {
                object: object(route("r", "g", json!([{"name": "s", "port": 80, "weight": 3}]))),
                uid: Uid("uid".to_owned()),
            },
            Command::Replace {
                object: object(service("s", 80)),
                part: Part::Status,
                expected: Some(7),
                uid: None,
            },
            Command::Delete {
                key: key(Kind::TcpRoute, "default", "r"),
                expected: None,
                uid: Some(Uid("uid".to_owned())),
            },
            Command::JoinNode { node: facts() },
            Command::CreateJoinToken {
                id: "t".to_owned(),
                secret: Digest([1; 32]),
                expires: UnixMillis(1_700_000_000_000),
                nodes: None,
            },
            Command::RevokeJoinToken { id: "t".to_owned() },
            Command::Admit {
                node: facts(),
                key: Digest([2; 32]),
                token: "t".to_owned(),
                secret: Digest([0xab; 32]),
            },
            Command::SetNodeKeys {
                node,
                keys: vec![Digest([2; 32]), Digest([3; 32])],
            },
            Command::SetClusterKeys(crate::cluster_keys::ClusterKeys {
                step: 1,
                active: crate::cluster_keys::KeyIds {
                    authority: Digest([4; 32]),
                    sealing: "0123456789abcdef".to_owned(),
                },
                phase: crate::cluster_keys::RotationPhase::Stable,
                removed_members: 1,
            }),
            Command::SetSealingKey {
                id: "0123456789abcdef".to_owned(),
            },
            Command::NodeUp {
                node,
                incarnation,
                facts: facts(),
            },
            Command::NodeDown { node, incarnation },
            Command::RemoveNode { node },
            Command::ReportBinds {
                node,
                incarnation,
                binds: vec![
                    (socket(80), Some(BindResult::Bound)),
                    (socket_at("10.0.0.1", 80), Some(busy("10.0.0.1:80"))),
                    (socket(81), None),
                ],
            },
            Command::ReportFindings {
                node,
                incarnation,
                findings: vec![(subject(), vec![finding()])],
            },
            Command::Prepared {
                node,
                incarnation,
                generation: 7,
            },
            Command::PassOver { node, generation: 7 },
            Command::Lead { node, term: 3 },
            Command::Pins(PinBatch {
                replaces: Vec::new(),
                node,
                incarnation,
                sequence: 3,
                changes: changes(),
            }),
            Command::Expire {
                before: UnixMillis(1_700_000_000_000),
            },
            Command::ReportDrain {
                details: Default::default(),
                name: "d".to_owned(),
                uid: Uid("uid".to_owned()),
                remaining: BTreeMap::from([(node, 12)]),
            },
            Command::ReportRebalance {
                key: key(Kind::Rebalance, "default", "r"),
                expected: 4,
                status: Box::default(),
            },
            Command::ReportAcme(Box::new(crate::command::AcmeReport {
                key: key(Kind::AcmeCertificate, "default", "c"),
                expected: 4,
                status: crate::command::AcmeStatus::Certificate(Box::default()),
                secret: None,
            })),
            Command::SetResolved {
                names: BTreeMap::from([("db.test".to_owned(), vec!["10.0.0.1".parse().expect("an address")])]),
            },
            Command::ReportHealth {
                node,
                incarnation,
                changes: changes_of_health(),
            },
            Command::Authored {
                author: crate::history::Author {
                    user: "jane".to_owned(),
                    impersonator: Some("admin".to_owned()),
                },
                rollback_to: Some(3),
                command: Box::new(crate::fixture::deletion(Kind::Service, "default", "s")),
            },
            Command::ResealRevision {
                revision: 4,
                key: key(Kind::Secret, "default", "s"),
                envelope: guideway_resources::resource::Blob(vec![1, 2, 3]),
            },
            Command::ResealLastGood {
                key: key(Kind::Secret, "default", "s"),
                version: 4,
                envelope: guideway_resources::resource::Blob(vec![1, 2, 3]),
            },
            Command::Together(vec![
                Command::RemoveNode { node },
                Command::Delete {
                    key: key(Kind::Service, "default", "s"),
                    expected: None,
                    uid: None,
                },
            ]),
            Command::ReportNames {
                node,
                incarnation,
                changes: changes_of_names(),
            },
            Command::Mirror(Box::new(guideway_resources::mirror::Mirror {
                source: "east".to_owned(),
                uid: Uid("uid".to_owned()),
                term: 3,
                delete: vec![key(Kind::Service, "default", "s")],
                ..Default::default()
            })),
            Command::Finalize { level: 7 },
            Command::ReportNonlocal {
                node,
                incarnation,
                addresses: [[192, 0, 2, 100].into()].into(),
            },
            Command::ReportAddresses {
                node,
                incarnation,
                reports: vec![
                    ([192, 0, 2, 100].into(), Some(address_report(node))),
                    ([192, 0, 2, 101].into(), None),
                ],
            },
            Command::PlaceAddresses {
                placements: vec![(
                    [192, 0, 2, 100].into(),
                    guideway_resources::resource::PlacementStatus {
                        nodes: vec!["a".to_owned(), "b".to_owned()],
                        unstable: vec!["b".to_owned()],
                        move_to: Some("a".to_owned()),
                    },
                )],
            },
            Command::Provisional {
                author: crate::history::Author {
                    user: "jane".to_owned(),
                    impersonator: None,
                },
                safeguards: crate::history::Safeguards::default(),
                command: Box::new(crate::fixture::deletion(Kind::Service, "default", "s")),
            },
            Command::Confirm { revisions: vec![4] },
            Command::RollBack { revision: 4 },
            Command::ReleaseLeases {
                backend: guideway_resources::name::Name::new("default", "db").key(Kind::Backend),
                uid: Uid("u".to_owned()),
                epoch: 7,
                nodes: vec![node],
            },
            Command::Switchover {
                backend: guideway_resources::name::Name::new("default", "db").key(Kind::Backend),
                name: "s".to_owned(),
                step: crate::command::SwitchoverStep::Start {
                    to: Some(([192, 0, 2, 1], 5432).into()),
                },
            },
            Command::ReportMoves {
                node,
                reports: vec![([192, 0, 2, 100].into(), 2, Default::default())],
            },
            Command::SetTimeBack {
                to: UnixMillis(1_700_000_000_000),
            },
            Command::ReleaseOrphanedLeases {
                namespace: "default".to_owned(),
                serial: 7,
                nodes: vec![node],
            },
            Command::ExpireSwitchover {
                backend: guideway_resources::name::Name::new("default", "db").key(Kind::Backend),
                seen: guideway_resources::resource::SwitchoverStatus {
                    name: "s".to_owned(),
                    phase: guideway_resources::resource::SwitchoverPhase::Fenced,
                    to: None,
                    expires: UnixMillis(1_700_000_000_000).into(),
                },
            },
            Command::StoreServices(Vec::new()),
            Command::Checked {
                expected: vec![crate::command::Fault {
                    part: guideway_resources::name::Name::new("default", "web").key(Kind::Gateway),
                    listener: "tls-1".to_owned(),
                    reason: "InvalidCertificateRef".to_owned(),
                }],
                command: Box::new(Command::Together(Vec::new())),
            },
            Command::Expect(crate::command::Expectation {
                versions: vec![(
                    guideway_resources::name::Name::new("default", "web").key(Kind::ExposedService),
                    7,
                )],
                certificates: vec![(
                    guideway_resources::name::Name::new("default", "web").key(Kind::Secret),
                    8,
                )],
            }),
        ]
    }

    fn address_report(node: NodeId) -> AddressReport {
        AddressReport {
            owner: Some(Ownership {
                node,
                epoch: 3,
                reason: MoveReason::OwnerLost,
            }),
            problem: Some(AddressProblem {
                kind: ProblemKind::AddressInUse,
                message: "m".to_owned(),
            }),
            unheard: vec![node],
            ..AddressReport::default()
        }
    }

    #[test]
    fn encoding_matches_golden_bytes() {
        let golden = include_str!("../../testdata/wire-v1.txt");
        let mut actual = String::new();
        for command in commands() {
            let bytes = encode_proposal(&Proposal {
                time: UnixMillis(1_700_000_000_123),
                command,
            });
            assert_eq!(bytes[0], 1);
            actual.push_str(std::str::from_utf8(&bytes[1..]).expect("JSON"));
            actual.push('\n');
        }
        assert!(actual == golden, "the encoding has changed; it is now:\n{actual}");
    }

    #[test]
    fn every_command_round_trips() {
        let commands = commands();
        assert_eq!(commands.len(), COMMANDS.len());
        for (command, name) in commands.into_iter().zip(COMMANDS) {
            let proposal = Proposal {
                time: UnixMillis(5),
                command,
            };
            let bytes = encode_proposal(&proposal);
            assert!(
                String::from_utf8_lossy(&bytes).contains(&format!("{{\"{name}\":")),
                "{name}"
            );
            for (level, version) in [(7, 2), (8, 3), (9, 4), (10, 5)] {
                let newer = encode_proposal_at(level, &proposal);
                assert_eq!((newer[0], &newer[1..]), (version, &bytes[1..]));
                assert_eq!(decode_proposal(&newer).as_ref(), Ok(&proposal));
            }
            assert_eq!(decode_proposal(&bytes), Ok(proposal));
        }
    }

    #[test]
    fn errors_name_unknown_version_or_command() {
        assert_eq!(decode_proposal(b""), Err(WireError::Empty));
        assert_eq!(
            decode_proposal(b"\x09{}"),
            Err(WireError::UnknownVersion { found: 9, known: 8 })
        );
        let read = |json: &str| decode_proposal(&[&[1], json.as_bytes()].concat()).expect_err("invalid entry");
        for json in [
            r#"{"time":1,"command":{"Pin":{"pool":1}}}"#,
            r#"{"time":1,"command":"Pin"}"#,
        ] {
            let name = "Pin".to_owned();
            assert_eq!(read(json), WireError::UnknownCommand { name });
        }
        for (json, name) in [
            (
                r#"{"time":1,"command":{"RemoveNode":{"node":1,"soon":true}}}"#,
                "RemoveNode",
            ),
            (r#"{"time":1,"command":{"RemoveNode":{}}}"#, "RemoveNode"),
            (r#"{"time":1,"by":2,"command":{"RemoveNode":{"node":1}}}"#, "RemoveNode"),
            (r#"{"time":1}"#, ""),
            (r#"{"time":1,"#, ""),
            ("\u{0}", ""),
        ] {
            let WireError::Malformed { command, .. } = read(json) else {
                panic!("{json} is not malformed");
            };
            assert_eq!(command, name);
        }
    }
}
