//! The steps of a TCP check, and the data and matches that HTTP checks share with them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::meta::is_default;
use crate::probe::{Data, Expectation, Pattern, SecretKey, Step};
use crate::resource::Blob;
use crate::validation::FieldErrors;

/// Maximum payload size.
const PAYLOAD_BYTES: usize = 1024;

/// One step of a TCP check: exactly one of `connect`, `send` and `expect`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct HealthCheckStep {
    /// Closes the previous connection and opens another. Implied before a first step of another kind.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connect: Option<HealthCheckConnect>,
    /// Discards the response so far, and sends. Consecutive sends are written together.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub send: Option<HealthCheckData>,
    /// Waits until the response matches. With `invert`, tests what has arrived, which is at least one byte.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expect: Option<HealthCheckMatch>,
}

/// A connection of a TCP check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct HealthCheckConnect {
    /// Port. Default: the probed port.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub port: Option<u16>,
    /// Whether to use TLS. Default: whether the check has `tls`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<bool>,
}

/// Bytes to send: exactly one of `text`, `binary` and `secretKeyRef`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct HealthCheckData {
    /// The bytes as text.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024))]
    pub text: Option<String>,
    /// The bytes in base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub binary: Option<Blob>,
    /// Takes the bytes from a Secret.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_key_ref: Option<SecretKeyReference>,
}

/// One value of a Secret of type `guideway.dev/health-check` in the same namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SecretKeyReference {
    /// Name of the Secret.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Key of the value.
    #[schemars(length(min = 1, max = 253))]
    pub key: String,
}

/// A condition on a response: exactly one of `text`, `binary` and `regex`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct HealthCheckMatch {
    /// Text that the response must contain.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024))]
    pub text: Option<String>,
    /// Bytes that the response must contain, in base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub binary: Option<Blob>,
    /// A regular expression that must match part of the response; without look-around and backreferences.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024))]
    pub regex: Option<String>,
    /// Makes a match fail the probe.
    #[serde(skip_serializing_if = "is_default")]
    pub invert: bool,
}

/// The steps that nodes run; `has_tls` is the default of each connection.
pub(super) fn steps(steps: &[HealthCheckStep], has_tls: bool) -> Vec<Step> {
    let connect = |connect: &HealthCheckConnect| Step::Connect {
        port: connect.port,
        tls: connect.tls.unwrap_or(has_tls),
    };
    let implied = steps.first().filter(|first| first.connect.is_none());
    let implied = implied.map(|_| connect(&HealthCheckConnect::default()));
    let listed = steps.iter().filter_map(|step| {
        let send = step.send.as_ref().map(|send| Step::Send(send.data()));
        let expect = step.expect.as_ref().map(|expect| Step::Expect(expect.expectation()));
        step.connect.as_ref().map(connect).or(send).or(expect)
    });
    implied.into_iter().chain(listed).collect()
}

impl HealthCheckStep {
    pub(super) fn check(&self, path: &str, errors: &mut FieldErrors) {
        let fields = [
            ("connect", self.connect.is_some()),
            ("send", self.send.is_some()),
            ("expect", self.expect.is_some()),
        ];
        check_one_of(&fields, path, errors);
        if let Some(send) = &self.send {
            send.check(&format!("{path}.send"), errors);
        }
        if let Some(expect) = &self.expect {
            expect.check(&format!("{path}.expect"), errors);
        }
    }
}

impl SecretKeyReference {
    pub(super) fn data(&self) -> Data {
        Data::Secret(SecretKey {
            name: self.name.clone(),
            key: self.key.clone(),
        })
    }
}

impl HealthCheckData {
    pub(super) fn data(&self) -> Data {
        match &self.secret_key_ref {
            Some(reference) => reference.data(),
            None => Data::Bytes(literal(self.text.as_deref(), self.binary.as_ref())),
        }
    }

    pub(super) fn check(&self, path: &str, errors: &mut FieldErrors) {
        let fields = [
            ("text", self.text.is_some()),
            ("binary", self.binary.is_some()),
            ("secretKeyRef", self.secret_key_ref.is_some()),
        ];
        check_one_of(&fields, path, errors);
        check_binary(self.binary.as_ref(), path, errors);
    }
}

impl HealthCheckMatch {
    pub(super) fn expectation(&self) -> Expectation {
        let pattern = match &self.regex {
            Some(regex) => Pattern::Regex(regex.clone()),
            None => Pattern::Bytes(literal(self.text.as_deref(), self.binary.as_ref())),
        };
        Expectation {
            pattern,
            invert: self.invert,
        }
    }

    pub(super) fn check(&self, path: &str, errors: &mut FieldErrors) {
        let fields = [
            ("text", self.text.is_some()),
            ("binary", self.binary.is_some()),
            ("regex", self.regex.is_some()),
        ];
        check_one_of(&fields, path, errors);
        check_binary(self.binary.as_ref(), path, errors);
        if let Some(regex) = &self.regex
            && let Err(error) = Pattern::compile(regex)
        {
            errors.invalid_text(
                format!("{path}.regex"),
                regex,
                format!("must be a regular expression: {error}"),
            );
        }
    }
}

fn literal(text: Option<&str>, binary: Option<&Blob>) -> Vec<u8> {
    let bytes = text.map(str::as_bytes).or(binary.map(|blob| blob.0.as_slice()));
    bytes.unwrap_or_default().to_vec()
}

/// Checks that exactly one of the fields is set.
pub(super) fn check_one_of(fields: &[(&str, bool)], path: &str, errors: &mut FieldErrors) {
    let names = fields.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ");
    let mut set = fields.iter().filter(|(_, is_set)| *is_set);
    match (set.next(), set.next()) {
        (None, _) => errors.required(path, format_args!("must have exactly one of {names}")),
        (Some((first, _)), Some((second, _))) => errors.forbidden(
            format!("{path}.{second}"),
            format_args!("must not be set together with {first}: set exactly one of {names}"),
        ),
        (Some(_), None) => {}
    }
}

pub(super) fn check_binary(binary: Option<&Blob>, path: &str, errors: &mut FieldErrors) {
    if let Some(blob) = binary
        && !(1..=PAYLOAD_BYTES).contains(&blob.0.len())
    {
        errors.invalid_text(
            format!("{path}.binary"),
            &format!("{} bytes", blob.0.len()),
            "must be between 1 and 1024 bytes",
        );
    }
}
