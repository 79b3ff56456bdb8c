//! A new connection through an available node succeeds, at any rate and whatever happens to other nodes.
//!
//! A failure is excused only if the node was lost during the connection.

use std::collections::BTreeMap;

const MAX_EXAMPLES: usize = 20;

/// The results of new connections.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Arrivals {
    /// Successful connections.
    pub served: u64,
    /// Connections that failed with their node.
    pub excused: u64,
    /// Connections that failed on an available node.
    pub lost: u64,
    /// Descriptions of the first few failures.
    pub examples: Vec<String>,
    /// Connection attempts, by node.
    pub begun: BTreeMap<usize, usize>,
}

impl Arrivals {
    /// Records a connection's result. `was_available` says whether the node was available throughout.
    pub fn check(&mut self, node: usize, result: Result<(), String>, was_available: bool) {
        *self.begun.entry(node).or_default() += 1;
        match result {
            Ok(()) => self.served += 1,
            Err(_) if !was_available => self.excused += 1,
            Err(problem) => {
                self.lost += 1;
                if self.examples.len() < MAX_EXAMPLES {
                    self.examples
                        .push(format!("a new connection through node {node}: {problem}"));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_loss_excuses_a_failed_connection() {
        let mut arrivals = Arrivals::default();
        arrivals.check(0, Ok(()), true);
        arrivals.check(0, Err("reset".to_owned()), false);
        arrivals.check(1, Err("refused".to_owned()), true);
        assert_eq!((arrivals.served, arrivals.excused, arrivals.lost), (1, 1, 1));
        assert_eq!(arrivals.examples, ["a new connection through node 1: refused"]);
        assert_eq!(arrivals.begun, BTreeMap::from([(0, 2), (1, 1)]));
    }
}
