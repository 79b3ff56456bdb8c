//! Messages whose wording depends on the cluster level.
//!
//! Condition messages and refusals are results of `State::apply`, so cluster level 6 keeps the exact text of Guideway 0.1.0. To
//! reword such a message, add it here. This module can go when level 6 is no longer supported.

mod diagnosis_level_6;

use guideway_plan::diagnosis::{self, Cause, Finding};
use guideway_resources::object::validate_update;
use guideway_resources::{Object, level, validation};

use crate::view::StateView;

/// A message, or a part of one, in both wordings.
pub struct Text {
    level_6: &'static str,
    current: &'static str,
}

pub(crate) const ROUTE_HEALTHY: Text = Text {
    level_6: "no cause of trouble is seen in its traffic",
    current: "no problem is detected in its traffic",
};
pub(crate) const LISTENERS_HEALTHY: Text = Text {
    level_6: "no cause of trouble is seen in the traffic of its listeners",
    current: "no problem is detected in the traffic of its listeners",
};
pub(crate) const NO_BACKEND: Text = Text {
    level_6: "no backendRef leads anywhere",
    current: "no backendRef resolves to a backend",
};
pub(crate) const NO_HOSTNAMES: Text = Text {
    level_6: "every endpoint has an address of its own",
    current: "every endpoint is an IP address; there is no hostname to resolve",
};
pub(crate) const NO_CONFLICTS: Text = Text {
    level_6: "no other listener stands in its way",
    current: "it conflicts with no other listener",
};
pub(crate) const LISTENER_REFS_RESOLVED: Text = Text {
    level_6: "the listener refers to nothing that is missing",
    current: "all references of the listener are resolved",
};
pub(crate) const CA_REFS_RESOLVED: Text = Text {
    level_6: "every authority is there",
    current: "all CA certificate references are resolved",
};
pub(crate) const NO_VALID_CA: Text = Text {
    level_6: "no authority can be trusted, so connections to the endpoints are refused",
    current: "there is no valid CA certificate, so connections to the endpoints are refused",
};
pub(crate) const NOT_A_CA_BUNDLE: Text = Text {
    level_6: "holds no authorities",
    current: "cannot hold CA certificates",
};
pub(crate) const NOT_FOUND: Text = Text {
    level_6: "it is not there",
    current: "not found",
};
pub(crate) const CA_AND_CRL_REFS_RESOLVED: Text = Text {
    level_6: "every authority and list is there",
    current: "all CA certificate and CRL references are resolved",
};
pub(crate) const CLIENTS_REFUSED: Text = Text {
    level_6: "clients of listeners of mode Terminate are refused until this is put right",
    current: "clients of listeners of mode Terminate are refused until this is fixed",
};
pub(crate) const SHARE_REFUSED: Text = Text {
    level_6: "the share of each is refused",
    current: "each invalid backendRef's share of the sessions is refused",
};
pub(crate) const OVERLAPPING_CERTIFICATES: Text = Text {
    level_6: "other listeners of the port show certificates for names of its own",
    current: "other listeners of the port present certificates that cover the same names",
};
pub(crate) const NOT_UNICAST: Text = Text {
    level_6: "a listener needs an address of one machine, which is none of",
    current: "a listener needs a unicast address, and cannot use",
};
/// The name of join tokens in a refusal.
pub const JOIN_TOKENS: Text = Text {
    level_6: "tokens to join with",
    current: "join tokens",
};

impl Text {
    /// The wording of the cluster's level.
    pub fn at(&self, state: &dyn StateView) -> &'static str {
        if is_level_6(state) { self.level_6 } else { self.current }
    }
}

/// [`diagnosis::explain`] in the wording of the cluster's level.
pub(crate) fn explain(state: &dyn StateView, finding: &Finding) -> String {
    if is_level_6(state) {
        diagnosis_level_6::explain(finding)
    } else {
        diagnosis::explain(finding)
    }
}

/// [`diagnosis::advice`] in the wording of the cluster's level.
pub fn advice(state: &dyn StateView, cause: Cause) -> &'static str {
    if is_level_6(state) {
        diagnosis_level_6::advice(cause)
    } else if cause == Cause::ConnectRefused && state.level() >= level::REPORTS {
        "start the server there, or correct the endpoint's address and port. A server that is bound to localhost refuses the nodes \
         too; on the endpoint's host, `ss -ltn` lists the listening sockets and their addresses"
    } else {
        diagnosis::advice(cause)
    }
}

/// The errors of [`validate_update`] in the wording of the cluster's level.
pub fn update_causes(state: &dyn StateView, old: &Object, new: &Object) -> Vec<validation::Cause> {
    let mut causes = validate_update(old, new);
    if !is_level_6(state) {
        return causes;
    }
    for cause in &mut causes {
        let detail = match (old, new, cause.field.as_str()) {
            (Object::EndpointSlice(old), Object::EndpointSlice(new), "addressType") => format!(
                "it is {:?} and cannot become {:?}; create another EndpointSlice",
                old.address_type, new.address_type
            ),
            (Object::ApiToken(_), _, "spec") => {
                "a token cannot speak for someone else or live longer; revoke it and create another".to_owned()
            }
            _ => continue,
        };
        cause.message = format!("field is immutable: {detail}");
    }
    causes
}

fn is_level_6(state: &dyn StateView) -> bool {
    state.level() <= level::OLDEST
}
