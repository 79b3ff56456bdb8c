use guideway_compiler::compile::Means;
use guideway_plan::plan::TlsHandling;
use guideway_resources::certificate::SecretInfo;
use guideway_resources::kind::Kind;
use guideway_resources::meta::Uid;
use guideway_resources::object::Object;
use guideway_resources::resource::{Blob, Secret};
use guideway_resources::sealing::{Sealer, SealerError, open, seal};
use serde_json::json;

use crate::command::{Command, Part};
use crate::fixture::{World, condition, gateway, key, object, secret as tls_secret, stored, terminate};
use crate::outcome::{Outcome, Refusal};
use crate::plan::{compile, compile_opened};
use crate::state::State;

/// A fake cipher: inverts the bytes, and prepends a counter as nonce and the associated data.
#[derive(Default)]
struct FakeSealer(std::sync::atomic::AtomicU32);

impl Sealer for FakeSealer {
    fn seal(&self, plain: &[u8], aad: &[u8]) -> Result<Vec<u8>, SealerError> {
        let number = self.0.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let length = u32::try_from(aad.len()).expect("short").to_be_bytes();
        let inverted: Vec<u8> = plain.iter().map(|byte| !byte).collect();
        Ok([&number.to_be_bytes(), length.as_slice(), aad, &inverted].concat())
    }

    fn open(&self, envelope: &[u8], aad: &[u8]) -> Result<Vec<u8>, SealerError> {
        let length = u32::try_from(aad.len()).expect("short").to_be_bytes();
        let head = [length.as_slice(), aad].concat();
        let inverted = envelope.get(4..).and_then(|rest| rest.strip_prefix(head.as_slice()));
        let inverted = inverted.ok_or_else(|| SealerError("sealed elsewhere".to_owned()))?;
        Ok(inverted.iter().map(|byte| !byte).collect())
    }
}

fn inner(object: Object) -> Secret {
    match object {
        Object::Secret(secret) => Secret::clone(&secret),
        other => panic!("{other:?}"),
    }
}

fn plain(name: &str, text: &str, note: &str) -> Secret {
    let mut secret = object(json!({
        "kind": "Secret",
        "metadata": {"name": name, "labels": {"app": "shop"}, "annotations": {"note": note}},
        "stringData": {"password": text},
    }));
    secret.fill_defaults();
    inner(secret)
}

fn create(world: &mut World, secret: Secret, sealer: &FakeSealer) -> Secret {
    let uid = Uid(format!("uid-of-{}", secret.metadata.name));
    let secret = seal(secret, &uid, None, sealer).expect("sealed");
    let object = Object::Secret(secret.into());
    inner(stored(world.apply(Command::Create { object, uid })))
}

fn replace(world: &mut World, secret: Secret, sealer: &FakeSealer) -> Outcome {
    let key = key(Kind::Secret, "default", &secret.metadata.name);
    let before = inner(world.state.get(&key).expect("stored").clone());
    let uid = before.metadata.uid.clone();
    let secret = seal(secret, &uid, Some(&before), sealer).expect("sealed");
    world.apply(Command::Replace {
        object: Object::Secret(secret.into()),
        part: Part::Main,
        expected: Some(before.metadata.resource_version),
        uid: Some(uid),
    })
}

#[test]
fn secret_is_encrypted_and_round_trips() {
    let (mut world, sealer) = (World::new(), FakeSealer::default());
    let written = plain("s", "hunter2", "hunter2 too");
    let kept = create(&mut world, written.clone(), &sealer);
    let records: Vec<Vec<u8>> = world.state.snapshot_records().collect();
    // "hunter2" in plaintext, and in base64 at each of its three alignments.
    for text in ["hunter2", "aHVudGVyM", "h1bnRlcj", "odW50ZXIy"] {
        let contains = |bytes: &[u8]| bytes.windows(text.len()).any(|window| window == text.as_bytes());
        assert!(!records.iter().any(|record| contains(record)), "{text}");
    }
    assert_eq!(kept.metadata.labels, written.metadata.labels, "selectors need them");
    let opened = open(&kept, &sealer).expect("opened");
    assert_eq!(
        (&opened.data, &opened.metadata.annotations),
        (&written.data, &written.metadata.annotations)
    );
    assert!(opened.sealed.is_none());
    let back = State::from_snapshot_records(records.iter().map(Vec::as_slice)).expect("read");
    assert_eq!(
        back.get(&key(Kind::Secret, "default", "s")),
        Some(&Object::Secret(kept.into()))
    );
}

#[test]
fn envelope_is_bound_to_its_object() {
    let (mut world, sealer) = (World::new(), FakeSealer::default());
    let one = create(&mut world, plain("one", "1", ""), &sealer);
    let two = create(&mut world, plain("two", "2", ""), &sealer);
    let moved = Secret {
        sealed: one.sealed.clone(),
        ..two.clone()
    };
    let error = open(&moved, &sealer).expect_err("wrong object").to_string();
    assert_eq!(error, "Secret default/two cannot be decrypted: sealed elsewhere");
    let mut later = one;
    later.metadata.uid = Uid("a later one of the name".to_owned());
    assert!(open(&later, &sealer).is_err());
}

