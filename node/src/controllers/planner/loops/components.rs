//! Strongly connected components, by Kosaraju's algorithm. Without recursion, since users decide how deep the graph is.

use std::collections::{BTreeMap, BTreeSet};

/// Maps each vertex to a representative of its component.
pub(super) fn components<V: Copy + Ord>(graph: &BTreeMap<V, Vec<V>>) -> BTreeMap<V, V> {
    let mut reversed: BTreeMap<V, Vec<V>> = BTreeMap::new();
    for (from, successors) in graph {
        for to in successors {
            reversed.entry(*to).or_default().push(*from);
        }
    }
    let mut component = BTreeMap::new();
    for root in postorder(graph).into_iter().rev() {
        let mut stack = vec![root];
        while let Some(vertex) = stack.pop() {
            if let std::collections::btree_map::Entry::Vacant(entry) = component.entry(vertex) {
                entry.insert(root);
                stack.extend(reversed.get(&vertex).into_iter().flatten());
            }
        }
    }
    component
}

fn postorder<V: Copy + Ord>(graph: &BTreeMap<V, Vec<V>>) -> Vec<V> {
    let (mut order, mut visited) = (Vec::new(), BTreeSet::new());
    let mut stack: Vec<(V, bool)> = graph.keys().map(|vertex| (*vertex, false)).collect();
    while let Some((vertex, is_finished)) = stack.pop() {
        if is_finished {
            order.push(vertex);
        } else if visited.insert(vertex) {
            stack.push((vertex, true));
            stack.extend(graph.get(&vertex).into_iter().flatten().map(|next| (*next, false)));
        }
    }
    order
}
