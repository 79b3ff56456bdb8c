//! Nodes derive their shared secrets as the last release does, or a mixed cluster would reject its own heartbeats and SYN cookies.

use guideway_identity::Authority;
use serde_json::Value;

#[test]
fn heartbeat_secret_matches_the_release() {
    let (authority, secret) = golden("0.7.0/formats/heartbeat-secret.json");
    assert_eq!(hex::encode(authority.heartbeat_secret()), secret);
}

#[test]
fn syn_cookie_secret_matches_the_release() {
    let (authority, secret) = golden("0.7.0/formats/syn-cookie-secret.json");
    assert_eq!(hex::encode(authority.syn_cookie_secret()), secret);
}

/// A CA, and the secret that the release derived from it.
fn golden(file: &str) -> (Authority, String) {
    let path = format!("{}/../../chaos-tests/released/{file}", env!("CARGO_MANIFEST_DIR"));
    let golden: Value = serde_json::from_slice(&std::fs::read(path).expect("a golden file")).expect("JSON");
    let [certificate, key, secret] =
        ["certificate", "key", "secret"].map(|field| golden[field].as_str().expect("a string"));
    (Authority::from_pem(certificate, key).expect("a CA"), secret.to_owned())
}
