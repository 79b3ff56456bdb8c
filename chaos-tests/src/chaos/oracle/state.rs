//! Nodes at one log index have byte-identical state, and the same endpoint shares in their tables.
//!
//! `State::apply` is deterministic, and a backup is a node's replicated state, so backups at one index must be equal.

use serde_json::Value;

use crate::{Cluster, wait};

/// Lists each endpoint's table rows, as the node compiled them.
const POOLS: &str = "/apis/guideway.dev/v1alpha1/pools";

/// Compares the nodes' states at one log index. Writers must be paused.
///
/// # Errors
/// Two nodes differ.
pub fn same_everywhere(cluster: &Cluster) -> Result<(), String> {
    let backups = wait::until("backups of one index from every node", || {
        let backups: Vec<Vec<u8>> = (0..cluster.size())
            .map(|index| {
                let response = cluster.api(index).get("/backup").map_err(|error| error.to_string())?;
                if response.status == 200 {
                    Ok(response.body)
                } else {
                    Err(response.text())
                }
            })
            .collect::<Result<_, String>>()?;
        let indexes: Vec<String> = backups.iter().map(|backup| index_of(backup)).collect();
        let same = indexes.iter().all(|index| *index == indexes[0]);
        if same {
            Ok(backups)
        } else {
            Err(format!("indexes {indexes:?}"))
        }
    });
    compare(&backups)?;
    same_tables(cluster)
}

fn compare(backups: &[Vec<u8>]) -> Result<(), String> {
    match (1..backups.len()).find(|node| backups[*node] != backups[0]) {
        Some(node) => Err(format!("nodes 0 and {node} differ at index {}", index_of(&backups[0]))),
        None => Ok(()),
    }
}

fn same_tables(cluster: &Cluster) -> Result<(), String> {
    let tables = |index| wait::until("the tables of a node", || cluster.api(index).list(POOLS, 500));
    let first = tables(0);
    let mut others = (1..cluster.size()).map(tables);
    match others.find(|other| *other != first) {
        Some(other) => Err(format!("tables of two nodes differ: {first:?} and {other:?}")),
        None => Ok(()),
    }
}

/// The second line of a backup is its JSON header.
fn index_of(backup: &[u8]) -> String {
    let header = backup.split(|byte| *byte == b'\n').nth(1).unwrap_or_default();
    let header: Value = serde_json::from_slice(header).unwrap_or_default();
    header["index"].to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_differing_byte_is_caught() {
        let backup = |value: char| format!("guideway\n{{\"index\":7}}\n{value}\n").into_bytes();
        assert_eq!(compare(&[backup('a'), backup('a'), backup('a')]), Ok(()));
        let differ = compare(&[backup('a'), backup('a'), backup('b')]);
        assert_eq!(differ, Err("nodes 0 and 2 differ at index 7".to_owned()));
    }
}
