//! Commands that the leader derives from the state. Pure: time is passed in.

use std::time::Instant;

use guideway_resources::meta::UnixMillis;
use guideway_state::{Command, State};

use super::progress::{Position, Progress};

/// The leader's in-memory state for one Raft term.
#[derive(Debug)]
pub struct Term {
    number: u64,
    progress: Option<Progress>,
}

impl Term {
    /// Starts a term with empty state.
    pub fn new(number: u64) -> Term {
        Term { number, progress: None }
    }

    /// The Raft term number.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// Returns a `PassOver` command for each node that stalls the prepared generation.
    pub fn lost(&mut self, state: &State, now: Instant) -> Vec<Command> {
        let Some(generation) = state.prepared_generation() else {
            self.progress = None;
            return Vec::new();
        };
        let progress = match &mut self.progress {
            Some(progress) if progress.generation() == generation => progress,
            other => other.insert(Progress::new(generation, now)),
        };
        let waiting: Vec<_> = state
            .preparing_nodes()
            .into_iter()
            .map(|node| {
                let position = Position {
                    incarnation: state.node(node).and_then(|record| record.incarnation),
                    sequence: state.pin_sequence(node),
                };
                (node, position)
            })
            .collect();
        let timed_out = progress.poll(&waiting, now).into_iter();
        timed_out.map(|node| Command::PassOver { node, generation }).collect()
    }
}

/// Returns an `Expire` command if one is due. A previous leader may have advanced the state's time beyond this node's
/// clock.
pub fn expiry(state: &State, clock: UnixMillis) -> Option<Command> {
    let now = clock.max(state.time());
    let due = state.next_expiry().is_some_and(|next| next <= now);
    due.then_some(Command::Expire { before: now })
}
