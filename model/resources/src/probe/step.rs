//! What probes send and expect.

use regex_lite::{Regex, RegexBuilder};
use serde::{Deserialize, Serialize};

/// Maximum size of a compiled regular expression. Matching time is proportional to it.
const REGEX_BYTES: usize = 32 * 1024;

/// One step of a TCP probe. A sequence starts with [`Step::Connect`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Step {
    /// Closes the previous connection and opens another.
    Connect {
        /// Overrides the probed port.
        port: Option<u16>,
        /// Whether to make a TLS handshake.
        tls: bool,
    },
    /// Discards the response so far, and sends.
    Send(Data),
    /// Tests the response.
    Expect(Expectation),
}

/// Bytes to send.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Data {
    /// These bytes.
    Bytes(Vec<u8>),
    /// A value that each node reads from a Secret, so that it is in no vote.
    Secret(SecretKey),
}

/// One value of a Secret.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SecretKey {
    /// The Secret's name.
    pub name: String,
    /// The key in its `data`.
    pub key: String,
}

/// A condition on a response.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Expectation {
    /// What to search for.
    pub pattern: Pattern,
    /// Whether the pattern must be absent.
    pub invert: bool,
}

/// What a response is searched for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Pattern {
    /// A substring.
    Bytes(Vec<u8>),
    /// An unanchored regular expression.
    Regex(String),
}

impl Data {
    pub(super) fn secret_key(&self) -> Option<&SecretKey> {
        match self {
            Data::Bytes(_) => None,
            Data::Secret(key) => Some(key),
        }
    }
}

impl Pattern {
    /// Whether `response` contains the pattern. A regular expression sees invalid UTF-8 as U+FFFD.
    pub fn is_in(&self, response: &[u8]) -> bool {
        match self {
            Pattern::Bytes(bytes) => bytes.is_empty() || response.windows(bytes.len()).any(|window| window == bytes),
            // Validation has already compiled it.
            Pattern::Regex(regex) => {
                Pattern::compile(regex).is_ok_and(|regex| regex.is_match(&String::from_utf8_lossy(response)))
            }
        }
    }

    pub(crate) fn compile(regex: &str) -> Result<Regex, regex_lite::Error> {
        RegexBuilder::new(regex).size_limit(REGEX_BYTES).build()
    }
}
