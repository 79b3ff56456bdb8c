//! An ExposedService and its parts: a Backend, a Gateway, routes, policies and a certificate.
//!
//! It is pure. [`expand`] gives the parts of a service, and [`collapse`] the service that has exactly some parts, for the importers and
//! for the data of old releases. [`patch`] applies the partial update that `guideway expose` sends.
#![forbid(unsafe_code)]

mod addresses;
mod check;
mod collapse;
mod effective;
mod endpoints;
mod expand;
mod health;
mod http_ports;
mod listeners;
mod naming;
mod origin;
mod part_names;
mod patch;
mod ports;
mod protocol;
mod restrictions;
mod service;
mod settings;
mod written;

use guideway_resources::validation::{Cause, CauseReason};

pub use self::addresses::addresses;
pub use self::collapse::{Mismatch, collapse, collapse_unstored, has_no_settings, mismatch};
pub use self::effective::{Effective, EffectiveEndpoint, effective};
pub use self::endpoints::removed_endpoints;
pub use self::expand::{Expansion, expand, manifest, part_kinds};
pub use self::listeners::{LISTENER_NAMES, keep_listener_names};
pub use self::naming::Naming;
pub use self::origin::{cause_in_service, field_in_service, warning_in_service};
pub use self::part_names::{QUALIFIED_PARTS, keep_qualified_parts, qualify_part};
pub use self::patch::{Directives, Setting, patch};
pub use self::ports::{admit, advice};
pub use self::restrictions::{Restriction, omitted_restrictions};
pub use self::service::dns_label;
pub use self::written::{check_restrictions, check_sizes, fewest_parts, normalize};

/// `spec.forwarding.mode` of a BackendTrafficPolicy.
pub type Forwarding = guideway_resources::resource::ForwardingMode;

/// Why a service, or a change to it, is refused.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A field is wrong, in itself or beside another.
    #[error("{field}: {rule}")]
    Invalid {
        /// The path, such as `spec.ports`.
        field: String,
        /// The rule and the remedy. It names other fields in the request's [`Naming`].
        rule: String,
    },
    /// Fields break the rules of the parts that they are written to. The causes have the service's paths.
    #[error("{}", Vec::from_iter(.0.iter().map(|cause| format!("{}: {}", cause.field, cause.message))).join("; "))]
    InvalidParts(Vec<Cause>),
    /// A partial update would turn a TCP service into a UDP service, or the reverse. Its author more likely wants both.
    #[error(
        "{name} is already exposed over {protocol}; choose another name for a second service, or change this one with `guideway edit \
         exposedservice {name}`"
    )]
    OtherProtocol {
        /// The service's name.
        name: String,
        /// Its protocol.
        protocol: &'static str,
    },
}

impl Error {
    /// The fields and their rules.
    pub fn into_causes(self) -> Vec<Cause> {
        let cause = |field: String, message: String| Cause {
            field,
            reason: CauseReason::FieldValueInvalid,
            message,
        };
        match self {
            Error::Invalid { field, rule } => vec![cause(field, rule)],
            Error::InvalidParts(causes) => causes,
            Error::OtherProtocol { .. } => vec![cause("spec.protocol".to_owned(), self.to_string())],
        }
    }
}

/// Checks the text of an endpoint, for a parser of flags.
///
/// # Errors
/// The rule that it breaks.
pub fn check_endpoint(text: &str) -> Result<(), String> {
    endpoints::endpoint(text).map(drop)
}

/// Checks the text of a health check, for a parser of flags.
///
/// # Errors
/// The rule that it breaks.
pub fn check_health_check(text: &str) -> Result<(), String> {
    check::parse(text).map(drop)
}

fn invalid(field: &str, rule: impl Into<String>) -> Error {
    Error::Invalid {
        field: format!("spec.{field}"),
        rule: rule.into(),
    }
}

#[cfg(test)]
mod tests;
