//! An unusable update of a Secret or ConfigMap leaves its last good version in force.

use guideway_resources::kind::Kind;
use guideway_resources::meta::Condition;
use guideway_resources::resource::Blob;
use guideway_status::condition::{RESOLVED_REFS, UP_TO_DATE};
use serde_json::{Value, json};

use super::oracle::check_derived;
use crate::fixture::{
    World, authorities, condition, gateway, grant, namespace, object, other_secret, secret, service, terminate,
};

const CURRENT: (bool, bool) = (true, false);
const LAST_GOOD: (bool, bool) = (true, true);
const FAILED: (bool, bool) = (false, false);

/// Whether the references are resolved, and whether a last good version is reported.
fn standing(conditions: &[Condition]) -> (bool, bool) {
    let is_outdated = conditions.iter().any(|found| found.condition_type == UP_TO_DATE);
    (
        condition(conditions, RESOLVED_REFS).reason == "ResolvedRefs",
        is_outdated,
    )
}

fn listener(world: &World) -> (bool, bool) {
    check_derived(&world.state, world.state.time());
    standing(&world.listener("g", "end").conditions)
}

fn edge() -> Value {
    gateway("g", json!([terminate("end", 443, "a.test", "cert")]))
}

fn wrong_key() -> Value {
    let mut wrong = secret("cert");
    wrong["data"]["tls.key"] = other_secret("cert")["data"]["tls.key"].clone();
    wrong
}

#[test]
fn a_certificate_is_kept_until_it_is_corrected_or_deleted() {
    let (mut world, mut edge) = (World::new(), edge());
    edge["spec"]["tls"] = json!({"backend": {"clientCertificateRef": {"name": "cert"}}});
    world.create(secret("cert"));
    world.create(edge);
    let mut damaged = secret("cert");
    damaged["data"]["tls.crt"] = json!("AA==");
    for (update, expected) in [
        (wrong_key(), LAST_GOOD),
        (damaged, LAST_GOOD),
        (other_secret("cert"), CURRENT),
        (wrong_key(), LAST_GOOD),
    ] {
        let warnings = world.state.warnings_for(&object(update.clone()), &[]);
        world.replace(update);
        assert_eq!(listener(&world), expected);
        assert_eq!(standing(&world.gateway("g").status.conditions), expected);
        let ignored = world.state.ignored_updates().into_iter();
        let ignored: Vec<String> = ignored.map(|(key, message)| format!("{key}: {message}")).collect();
        assert_eq!(ignored.len(), usize::from(expected == LAST_GOOD));
        assert_eq!(warnings, ignored);
    }
    world.delete(Kind::Secret, "default", "cert");
    world.create(wrong_key());
    assert_eq!(listener(&world), FAILED);
}

#[test]
fn level_7_only_warns() {
    let mut world = World::at_level(7);
    world.create(secret("cert"));
    world.create(edge());
    let warnings = world.state.warnings_for(&object(wrong_key()), &[]);
    assert!(warnings[0].contains("handshakes that need it fail"), "{warnings:?}");
    world.replace(wrong_key());
    assert_eq!(listener(&world), FAILED);
}

#[test]
fn an_unused_secret_is_not_kept() {
    let mut world = World::new();
    world.create(secret("cert"));
    assert!(world.state.warnings_for(&object(wrong_key()), &[]).is_empty());
    world.replace(wrong_key());
    world.create(edge());
    assert_eq!(listener(&world), FAILED);
}

#[test]
fn a_removed_grant_takes_effect() {
    let (mut world, mut edge) = (World::new(), edge());
    let [good, wrong] = [secret("cert"), wrong_key()].map(|mut secret| {
        secret["metadata"]["namespace"] = json!("apps");
        secret
    });
    edge["spec"]["listeners"][0]["tls"]["certificateRefs"][0]["namespace"] = json!("apps");
    world.create(namespace("apps", json!({})));
    world.create(grant("apps", "all", "Gateway", json!({"group": "", "kind": "Secret"})));
    world.create(good);
    world.create(edge);
    world.replace(wrong);
    assert_eq!(listener(&world), LAST_GOOD);
    world.delete(Kind::ReferenceGrant, "apps", "all");
    assert_eq!(listener(&world), FAILED);
    assert!(world.state.ignored_updates().is_empty());
}

#[test]
fn a_damaged_ca_bundle_is_ignored_and_an_empty_one_takes_effect() {
    let valid = authorities("ca")["data"]["ca.crt"].clone();
    for kind in ["ConfigMap", "Secret"] {
        let bundle = |text: Option<&str>| {
            let data = match text {
                None => json!({}),
                Some(text) if kind == "Secret" => json!({"ca.crt": Blob(text.into())}),
                Some(text) => json!({"ca.crt": text}),
            };
            json!({"kind": kind, "metadata": {"name": "ca"}, "data": data})
        };
        let (mut world, mut edge) = (World::new(), edge());
        let refs = json!([{"group": "", "kind": kind, "name": "ca"}]);
        edge["spec"]["tls"] = json!({"frontend": {"default": {"validation": {"caCertificateRefs": refs}}}});
        let policy = json!({"kind": "BackendTLSPolicy", "metadata": {"name": "p"}, "spec": {
            "targetRefs": [{"group": "", "kind": "Service", "name": "s"}],
            "validation": {"hostname": "s.test", "caCertificateRefs": refs},
        }});
        for manifest in [bundle(valid.as_str()), secret("cert"), service("s", 443), edge, policy] {
            world.create(manifest);
        }
        for (text, expected) in [
            (Some("damaged"), LAST_GOOD),
            (Some("\n"), FAILED),
            (Some("damaged"), FAILED),
            (valid.as_str(), CURRENT),
            (None, FAILED),
        ] {
            world.replace(bundle(text));
            assert_eq!(listener(&world), expected, "{kind} {text:?}");
            let status = world.policy(Kind::BackendTlsPolicy, "p");
            assert_eq!(standing(&status.ancestors[0].conditions), expected, "{kind} {text:?}");
        }
    }
}
