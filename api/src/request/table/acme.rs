//! The columns of ACMEIssuers and ACMECertificates.

use serde_json::Value;

use super::Column;
use super::cells::{plain, text};
use super::kinds::{AGE, NAME, column};

pub(super) static ISSUER: &[Column] = &[
    NAME,
    column("Ready", "Whether the account is registered.", |object| {
        condition(object, "Ready", "status")
    }),
    column("Challenge", "Challenge type.", |object| {
        text(object, "/spec/solver/type")
    }),
    column("Server", "URL of the ACME directory.", |object| {
        text(object, "/spec/server")
    }),
    AGE,
];

pub(super) static CERTIFICATE: &[Column] = &[
    NAME,
    column("Names", "DNS names in the certificate.", |object| {
        let names = object["spec"]["dnsNames"].as_array().into_iter().flatten();
        Value::from(names.map(plain).collect::<Vec<_>>().join(","))
    }),
    column("Ready", "Whether the Secret has an unexpired certificate.", |object| {
        condition(object, "Ready", "status")
    }),
    column("Status", "Reason of the condition Renewable.", |object| {
        condition(object, "Renewable", "reason")
    }),
    column("Renewal", "When the certificate is renewed.", |object| {
        text(object, "/status/renewalTime")
    }),
    column("Expires", "End of its validity.", |object| {
        text(object, "/status/notAfter")
    }),
    AGE,
];

fn condition(object: &Value, condition_type: &str, field: &str) -> Value {
    let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
    let found = conditions.find(|condition| condition["type"] == condition_type);
    found.map_or_else(|| Value::from("Unknown"), |condition| condition[field].clone())
}
