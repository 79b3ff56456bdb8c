//! The fields that refuse clients. A request must say that it removes one, because its author may not know that it is there.

use guideway_resources::resource::{Authorization, ExposedServiceSpec};
use serde_json::Value;

use crate::{Error, invalid};

/// A field that refuses clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Restriction {
    /// Its JSON pointer in `spec`.
    pub pointer: &'static str,
    /// The value that removes it in a manifest.
    removal: &'static str,
}

const ALLOW: Restriction = Restriction {
    pointer: "/allow",
    removal: "allow: [any]",
};

const DENY: Restriction = Restriction {
    pointer: "/deny",
    removal: "deny: []",
};

const AUTHORIZATION: Restriction = Restriction {
    pointer: "/clientPolicy/authorization",
    removal: "authorization: {defaultAction: Allow}",
};

const CLIENT_CERTIFICATE: Restriction = Restriction {
    pointer: "/clientPolicy/clientCertificate",
    removal: "clientCertificate: {}",
};

/// The restrictions of a stored service that the JSON of a whole `spec` does not mention. A key without a value mentions nothing, since
/// a template or a comment sign can leave one.
pub fn omitted_restrictions(stored: &ExposedServiceSpec, written: &Value) -> Vec<Restriction> {
    let stored_restrictions = [
        (ALLOW, has_allow_list(stored)),
        (DENY, !stored.deny.is_empty()),
        (AUTHORIZATION, has_authorization(stored)),
        (CLIENT_CERTIFICATE, requires_client_certificate(stored)),
    ];
    let is_omitted = |restriction: &Restriction| written.pointer(restriction.pointer).is_none_or(Value::is_null);
    let in_force = stored_restrictions.into_iter().filter(|(_, is_in_force)| *is_in_force);
    in_force
        .map(|(restriction, _)| restriction)
        .filter(is_omitted)
        .collect()
}

impl Restriction {
    /// The error for a manifest that omits it. `holder` names the service that has it, such as `the stored service`.
    pub fn omitted(self, holder: &str) -> Error {
        let rule = format!(
            "is missing, although {holder} refuses clients by it; copy it from `guideway export` to keep that, or write `{}` to \
             admit those clients",
            self.removal
        );
        invalid(&self.pointer[1..].replace('/', "."), rule)
    }
}

/// Whether `allow` refuses a client.
pub(crate) fn has_allow_list(spec: &ExposedServiceSpec) -> bool {
    spec.allow.iter().any(|entry| entry != Authorization::ANY)
}

/// Whether `clientPolicy.authorization` is there, and says more than that every client is admitted.
pub(crate) fn has_authorization(spec: &ExposedServiceSpec) -> bool {
    spec.client_policy.get("authorization").is_some_and(is_restrictive)
}

/// The same for the JSON of an `authorization`.
pub(crate) fn is_restrictive(authorization: &Value) -> bool {
    let has_rules = authorization["rules"].as_array().is_some_and(|rules| !rules.is_empty());
    !authorization.is_null() && (has_rules || authorization["defaultAction"] != "Allow")
}

/// Whether `clientPolicy.clientCertificate` is empty, which says that the service asks for none.
pub(crate) fn waives_client_certificate(spec: &ExposedServiceSpec) -> bool {
    let settings = spec.client_policy.get("clientCertificate").and_then(Value::as_object);
    settings.is_some_and(serde_json::Map::is_empty)
}

fn requires_client_certificate(spec: &ExposedServiceSpec) -> bool {
    let settings = spec.client_policy.get("clientCertificate");
    settings.is_some_and(|settings| !settings.is_null() && settings["optional"] != true)
        && !waives_client_certificate(spec)
}
