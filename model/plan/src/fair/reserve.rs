//! Keeps each namespace's newest entries after a shared ring buffer has displaced them.

use imbl::{OrdMap, Vector};

/// Beyond these, a namespace loses its own oldest entry.
const MAX_ENTRIES: usize = 256;
const MAX_BYTES: usize = 64 << 10;
/// Beyond this, the namespace that has been quiet for longest loses its entries.
const MAX_NAMESPACES: usize = 1024;

/// Displaced entries by namespace. Entries are numbered, and arrive in that order.
#[derive(Clone, Debug)]
pub struct Reserve<T: Clone> {
    queues: OrdMap<String, Queue<T>>,
    /// The `first` of a namespace without a queue.
    first: u64,
}

#[derive(Clone, Debug)]
struct Queue<T: Clone> {
    /// Each with its number and its size in bytes.
    entries: Vector<(u64, usize, T)>,
    bytes: usize,
    /// No entry is missing from this number on.
    first: u64,
}

impl<T: Clone> Default for Reserve<T> {
    fn default() -> Reserve<T> {
        Reserve::starting_at(0)
    }
}

impl<T: Clone> Reserve<T> {
    /// An empty reserve for a ring buffer whose first entry has this number.
    pub fn starting_at(first: u64) -> Reserve<T> {
        let queues = OrdMap::new();
        Reserve { queues, first }
    }

    /// Adds a displaced entry.
    pub fn push(&mut self, namespace: &str, number: u64, bytes: usize, entry: T) {
        if !self.queues.contains_key(namespace) {
            self.add_queue(namespace);
        }
        let Some(queue) = self.queues.get_mut(namespace) else {
            return;
        };
        queue.entries.push_back((number, bytes, entry));
        queue.bytes += bytes;
        while (queue.entries.len() > MAX_ENTRIES || queue.bytes > MAX_BYTES)
            && let Some((number, bytes, _)) = queue.entries.pop_front()
        {
            queue.bytes -= bytes;
            queue.first = number + 1;
        }
    }

    /// A namespace's entries from a number on; `None` if one of them is lost.
    pub fn since<'a>(&'a self, namespace: &str, from: u64) -> Option<impl Iterator<Item = (u64, &'a T)> + use<'a, T>> {
        let queue = self.queues.get(namespace);
        let entries = queue.into_iter().flat_map(|queue| &queue.entries);
        let entries = entries.map(|(number, _, entry)| (*number, entry));
        (from >= queue.map_or(self.first, |queue| queue.first))
            .then(|| entries.skip_while(move |(number, _)| *number < from))
    }

    fn add_queue(&mut self, namespace: &str) {
        let queue = Queue {
            entries: Vector::new(),
            bytes: 0,
            first: self.first,
        };
        let ends = self.queues.iter().map(|(namespace, queue)| {
            let end = queue.entries.back().map_or(queue.first, |(number, ..)| number + 1);
            (end, namespace)
        });
        if self.queues.len() >= MAX_NAMESPACES
            && let Some((end, quietest)) = ends.min().map(|(end, namespace)| (end, namespace.clone()))
        {
            self.queues.remove(&quietest);
            self.first = self.first.max(end);
        }
        self.queues.insert(namespace.to_owned(), queue);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(reserve: &Reserve<()>, namespace: &str, from: u64) -> Option<usize> {
        reserve.since(namespace, from).map(Iterator::count)
    }

    #[test]
    fn a_namespace_displaces_only_its_own_entries() {
        let mut reserve = Reserve::starting_at(5);
        reserve.push("calm", 5, 10, ());
        (6..1000).for_each(|number| reserve.push("busy", number, 10, ()));
        reserve.push("large", 1000, MAX_BYTES + 1, ());
        assert_eq!(
            [4, 5, 6].map(|from| count(&reserve, "calm", from)),
            [None, Some(1), Some(0)]
        );
        assert_eq!(
            [743, 744].map(|from| count(&reserve, "busy", from)),
            [None, Some(MAX_ENTRIES)]
        );
        assert_eq!([1000, 1001].map(|from| count(&reserve, "large", from)), [None, Some(0)]);
        assert_eq!(count(&reserve, "silent", 5), Some(0));
    }

    #[test]
    fn a_forgotten_namespace_reports_its_loss() {
        let mut reserve = Reserve::default();
        (0..=MAX_NAMESPACES as u64).for_each(|number| reserve.push(&number.to_string(), number, 0, ()));
        assert_eq!(reserve.queues.len(), MAX_NAMESPACES);
        assert_eq!(
            ["0", "1"].map(|namespace| count(&reserve, namespace, 0)),
            [None, Some(1)]
        );
    }
}
