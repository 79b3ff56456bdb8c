//! Applies a command to a copy of the state.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use guideway_resources::meta::Uid;
use guideway_resources::object::{Object, ObjectKey};
use guideway_status::index::DrainEffect;

use super::State;
use super::generations::Generations;
use crate::command::{Command, Part, Proposal};
use crate::outcome::{Outcome, Refusal};

impl State {
    /// Dry run: the state after a command, with all resulting tables active. Use it only to compare plans, because its
    /// nodes are marked down so that no generation waits for them.
    ///
    /// # Errors
    /// The command would be refused.
    pub fn foresee(&self, command: Command) -> Result<State, Refusal> {
        let mut state = self.clone();
        let proposal = Proposal {
            time: self.time,
            command,
        };
        // First apply with the nodes still live, since some checks depend on that.
        if let Outcome::Refused(refusal) = state.clone().apply(proposal.clone()) {
            return Err(refusal);
        }
        state.activate_immediately();
        match state.apply(proposal) {
            Outcome::Refused(refusal) => Err(refusal),
            Outcome::Done | Outcome::Object(_) | Outcome::NodeId(_) | Outcome::Together(_) => Ok(state),
        }
    }

    /// Dry run of creating or replacing an object.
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

    /// Dry run of removing these endpoints from all pools, without changing any object.
    pub(crate) fn dry_run_without(&self, endpoints: &[SocketAddr]) -> State {
        let mut state = self.clone();
        state.activate_immediately();
        let gone: BTreeSet<SocketAddr> = endpoints.iter().copied().collect();
        let routes: BTreeSet<ObjectKey> = gone
            .iter()
            .flat_map(|endpoint| state.routes_of_endpoint(*endpoint))
            .collect();
        // A drain that keeps no sessions is equivalent to a removal. This key belongs to no object, and precedes every
        // Drain.
        let drain_effect = DrainEffect {
            rebalances_flows: true,
            ..DrainEffect::default()
        };
        state
            .index
            .set_drained(&ObjectKey::default(), Some((drain_effect, gone)));
        state.reconcile_pools(&routes);
        state.update_generations(Generations::advance);
        state
    }

    /// Makes prepared generations activate immediately.
    fn activate_immediately(&mut self) {
        let nodes: Vec<_> = self.nodes.keys().copied().collect();
        for node in nodes {
            if let Some(record) = self.nodes.get_mut(&node) {
                record.live = false;
            }
        }
    }
}
