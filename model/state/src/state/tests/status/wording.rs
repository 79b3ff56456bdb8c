//! Stored messages that depend on the cluster level.

use guideway_resources::kind::Kind;
use guideway_resources::object::{FieldValidation, Object};
use guideway_status::wording::update_causes;
use serde_json::json;

use crate::fixture::World;

fn token(user: &str) -> Object {
    let manifest = json!({
        "apiVersion": "guideway.dev/v1alpha1",
        "kind": "ApiToken",
        "metadata": {"name": "abc"},
        "spec": {"user": user, "secretHash": "0".repeat(64), "expirationTimestamp": "2030-01-01T00:00:00Z"},
    });
    let decoded = Object::decode(Kind::ApiToken, manifest, FieldValidation::Strict);
    decoded.expect("a valid token").object
}

#[test]
fn update_error_keeps_level_6_wording() {
    for (level, expected) in [
        (
            6,
            "a token cannot speak for someone else or live longer; revoke it and create another",
        ),
        (
            7,
            "a token's user, groups, secret and expiry cannot change; revoke it and create another",
        ),
    ] {
        let world = World::at_level(level);
        let causes = update_causes(&world.state, &token("a"), &token("b"));
        assert!(causes[0].message.ends_with(expected), "{causes:?}");
    }
}
