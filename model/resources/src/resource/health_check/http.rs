//! The request and the expected response of an HTTP check.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::probe::{HealthCheckPayload, bytes, check_payload};
use super::step::{HealthCheckData, HealthCheckMatch, SecretKeyReference, check_one_of};
use crate::probe::{Data, HttpProbe};
use crate::validation::FieldErrors;

/// Headers that the probe writes itself, each with the remedy.
const RESERVED_HEADERS: [(&str, &str); 4] = [
    ("Host", "use http.hostname"),
    ("Content-Length", "it follows from http.body"),
    ("Transfer-Encoding", "http.body is sent with a Content-Length"),
    ("Connection", "every probe closes its connection"),
];

/// An HTTP/1.1 probe.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct HttpActiveHealthCheck {
    /// Request path, such as `/primary`. Default `/`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024))]
    pub path: Option<String>,
    /// Request method. Default GET.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 32))]
    pub method: Option<String>,
    /// The `Host` header. Default: the probed address.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub hostname: Option<String>,
    /// Status codes that count as healthy. Default: 200, unless there are `expectedStatusRanges`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), inner(range(min = 100, max = 599)))]
    pub expected_statuses: Vec<u16>,
    /// Payload that the first 64 KiB of the response body must contain. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expected_response: Option<HealthCheckPayload>,
    /// Ranges of further status codes that count as healthy.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub expected_status_ranges: Vec<HttpStatusRange>,
    /// Conditions that the first 64 KiB of the response body must all meet.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    pub expect: Vec<HealthCheckMatch>,
    /// The MD5 digest of the whole response body, in hexadecimal. The response must fit into 64 KiB. Default: none.
    #[serde(rename = "expectedMD5", skip_serializing_if = "Option::is_none")]
    pub expected_md5: Option<String>,
    /// Further request headers. `User-Agent` and `Accept` replace the probe's own.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub headers: Vec<HealthCheckHeader>,
    /// The request body. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub body: Option<HealthCheckData>,
}

/// A request header.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HealthCheckHeader {
    /// Name of the header.
    #[schemars(length(min = 1, max = 128))]
    pub name: String,
    /// Its value; either this or `secretKeyRef`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub value: Option<String>,
    /// Takes the value from a Secret, without surrounding white space.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_key_ref: Option<SecretKeyReference>,
}

/// An inclusive range of HTTP status codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HttpStatusRange {
    /// The lowest code.
    #[schemars(range(min = 100, max = 599))]
    pub min: u16,
    /// The highest code.
    #[schemars(range(min = 100, max = 599))]
    pub max: u16,
}

impl HttpActiveHealthCheck {
    pub(super) fn probe(&self) -> HttpProbe {
        let ranges = self
            .expected_status_ranges
            .iter()
            .flat_map(|range| range.min..=range.max);
        let mut statuses: BTreeSet<u16> = ranges.chain(self.expected_statuses.iter().copied()).collect();
        if statuses.is_empty() {
            statuses.insert(200);
        }
        HttpProbe {
            method: self.method.clone().unwrap_or_else(|| "GET".to_owned()),
            path: self.path.clone().unwrap_or_else(|| "/".to_owned()),
            hostname: self.hostname.clone(),
            statuses: statuses.into_iter().collect(),
            headers: self.headers.iter().map(HealthCheckHeader::header).collect(),
            request_body: self.body.as_ref().map(HealthCheckData::data),
            expect: self.expect.iter().map(HealthCheckMatch::expectation).collect(),
            md5: self.expected_md5.as_deref().map(str::to_ascii_lowercase),
            body: bytes(self.expected_response.as_ref()),
        }
    }

    /// Rejects values that could inject text into other parts of the HTTP request.
    pub(super) fn check(&self, path: &str, errors: &mut FieldErrors) {
        let visible = |text: &str| text.bytes().all(|byte| byte.is_ascii_graphic());
        if let Some(asked) = self.path.as_deref()
            && !(asked.starts_with('/') && visible(asked))
        {
            errors.invalid_text(
                format!("{path}.path"),
                asked,
                "must begin with '/' and have visible ASCII characters only (RFC 9112, 3.2.1)",
            );
        }
        if let Some(method) = self.method.as_deref()
            && !method.bytes().all(|byte| byte.is_ascii_uppercase())
        {
            errors.invalid_text(
                format!("{path}.method"),
                method,
                "must be capital letters, such as GET or HEAD",
            );
        }
        if let Some(hostname) = self.hostname.as_deref()
            && !visible(hostname)
        {
            errors.invalid_text(
                format!("{path}.hostname"),
                hostname,
                "must have visible ASCII characters only (RFC 9110, 7.2)",
            );
        }
        check_payload(
            self.expected_response.as_ref(),
            &format!("{path}.expectedResponse"),
            errors,
        );
        check_digest(self.expected_md5.as_deref(), path, errors);
        for (index, range) in self.expected_status_ranges.iter().enumerate() {
            if range.max < range.min {
                let path = format!("{path}.expectedStatusRanges[{index}].max");
                errors.invalid_text(path, &range.max.to_string(), "must not be less than min");
            }
        }
        for (index, expected) in self.expect.iter().enumerate() {
            expected.check(&format!("{path}.expect[{index}]"), errors);
        }
        for (index, header) in self.headers.iter().enumerate() {
            header.check(&format!("{path}.headers[{index}]"), errors);
        }
        if let Some(body) = &self.body {
            body.check(&format!("{path}.body"), errors);
        }
    }
}

impl HealthCheckHeader {
    fn header(&self) -> (String, Data) {
        let value = match &self.secret_key_ref {
            Some(reference) => reference.data(),
            None => Data::Bytes(self.value.clone().unwrap_or_default().into_bytes()),
        };
        (self.name.clone(), value)
    }

    fn check(&self, path: &str, errors: &mut FieldErrors) {
        let is_token = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
        let reserved = RESERVED_HEADERS
            .iter()
            .find(|(name, _)| name.eq_ignore_ascii_case(&self.name));
        if !self.name.bytes().all(is_token) {
            let rule = "must be a header name without a colon or spaces (RFC 9110, 5.1)";
            errors.invalid_text(format!("{path}.name"), &self.name, rule);
        } else if let Some((_, remedy)) = reserved {
            errors.invalid_text(format!("{path}.name"), &self.name, format!("must not be set: {remedy}"));
        }
        if let Some(value) = &self.value
            && value.bytes().any(|byte| byte.is_ascii_control() && byte != b'\t')
        {
            let rule = "must have no line breaks or control characters (RFC 9110, 5.5)";
            errors.invalid_text(format!("{path}.value"), value, rule);
        }
        let fields = [
            ("value", self.value.is_some()),
            ("secretKeyRef", self.secret_key_ref.is_some()),
        ];
        check_one_of(&fields, path, errors);
    }
}

pub(super) fn check_digest(digest: Option<&str>, path: &str, errors: &mut FieldErrors) {
    if let Some(digest) = digest
        && !(digest.len() == 32 && digest.bytes().all(|byte| byte.is_ascii_hexdigit()))
    {
        let rule = "must be 32 hexadecimal digits, as md5sum prints them";
        errors.invalid_text(format!("{path}.expectedMD5"), digest, rule);
    }
}