#[test]
fn versions_track_plaintext_changes() {
    let (mut world, sealer) = (World::new(), FakeSealer::default());
    let first = create(&mut world, plain("s", "a", "n"), &sealer);
    let version = |outcome| {
        let meta = inner(stored(outcome)).metadata;
        (meta.resource_version - first.metadata.resource_version, meta.generation)
    };
    assert_eq!(
        version(replace(&mut world, plain("s", "a", "n"), &sealer)),
        (0, 1),
        "unchanged"
    );
    assert_eq!(
        version(replace(&mut world, plain("s", "a", "m"), &sealer)),
        (1, 1),
        "annotation changed"
    );
    assert_eq!(
        version(replace(&mut world, plain("s", "b", "m"), &sealer)),
        (2, 2),
        "data changed"
    );
    assert_eq!(
        version(replace(&mut world, plain("s", "b", "m"), &sealer)),
        (2, 2),
        "unchanged again"
    );
}

#[test]
fn immutable_secret_allows_only_metadata_changes() {
    let (mut world, sealer) = (World::new(), FakeSealer::default());
    let fixed = |text, note| Secret {
        immutable: Some(true),
        ..plain("s", text, note)
    };
    create(&mut world, fixed("a", "n"), &sealer);
    assert!(matches!(
        replace(&mut world, fixed("a", "m"), &sealer),
        Outcome::Object(_)
    ));
    let refused = replace(&mut world, fixed("b", "m"), &sealer);
    assert!(matches!(&refused, Outcome::Refused(Refusal::Invalid { causes, .. }) if causes[0].field == "data"));
}

#[test]
fn only_serving_plans_need_the_key() {
    let (mut world, sealer) = (World::new(), FakeSealer::default());
    world.create(gateway("g", json!([terminate("end", 443, "a.test", "cert")])));
    let written = inner(object(tls_secret("cert")));
    let kept = create(&mut world, written.clone(), &sealer);
    let conditions = world.listener("g", "end").conditions;
    assert_eq!(condition(&conditions, "ResolvedRefs").reason, "ResolvedRefs");
    let facts = kept.sealed.expect("sealed").facts;
    let certificate = facts.certificate.expect("valid certificate");
    assert_eq!(certificate.dns_names, ["p256.example.com", "*.p256.example.com"]);
    // The expected value is from `openssl x509 -enddate`.
    assert_eq!(certificate.not_after.expect("an expiry time").to_string(), NOT_AFTER);
    assert_eq!(facts.keys, ["tls.crt", "tls.key"]);

    let served = |plan: &guideway_plan::plan::Plan| match &plan.listeners[0].service {
        guideway_plan::plan::ListenerService::Tls(port) => match &port.listeners[0].handling {
            TlsHandling::Terminate { certificates } => (certificates[0].chain.len(), certificates[0].key.clone()),
            TlsHandling::Passthrough | TlsHandling::PlainHttp => panic!("expected mode Terminate"),
        },
        other => panic!("{other:?}"),
    };
    let without_keys = compile(&world.state, None);
    assert_eq!(served(&without_keys), (0, Vec::new()));
    let opened = compile_opened(&world.state, None, Means::ALONE, &sealer);
    assert_eq!(served(&opened), (1, written.data["tls.key"].0.clone()));
    assert_eq!(
        served(&compile(&world.state, Some(&opened))).0,
        1,
        "reused from the previous plan"
    );

    let mut broken = written;
    broken.data.insert("tls.key".to_owned(), Blob(b"no key".to_vec()));
    assert!(matches!(replace(&mut world, broken, &sealer), Outcome::Object(_)));
    let found = world.listener("g", "end").conditions;
    let found = condition(&found, "guideway.dev/UpToDate");
    let last_good = compile_opened(&world.state, None, Means::ALONE, &sealer);
    assert_eq!(served(&last_good), served(&opened));
    assert!(
        found.message.contains("data[tls.key] has no PEM block"),
        "{}",
        found.message
    );
}

#[test]
fn ca_count_needs_no_decryption() {
    let mut secret = plain("ca", "x", "");
    let bundle = include_bytes!("../../../../testdata/certificates/p256.crt").to_vec();
    assert_eq!(SecretInfo::of(&secret).authorities, Err("is not set".to_owned()));
    secret.data.insert("ca.crt".to_owned(), Blob(bundle));
    assert_eq!(SecretInfo::of(&secret).authorities, Ok(1));
}

const NOT_AFTER: &str = "2126-10-30T12:20:28Z";

#[test]
fn overlap_is_detected_for_encrypted_certificates() {
    let (mut world, sealer) = (World::new(), FakeSealer::default());
    create(&mut world, inner(object(tls_secret("k"))), &sealer);
    let listeners = json!([terminate("a", 443, "a.test", "k"), terminate("b", 443, "b.test", "k"),]);
    world.create(gateway("g", listeners));
    for listener in ["a", "b"] {
        let conditions = world.listener("g", listener).conditions;
        let found = conditions
            .iter()
            .find(|found| found.condition_type == "OverlappingTLSConfig");
        assert_eq!(
            found.map(|found| found.reason.as_str()),
            Some("OverlappingCertificates")
        );
    }
}
