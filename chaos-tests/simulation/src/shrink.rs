//! Minimizes a failing list of actions.

use crate::action::Action;

/// Delta debugging: removes ever smaller chunks, down to single actions, as long as `breaks` stays true (Zeller and
/// Hildebrandt, "Simplifying and isolating failure-inducing input", 2002).
pub fn shrink(actions: &[Action], breaks: impl Fn(&[Action]) -> bool) -> Vec<Action> {
    let mut shortest = actions.to_vec();
    let mut size = shortest.len().div_ceil(2).max(1);
    loop {
        let mut start = 0;
        let before = shortest.len();
        while start < shortest.len() {
            let mut shorter = shortest.clone();
            shorter.drain(start..(start + size).min(shortest.len()));
            if breaks(&shorter) {
                shortest = shorter;
            } else {
                start += size;
            }
        }
        if size == 1 && shortest.len() == before {
            return shortest;
        }
        size = size.div_ceil(2).max(1);
    }
}
