//! Applies a command to a copy of the state.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use guideway_resources::meta::Uid;
use guideway_resources::object::{Object, ObjectKey};
use guideway_status::index::Drainer;

use super::State;
use super::generations::Generations;
use crate::command::{Command, Part, Proposal};
use crate::outcome::{Outcome, Refusal};

impl State {
    /// The state that a command leads to once every node has prepared it: no table is on its way any more. For plans to
    /// compare; nodes count as down in it, since there is no one to wait for.
    ///
    /// # Errors
    /// The command would be refused.
    pub fn foresee(&self, command: Command) -> Result<State, Refusal> {
        let mut state = self.clone();
        let proposal = Proposal {
            time: self.time,
            command,
        };
        // Once as it is, for checks that look at live nodes.
        if let Outcome::Refused(refusal) = state.clone().apply(proposal.clone()) {
            return Err(refusal);
        }
        state.wait_for_nobody();
        match state.apply(proposal) {
            Outcome::Refused(refusal) => Err(refusal),
            Outcome::Done | Outcome::Object(_) | Outcome::NodeId(_) | Outcome::Together(_) => Ok(state),
        }
    }

    /// The same with an object created, or replaced if it is there.
    ///
    /// # Errors
    /// The object would be refused.
    pub fn foresee_object(&self, object: Object) -> Result<State, Refusal> {
        let command = if self.get(&object.key()).is_some() {
            Command::Replace {
                object,
                part: Part::Main,
                expected: None,
                uid: None,
            }
        } else {
            Command::Create {
                object,
                uid: Uid("foreseen".to_owned()),
            }
        };
        self.foresee(command)
    }

    /// The state once these endpoints are taken out of everything that names them, and every node has prepared that. The objects
    /// are as they were.
    pub(crate) fn foresee_without(&self, endpoints: &[SocketAddr]) -> State {
        let mut state = self.clone();
        state.wait_for_nobody();
        let gone: BTreeSet<SocketAddr> = endpoints.iter().copied().collect();
        let routes: BTreeSet<ObjectKey> = gone
            .iter()
            .flat_map(|endpoint| state.routes_of_endpoint(*endpoint))
            .collect();
        // What is emptied and keeps nothing is as good as gone. No object has this key, and it goes before every Drain.
        let drainer = Drainer {
            rechooses_flows: true,
            ..Drainer::default()
        };
        state.index.set_drained(&ObjectKey::default(), Some((drainer, gone)));
        state.settle_pools(&routes);
        state.update_generations(Generations::advance);
        state
    }

    /// Has what is prepared become active at once.
    fn wait_for_nobody(&mut self) {
        let nodes: Vec<_> = self.nodes.keys().copied().collect();
        for node in nodes {
            if let Some(record) = self.nodes.get_mut(&node) {
                record.live = false;
            }
        }
    }
}
