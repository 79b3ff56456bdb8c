//! Property tests of apply, with generated Services.

use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use serde_json::{Map, Value, json};

use super::super::fields::Fields;
use super::super::fields_of::fields_of;
use super::super::merge::merge;
use super::super::path::PathElement;
use super::{Live, config, layout, normalized, service};

/// A Service that sets some of the labels, annotations and ports with the given prefix and numbers.
fn part(prefix: &'static str, first_port: u16) -> impl Strategy<Value = Value> {
    let texts = || btree_map("[a-c]", "[x-z]", 0..3);
    let port = (0..4_u16, prop::option::of(1..3_u16), prop::bool::ANY);
    (texts(), texts(), vec(port, 0..4), prop::bool::ANY).prop_map(move |(labels, annotations, ports, finalizer)| {
        let prefixed = |texts: std::collections::BTreeMap<String, String>| -> Map<String, Value> {
            texts
                .into_iter()
                .map(|(key, value)| (format!("{prefix}{key}"), json!(value)))
                .collect()
        };
        let mut seen = Vec::new();
        let mut list = Vec::new();
        for (number, target, udp) in ports {
            let mut port = json!({ "port": first_port + number });
            if let Some(target) = target {
                port["targetPort"] = json!(target);
            }
            if udp {
                port["protocol"] = json!("UDP");
            }
            if !seen.contains(&(number, udp)) {
                seen.push((number, udp));
                list.push(port);
            }
        }
        let mut object = service(json!({ "ports": list }));
        object["metadata"]["annotations"] = Value::Object(prefixed(annotations));
        object["metadata"]["labels"] = Value::Object(prefixed(labels));
        if finalizer {
            object["metadata"]["finalizers"] = json!([format!("{prefix}.test/x")]);
        }
        object
    })
}

fn any_fields() -> impl Strategy<Value = Fields> {
    let element = prop_oneof![
        "[a-c]".prop_map(PathElement::Field),
        (1..3_u16).prop_map(|port| PathElement::parse(&format!("k:{{\"port\":{port}}}")).expect("a step")),
        "[a-b]".prop_map(|text| PathElement::item(&json!(text))),
        (0..2_u64).prop_map(PathElement::Index),
    ];
    vec(vec(element, 1..4), 0..8).prop_map(|paths| {
        let mut fields = Fields::default();
        paths.iter().for_each(|path| fields.insert(path));
        fields
    })
}

proptest! {
    #[test]
    fn field_sets_round_trip(fields in any_fields()) {
        prop_assert_eq!(Fields::from_json(&fields.to_json()), Ok(fields));
    }

    #[test]
    fn field_sets_obey_set_laws(one in any_fields(), other in any_fields()) {
        let both = one.intersection(&other);
        prop_assert_eq!(&both, &other.intersection(&one));
        prop_assert_eq!(one.union(&other), other.union(&one));
        prop_assert_eq!(one.difference(&other).union(&both), one.clone());
        prop_assert!(one.difference(&other).intersection(&other).is_empty());
    }

    #[test]
    fn apply_is_idempotent(first in part("a", 1), again in part("a", 1)) {
        let live = Live::empty().apply("a", first);
        let once = live.apply("a", again.clone());
        prop_assert_eq!(once.apply("a", again), once);
    }

    #[test]
    fn result_depends_only_on_last_apply(first in part("a", 1), second in part("a", 1)) {
        let alone = Live::empty().apply("a", second.clone());
        let after = Live::empty().apply("a", first).apply("a", second);
        prop_assert_eq!(after.owned("a"), alone.owned("a"));
        let leaves = |object: &Value| fields_of(object, &layout());
        // Pruning may leave empty maps.
        let extra = leaves(&after.object).difference(&leaves(&alone.object));
        prop_assert!(extra.is_empty(), "{}", extra.to_json());
    }

    #[test]
    fn disjoint_managers_never_conflict(
        ours in part("a", 1), theirs in part("b", 11), ours_later in part("a", 1),
    ) {
        let live = Live::empty().apply("a", ours);
        let both = live.try_apply("b", false, theirs.clone());
        let both = both.expect("no conflict");
        let later = both.try_apply("a", false, ours_later).expect("no conflict");
        prop_assert_eq!(later.owned("b"), both.owned("b"));
        // The other manager's fields are unchanged.
        let wanted = config(theirs);
        prop_assert_eq!(normalized(merge(&later.object, &wanted, &layout())), later.object);
    }

    #[test]
    fn forced_apply_takes_ownership(ours in part("a", 1), theirs in part("a", 1)) {
        let live = Live::empty().apply("a", ours);
        let forced = live.try_apply("b", true, theirs.clone()).expect("forced");
        let wanted = config(theirs);
        prop_assert_eq!(forced.owned("b"), Live::empty().apply("b", wanted.clone()).owned("b"));
        prop_assert_eq!(normalized(merge(&forced.object, &wanted, &layout())), forced.object);
    }

    #[test]
    fn update_leaves_no_unowned_field(ours in part("a", 1), theirs in part("a", 1)) {
        let live = Live::empty().update("a", ours);
        let updated = live.update("b", theirs);
        let owned = ["a", "b"].map(|name| updated.owned(name)).into_iter().filter(Value::is_object);
        let owned = owned.map(|trie| Fields::from_json(&trie).expect("fields")).fold(Fields::default(), |all, one| all.union(&one));
        let unowned = fields_of(&updated.object, &layout()).difference(&owned);
        let unowned = unowned.difference(&super::super::managers::never_owned());
        prop_assert!(unowned.is_empty(), "{}", unowned.to_json());
    }
}
