//! `authorization` of a ClientTrafficPolicy: the source address ACL. The field names are those of Envoy Gateway's
//! SecurityPolicy, but the longest prefix wins instead of the first match, because order is unmanageable with 100 000
//! CIDRs.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::resource::Cidr;
use crate::settings::SourceFilter;
use crate::validation::FieldErrors;

/// Maximum CIDRs in all rules of a policy. About this many fit in the 3 MiB body limit.
const MAX_CIDRS: usize = 100_000;

/// Source address ACL.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Authorization {
    /// Action for an address that matches no rule.
    pub default_action: AuthorizationAction,
    /// Rules by client CIDR. The longest matching prefix wins; at most 100 000 CIDRs in all rules together.
    #[schemars(length(max = 16))]
    pub rules: Vec<AuthorizationRule>,
}

/// Whether a client is allowed or denied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum AuthorizationAction {
    /// The client is served.
    Allow,
    /// The client is refused with `acl_denied`.
    #[default]
    Deny,
}

/// An action for the clients in some CIDRs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AuthorizationRule {
    /// Descriptive name of the rule.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub name: Option<String>,
    /// Whether matching clients are allowed or denied.
    pub action: AuthorizationAction,
    /// The clients that the rule matches.
    pub principal: AuthorizationPrincipal,
}

/// The clients that a rule matches.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AuthorizationPrincipal {
    /// Client CIDRs or single addresses. IPv4-mapped IPv6 addresses count as IPv4.
    #[serde(rename = "clientCIDRs")]
    #[schemars(length(min = 1, max = 100_000))]
    pub client_cidrs: Vec<Cidr>,
}

impl Authorization {
    /// Stands for every client in a list of allowed ones.
    pub const ANY: &str = "any";

    /// The ACL that admits only these addresses and CIDRs, or [`Authorization::ANY`].
    ///
    /// # Errors
    /// The entry that is invalid, and the rule.
    pub fn allowing(clients: &[String]) -> Result<Authorization, String> {
        let every = ["0.0.0.0/0", "::/0"].map(str::to_owned);
        let clients = match clients {
            [only] if only == Authorization::ANY => &every,
            _ if clients.iter().any(|client| client == Authorization::ANY) => {
                return Err("\"any\" admits every client, so it must be the only entry".to_owned());
            }
            _ => clients,
        };
        let cidr = |text: &String| Cidr::try_from(text.clone()).map_err(|error| format!("{error}, or any"));
        let client_cidrs = clients.iter().map(cidr).collect::<Result<_, _>>()?;
        Ok(Authorization {
            default_action: AuthorizationAction::Deny,
            rules: vec![AuthorizationRule {
                name: None,
                action: AuthorizationAction::Allow,
                principal: AuthorizationPrincipal { client_cidrs },
            }],
        })
    }

    /// Compiles the ACL for the data plane.
    pub fn filter(&self) -> SourceFilter {
        let networks = self.rules.iter().flat_map(|rule| {
            let allowed = rule.action == AuthorizationAction::Allow;
            let cidrs = rule.principal.client_cidrs.iter();
            cidrs.map(move |cidr| (cidr.network(), allowed))
        });
        SourceFilter::new(self.default_action == AuthorizationAction::Allow, networks)
    }

    /// The compiled ACL in an `Arc`.
    pub fn shared_filter(&self) -> Arc<SourceFilter> {
        Arc::new(self.filter())
    }

    pub(super) fn check(&self, path: &str, errors: &mut FieldErrors) {
        let count = self.rules.iter().map(|rule| rule.principal.client_cidrs.len()).sum();
        if count > MAX_CIDRS {
            errors.too_many(format!("{path}.rules"), count, MAX_CIDRS);
            return;
        }
        let denies = self.rules.iter().all(|rule| rule.action == AuthorizationAction::Deny);
        if denies && self.default_action == AuthorizationAction::Deny {
            errors.forbidden(
                format!("{path}.defaultAction"),
                "must be Allow when every rule is Deny, or every client would be refused; to serve no client, delete the listener",
            );
        }
        self.check_contradictions(path, errors);
    }

    /// A CIDR cannot be both allowed and denied, since neither rule has the longer prefix.
    fn check_contradictions(&self, path: &str, errors: &mut FieldErrors) {
        let mut all: Vec<_> = self
            .rules
            .iter()
            .enumerate()
            .flat_map(|(index, rule)| {
                let cidrs = rule.principal.client_cidrs.iter().enumerate();
                cidrs.map(move |(number, cidr)| (cidr.network().parts(), index, number))
            })
            .collect();
        all.sort_unstable();
        for pair in all.windows(2) {
            let [(one, first, number), (other, second, again)] = pair else {
                continue;
            };
            let action = |index: usize| self.rules.get(index).map(|rule| rule.action);
            if one == other && action(*first) != action(*second) {
                let entry = |index: usize, number: usize| format!("rules[{index}].principal.clientCIDRs[{number}]");
                let (network, prefix) = one;
                errors.forbidden(
                    format!("{path}.{}", entry(*second, *again)),
                    format_args!(
                        "{network}/{prefix} must not be both allowed and denied: it is in {} too; remove one of them",
                        entry(*first, *number)
                    ),
                );
            }
        }
    }
}
