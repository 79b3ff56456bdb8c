//! Builds replicated states for unit tests by applying commands.

use guideway_plan::node::{Incarnation, NodeId, NodeInfo};
use guideway_resources::level;
use guideway_resources::meta::{Uid, UnixMillis};
use guideway_resources::object::FieldValidation;
use guideway_resources::{Kind, Object};
use guideway_state::{Command, Outcome, Proposal, State};
use serde_json::{Value, json};

/// The default timestamp of commands.
pub(crate) const NOW: UnixMillis = UnixMillis(1_000_000);

pub(crate) fn facts(name: &str) -> NodeInfo {
    NodeInfo {
        name: name.to_owned(),
        peer_address: "192.0.2.1:7000".to_owned(),
        api_url: String::new(),
        metrics_url: String::new(),
        data_address: None,
        version: "0.1.0".to_owned(),
        level: level::CURRENT,
        witness: false,
    }
}

/// The state of a new cluster with this node as its only member.
pub(crate) fn founded_by(node: NodeInfo) -> State {
    let mut state = State::default();
    let init = Command::InitCluster {
        cluster: Uid("cluster".to_owned()),
        hash_seed: [7; 16],
        uids: [Uid("namespace".to_owned()), Uid("class".to_owned())],
        node,
    };
    apply(&mut state, NOW, init);
    state
}

pub(crate) fn apply(state: &mut State, time: UnixMillis, command: Command) {
    let outcome = state.apply(Proposal { time, command });
    assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
}

/// Adds nodes as needed and has them live in incarnation 1, in this order.
pub(crate) fn bring_up(state: &mut State, time: UnixMillis, names: &[&str]) {
    for (number, name) in (1..).zip(names) {
        if number > 1 {
            apply(state, time, Command::JoinNode { node: facts(name) });
        }
        let up = Command::NodeUp {
            node: NodeId(number),
            incarnation: Incarnation(1),
            facts: facts(name),
        };
        apply(state, time, up);
    }
}

/// Creates an object, in the namespace `default` if it has one. Its uid is `uid-KIND-NAME`.
pub(crate) fn create(state: &mut State, kind: Kind, name: &str, spec: &Value) {
    let info = kind.info();
    let mut metadata = json!({ "name": name });
    if info.namespaced {
        metadata["namespace"] = json!("default");
    }
    let api_version = format!("{}/{}", info.group, info.version);
    let json = json!({"apiVersion": api_version, "kind": info.name, "metadata": metadata, "spec": spec});
    let decoded = Object::decode(kind, json, FieldValidation::Strict).expect("valid");
    let command = Command::Create {
        object: decoded.object,
        uid: uid(kind, name),
    };
    apply(state, NOW, command);
}

/// The UID that [`create`] assigns.
pub(crate) fn uid(kind: Kind, name: &str) -> Uid {
    Uid(format!("uid-{}-{name}", kind.info().name))
}
