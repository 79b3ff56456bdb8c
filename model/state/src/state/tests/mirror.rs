//! Mirrored objects are read-only, fenced by the Raft term, and isolated from other sources.

use guideway_resources::kind::Kind;
use guideway_resources::mirror::{Mirror, SOURCE_LABEL, mirrored_uid};
use serde_json::{Value, json};

use crate::command::Command;
use crate::fixture::{
    World, condition, deletion, gateway, key, object, refused, replacement, route, secret, service, slice, tcp,
    terminate,
};
use crate::outcome::{Outcome, Refusal};

fn world() -> World {
    let mut world = World::new();
    for name in ["east", "west"] {
        world.create(json!({
            "apiVersion": "guideway.dev/v1alpha1", "kind": "KubernetesSource", "metadata": {"name": name},
            "spec": {"kubeconfigSecretRef": {"namespace": "default", "name": name}},
        }));
    }
    world
}

fn mirror(world: &World, source: &str, manifests: &[Value]) -> Mirror {
    let copy = |manifest: &Value| {
        let mut copy = object(manifest.clone());
        let meta = copy.meta_mut();
        meta.uid = mirrored_uid(source, &meta.name);
        meta.labels.insert(SOURCE_LABEL.to_owned(), source.to_owned());
        copy
    };
    let stored = world.state.get(&key(Kind::KubernetesSource, "", source));
    Mirror {
        source: source.to_owned(),
        uid: stored.expect("the source").meta().uid.clone(),
        term: 5,
        put: manifests.iter().map(copy).collect(),
        ..Mirror::default()
    }
}

fn put(world: &mut World, source: &str, manifests: &[Value]) -> Vec<Outcome> {
    let command = Command::Mirror(Box::new(mirror(world, source, manifests)));
    match world.apply(command) {
        Outcome::Together(outcomes) => outcomes,
        other => panic!("{other:?}"),
    }
}

#[test]
fn local_write_is_refused_and_names_source() {
    let mut world = world();
    put(&mut world, "east", &[service("db", 80)]);
    for command in [replacement(service("db", 81)), deletion(Kind::Service, "default", "db")] {
        let refusal = format!("{:?}", refused(world.apply(command)));
        assert!(
            refusal.contains("KubernetesSource") && refusal.contains("east"),
            "{refusal}"
        );
    }
    let mut imitation = service("other", 80);
    imitation["metadata"]["labels"] = json!({SOURCE_LABEL: "east"});
    let command = world.creation(imitation);
    assert!(matches!(refused(world.apply(command)), Refusal::Forbidden { .. }));
}

#[test]
fn collision_overwrites_and_deletes_nothing() {
    let mut world = world();
    let local = world.create(service("db", 80));
    let outcomes = put(&mut world, "east", &[service("db", 81), service("cache", 81)]);
    assert_eq!(
        outcomes,
        [Outcome::Refused(Refusal::AlreadyExists(local.key())), Outcome::Done]
    );
    let cache = key(Kind::Service, "default", "cache");
    let mut other = mirror(&world, "west", &[]);
    other.delete = vec![local.key(), cache.clone()];
    world.apply(Command::Mirror(Box::new(other)));
    assert_eq!(world.state.get(&local.key()), Some(&local));
    assert!(world.state.get(&cache).is_some());
}

#[test]
fn earlier_term_is_refused_except_after_restore() {
    let mut world = world();
    put(&mut world, "east", &[]);
    let mut stale = mirror(&world, "east", &[service("db", 80)]);
    stale.term = 4;
    refused(world.apply(Command::Mirror(Box::new(stale.clone()))));
    assert!(world.state.get(&key(Kind::Service, "default", "db")).is_none());
    stale.restored_term = Some(5);
    let outcome = world.apply(Command::Mirror(Box::new(stale)));
    assert_eq!(outcome, Outcome::Together(vec![Outcome::Done]));
}

#[test]
fn references_stay_within_a_source() {
    let mut world = world();
    let to_db = json!([{"name": "db", "port": 80}]);
    put(
        &mut world,
        "east",
        &[gateway("g", json!([tcp("a", 1000)])), route("r", "g", to_db.clone())],
    );
    put(
        &mut world,
        "west",
        &[service("db", 80), slice("db", "db", 80, &["10.0.0.1"])],
    );
    world.create(route("local", "g", to_db));
    let reason = |name: &str, wanted: &str| condition(&world.parent(name).conditions, wanted).reason.clone();
    assert_eq!(reason("r", "Accepted"), "Accepted");
    assert_eq!(reason("r", "ResolvedRefs"), "BackendNotFound");
    assert_eq!(reason("local", "Accepted"), "NoMatchingParent");
}

#[test]
fn quotas_count_the_objects_of_one_command() {
    let mut world = world();
    world.create(json!({
        "apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "q", "namespace": "default"},
        "spec": {"hard": {"services": "1"}},
    }));
    let outcomes = put(&mut world, "east", &[service("a", 80), service("b", 80)]);
    assert!(
        matches!(
            outcomes[..],
            [Outcome::Done, Outcome::Refused(Refusal::Forbidden { .. })]
        ),
        "{outcomes:?}"
    );
}

#[test]
fn deleting_a_source_deletes_its_objects_and_namespaces() {
    let mut world = world();
    let before = world.state.object_count();
    let mut db = service("db", 80);
    db["metadata"]["namespace"] = json!("shop");
    put(&mut world, "east", &[db]);
    put(&mut world, "west", &[service("stays", 80)]);
    refused(world.apply(deletion(Kind::Namespace, "", "shop")));
    world.delete(Kind::KubernetesSource, "", "east");
    assert!(world.state.get(&key(Kind::Namespace, "", "shop")).is_none());
    assert!(world.state.get(&key(Kind::Service, "default", "stays")).is_some());
    assert_eq!(world.state.object_count(), before);
}

#[test]
fn a_mirrored_secret_keeps_its_last_good_version() {
    let (mut world, mut secret) = (world(), secret("cert"));
    let gateway = gateway("g", json!([terminate("end", 443, "a.test", "cert")]));
    put(&mut world, "east", &[secret.clone(), gateway]);
    secret["data"]["tls.key"] = json!("AA==");
    put(&mut world, "east", &[secret]);
    let conditions = world.listener("g", "end").conditions;
    assert_eq!(condition(&conditions, "ResolvedRefs").reason, "ResolvedRefs");
    let message = &condition(&conditions, "guideway.dev/UpToDate").message;
    assert!(message.contains("correct the Secret in Kubernetes"), "{message}");
    world.delete(Kind::KubernetesSource, "", "east");
    assert!(world.state.last_good.is_empty());
}
