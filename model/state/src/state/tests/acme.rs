//! ACME: the level, and the leader's reports.

use guideway_resources::kind::Kind;
use guideway_resources::meta::Uid;
use guideway_resources::object::Object;
use guideway_resources::resource::{AcmeCertificateStatus, AcmeOrder};
use serde_json::{Value, json};

use crate::command::{AcmeReport, AcmeStatus, Command};
use crate::fixture::{World, key, object, refused};
use crate::history::is_recorded;
use crate::outcome::{Outcome, Refusal};

fn certificate(name: &str) -> Value {
    let spec = json!({"dnsNames": ["a.example"], "secretName": "tls"});
    json!({"apiVersion": "guideway.dev/v1alpha1", "kind": "ACMECertificate", "metadata": {"name": name}, "spec": spec})
}

fn opaque(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}})
}

/// A report of an order for the certificate `c`, with a Secret.
fn report(world: &World, secret: &str) -> Command {
    let (key, mut secret) = (key(Kind::AcmeCertificate, "default", "c"), object(opaque(secret)));
    secret.meta_mut().uid = Uid(format!("{}1", Object::ACME_UID_PREFIX));
    let status = AcmeCertificateStatus {
        order: Some(AcmeOrder::default()),
        ..AcmeCertificateStatus::default()
    };
    Command::ReportAcme(Box::new(AcmeReport {
        expected: world.state.get(&key).expect("stored").meta().resource_version,
        key,
        status: AcmeStatus::Certificate(Box::new(status)),
        secret: Some(secret),
    }))
}

#[test]
fn reports_write_only_their_own_secret() {
    let mut world = World::new();
    world.create(certificate("c"));
    let second = world.creation(certificate("d"));
    assert!(matches!(refused(world.apply(second)), Refusal::Forbidden { .. }));
    let (foreign, own) = (report(&world, "other"), report(&world, "tls"));
    assert!(matches!(refused(world.apply(foreign)), Refusal::Forbidden { .. }));
    world.create(opaque("tls"));
    assert!(matches!(refused(world.apply(own.clone())), Refusal::Conflict { .. }));
    world.delete(Kind::Secret, "default", "tls");
    assert_eq!(world.apply(own.clone()), Outcome::Done);
    let stored = world.state.get(&key(Kind::Secret, "default", "tls"));
    assert!(!is_recorded(stored.expect("stored")));
    // The same report from a deposed leader.
    assert!(matches!(refused(world.apply(own)), Refusal::Conflict { .. }));
}

#[test]
fn deletion_removes_the_key_of_an_order() {
    let mut world = World::new();
    let name = format!("acme-order-{}", world.create(certificate("c")).meta().uid.0);
    let (command, secret) = (report(&world, &name), key(Kind::Secret, "default", &name));
    assert_eq!(world.apply(command), Outcome::Done);
    assert!(world.state.get(&secret).is_some());
    world.delete(Kind::AcmeCertificate, "default", "c");
    assert!(world.state.get(&secret).is_none());
}
