//! Field sets, stored as a trie of path elements and serialized as `FieldsV1`.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use super::layout::Layout;
use super::path::{InvalidPathElement, PathElement};

/// Maximum path length, which bounds recursion. Real objects are far shallower.
const MAX_DEPTH: usize = 128;

/// A set of paths.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Fields(BTreeMap<PathElement, Node>);

/// A trie node. It is always a member or has children.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Node {
    member: bool,
    children: Fields,
}

/// Invalid `FieldsV1` JSON.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum InvalidFields {
    #[error(transparent)]
    PathElement(#[from] InvalidPathElement),
    /// A value in the trie is not an object.
    #[error("a node of FieldsV1 is not an object")]
    NotAnObject,
    #[error("FieldsV1 is nested more than {MAX_DEPTH} levels deep")]
    TooDeep,
}

impl Fields {
    /// Whether no path is in the set.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the step itself is in the set.
    pub(super) fn has(&self, element: &PathElement) -> bool {
        self.0.get(element).is_some_and(|node| node.member)
    }

    /// The subset under a path element.
    pub(super) fn child(&self, element: &PathElement) -> Option<&Fields> {
        self.0
            .get(element)
            .map(|node| &node.children)
            .filter(|children| !children.is_empty())
    }

    /// Adds a path. The empty path is ignored.
    pub(super) fn insert(&mut self, path: &[PathElement]) {
        if let Some((first, rest)) = path.split_first() {
            let node = self.0.entry(first.clone()).or_default();
            if rest.is_empty() {
                node.member = true;
            } else {
                node.children.insert(rest);
            }
        }
    }

    pub(super) fn union(&self, other: &Fields) -> Fields {
        let mut all = self.clone();
        for (element, node) in &other.0 {
            let into = all.0.entry(element.clone()).or_default();
            into.member |= node.member;
            into.children = into.children.union(&node.children);
        }
        all
    }

    pub(super) fn intersection(&self, other: &Fields) -> Fields {
        self.combine(|element, node| match other.0.get(element) {
            Some(found) => Node {
                member: node.member && found.member,
                children: node.children.intersection(&found.children),
            },
            None => Node::default(),
        })
    }

    /// Set difference by exact path: removing `a` leaves `a.b`.
    pub(super) fn difference(&self, other: &Fields) -> Fields {
        self.combine(|element, node| match other.0.get(element) {
            Some(found) => Node {
                member: node.member && !found.member,
                children: node.children.difference(&found.children),
            },
            None => node.clone(),
        })
    }

    /// Adds each member's ancestors that are struct fields, but not map keys or list items.
    pub(super) fn with_named_fields(&self, layout: &Layout) -> Fields {
        Fields(
            self.0
                .iter()
                .map(|(element, node)| {
                    let named = !node.children.is_empty() && layout.names(element);
                    let with = Node {
                        member: node.member || named,
                        children: node.children.with_named_fields(layout.child(element)),
                    };
                    (element.clone(), with)
                })
                .collect(),
        )
    }

    /// Every path, in order.
    pub(super) fn paths(&self) -> Vec<Vec<PathElement>> {
        let mut found = Vec::new();
        self.collect(&mut Vec::new(), &mut found);
        found
    }

    fn collect(&self, prefix: &mut Vec<PathElement>, found: &mut Vec<Vec<PathElement>>) {
        for (element, node) in &self.0 {
            prefix.push(element.clone());
            if node.member {
                found.push(prefix.clone());
            }
            node.children.collect(prefix, found);
            prefix.pop();
        }
    }

    fn combine(&self, each: impl Fn(&PathElement, &Node) -> Node) -> Fields {
        let nodes = self
            .0
            .iter()
            .map(|(element, node)| (element.clone(), each(element, node)));
        Fields(
            nodes
                .filter(|(_, node)| node.member || !node.children.is_empty())
                .collect(),
        )
    }

    /// Serializes as `FieldsV1`.
    pub(super) fn to_json(&self) -> Value {
        Value::Object(self.to_map())
    }

    fn to_map(&self) -> Map<String, Value> {
        let node = |(element, node): (&PathElement, &Node)| {
            let mut children = node.children.to_map();
            if node.member && !children.is_empty() {
                children.shift_insert(0, ".".to_owned(), Value::Object(Map::new()));
            }
            (element.encode(), Value::Object(children))
        };
        self.0.iter().map(node).collect()
    }

    /// Reads `FieldsV1`.
    pub(super) fn from_json(trie: &Value) -> Result<Fields, InvalidFields> {
        Fields::read(trie, MAX_DEPTH)
    }

    fn read(trie: &Value, depth: usize) -> Result<Fields, InvalidFields> {
        let Value::Object(nodes) = trie else {
            return Err(InvalidFields::NotAnObject);
        };
        let depth = depth.checked_sub(1).ok_or(InvalidFields::TooDeep)?;
        let mut read = BTreeMap::new();
        for (name, node) in nodes.iter().filter(|(name, _)| *name != ".") {
            let children = Fields::read(node, depth)?;
            // A leaf is implicitly a member.
            let member = children.is_empty() || node.get(".").is_some();
            read.insert(PathElement::parse(name)?, Node { member, children });
        }
        Ok(Fields(read))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn fields(trie: Value) -> Fields {
        Fields::from_json(&trie).expect("fields")
    }

    #[test]
    fn sets_are_combined_path_by_path() {
        let one = fields(json!({"f:a": {".": {}, "f:b": {}}, "f:c": {}}));
        let other = fields(json!({"f:a": {}, "f:c": {"f:d": {}}}));
        assert_eq!(
            one.union(&other),
            fields(json!({"f:a": {".": {}, "f:b": {}}, "f:c": {".": {}, "f:d": {}}}))
        );
        assert_eq!(one.intersection(&other), fields(json!({"f:a": {}})));
        assert_eq!(one.difference(&other), fields(json!({"f:a": {"f:b": {}}, "f:c": {}})));
        assert_eq!(one.difference(&one), Fields::default());
    }

    #[test]
    fn invalid_fields_v1_is_rejected() {
        assert_eq!(Fields::from_json(&json!([])), Err(InvalidFields::NotAnObject));
        assert_eq!(Fields::from_json(&json!({"f:a": 1})), Err(InvalidFields::NotAnObject));
        assert!(matches!(
            Fields::from_json(&json!({"a": {}})),
            Err(InvalidFields::PathElement(_))
        ));
        let deep = (0..=MAX_DEPTH).fold(json!({}), |children, _| json!({ "f:a": children }));
        assert_eq!(Fields::from_json(&deep), Err(InvalidFields::TooDeep));
    }
}
