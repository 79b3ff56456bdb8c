//! A persistent ordered multimap.

use std::ops::Bound;

use imbl::OrdSet;
use imbl::ordset::DiffItem;

/// Pairs, ordered by `From` and then by `To`. `To::default()` must be the minimum of its type.
#[derive(Clone, Debug, PartialEq)]
pub struct Edges<From: Ord, To: Ord> {
    pairs: OrdSet<(From, To)>,
}

impl<From: Ord, To: Ord> Default for Edges<From, To> {
    fn default() -> Self {
        Edges { pairs: OrdSet::new() }
    }
}

impl<From: Ord + Clone, To: Ord + Clone + Default> Edges<From, To> {
    /// Adds a pair; false if it is there already.
    pub fn insert(&mut self, from: From, to: To) -> bool {
        self.pairs.insert((from, to)).is_none()
    }

    /// Removes a pair; false if it is not there.
    pub fn remove(&mut self, from: From, to: To) -> bool {
        self.pairs.remove(&(from, to)).is_some()
    }

    /// The values of `from`, ascending.
    pub fn of<'a>(&'a self, from: &'a From) -> impl Iterator<Item = &'a To> {
        let start = Bound::Included((from.clone(), To::default()));
        self.pairs
            .range((start, Bound::Unbounded))
            .take_while(move |(other, _)| other == from)
            .map(|(_, to)| to)
    }

    /// Like `of`, without borrowing the key.
    pub fn iter_of<'a>(&'a self, from: &From) -> impl Iterator<Item = &'a To> + use<'a, From, To> {
        let wanted = from.clone();
        self.from(wanted.clone())
            .take_while(move |(other, _)| **other == wanted)
            .map(|(_, to)| to)
    }

    /// All pairs whose key is at least `from`, ascending.
    pub fn from<'a>(&'a self, from: From) -> impl Iterator<Item = (&'a From, &'a To)> + use<'a, From, To> {
        let start = Bound::Included((from, To::default()));
        self.pairs.range((start, Bound::Unbounded)).map(|(from, to)| (from, to))
    }

    /// The smallest value of `from`.
    pub fn first(&self, from: &From) -> Option<&To> {
        let start = Bound::Included((from.clone(), To::default()));
        let (other, to) = self.pairs.range((start, Bound::Unbounded)).next()?;
        (other == from).then_some(to)
    }

    /// O(1) pointer equality: true for unmodified clones.
    pub fn is_same(&self, other: &Edges<From, To>) -> bool {
        self.pairs.ptr_eq(&other.pairs)
    }

    /// The key of each pair that is in only one of the maps. The cost is proportional to the difference if they share
    /// structure.
    pub fn differing<'a>(&'a self, other: &'a Edges<From, To>) -> impl Iterator<Item = &'a From> {
        self.pairs.diff(&other.pairs).map(|difference| match difference {
            DiffItem::Add((from, _)) | DiffItem::Remove((from, _)) => from,
        })
    }

    /// Every pair, ascending.
    pub fn iter(&self) -> impl Iterator<Item = (&From, &To)> {
        self.pairs.iter().map(|(from, to)| (from, to))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn looks_up_values_by_key() {
        let mut edges = Edges::default();
        assert!(edges.insert(2, 20));
        assert!(edges.insert(2, 10));
        assert!(edges.insert(1, 30));
        assert!(!edges.insert(2, 10));
        assert_eq!(edges.of(&2).copied().collect::<Vec<_>>(), [10, 20]);
        assert_eq!(edges.first(&2), Some(&10));
        assert_eq!(edges.first(&3), None);
        assert!(edges.remove(2, 10));
        assert!(!edges.remove(2, 10));
        assert_eq!(edges.first(&2), Some(&20));
        assert_eq!(edges.iter().collect::<Vec<_>>(), [(&1, &30), (&2, &20)]);
    }
}
