//! Nodes derive the heartbeat secret as Guideway 0.2.0 does, or a mixed cluster would reject its own heartbeats.

use guideway_identity::Authority;
use serde_json::Value;

#[test]
fn heartbeat_secret_matches_the_release() {
    let path = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../chaos-tests/released/0.2.0/formats/heartbeat-secret.json"
    );
    let golden: Value = serde_json::from_slice(&std::fs::read(path).expect("a golden file")).expect("JSON");
    let [certificate, key, secret] =
        ["certificate", "key", "secret"].map(|field| golden[field].as_str().expect("a string"));
    let authority = Authority::from_pem(certificate, key).expect("a CA");
    assert_eq!(hex::encode(authority.heartbeat_secret()), secret);
}
