//! guideway.dev/v1alpha1 OIDCProvider: an OpenID Connect provider whose users may sign in.

use std::collections::BTreeMap;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::rules::Rules;
use super::time_span::{DurationBounds, GatewayDuration};
use crate::format;
use crate::meta::ObjectMeta;
use crate::meta::rules::NameRule;
use crate::pem::{InvalidPem, authorities_of_pem};
use crate::validation::FieldErrors;

/// The prefixes of Guideway's own users and groups.
const RESERVED_PREFIXES: [&str; 2] = ["system:", "token:"];

/// The parameters that make the authorization code flow work and keep it safe.
const OWN_PARAMETERS: &str = "client_id code_challenge code_challenge_method nonce redirect_uri request request_uri response_mode response_type scope state";

/// guideway.dev/v1alpha1 OIDCProvider: an OpenID Connect provider whose users may sign in to the dashboard, and whose ID tokens
/// the API accepts. Changing its spec or deleting it ends its dashboard sessions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "OIDCProvider")]
pub struct OidcProvider {
    /// Standard object metadata.
    #[serde(default)]
    pub metadata: ObjectMeta,
    /// Desired state.
    pub spec: OidcProviderSpec,
}

/// `spec` of an OIDCProvider.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "OIDCProviderSpec")]
pub struct OidcProviderSpec {
    /// The provider's `https` URL, exactly as in the `iss` claim of its tokens.
    #[serde(rename = "issuerURL")]
    #[schemars(length(min = 1, max = 2048))]
    pub issuer_url: String,
    /// PEM certificates of the CAs that may sign the provider's TLS certificate. Default: the system's.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 65_536))]
    pub certificate_authority: Option<String>,
    /// The name on the dashboard's sign-in button. Default: the object's name.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub display_name: Option<String>,
    /// The dashboard's client at the provider.
    #[serde(rename = "clientID")]
    #[schemars(length(min = 1, max = 253))]
    pub client_id: String,
    /// The Secret that has that client's secret under the key `clientSecret`. Leave it out for a public client.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_secret_ref: Option<ClientSecretRef>,
    /// The public client that `guideway login` uses. Default: `clientID`, if that has no secret.
    #[serde(rename = "cliClientID", skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub cli_client_id: Option<String>,
    /// The secret of `cliClientID`, for a provider that demands one of a desktop client. Anyone who reaches the API can read it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub cli_client_secret: Option<String>,
    /// More parameters of the authorization request, such as `access_type: offline`. `prompt: ""` removes the `prompt=consent` that the
    /// scope `offline_access` adds.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub authorization_parameters: BTreeMap<String, String>,
    /// Audiences that a bearer token may have, besides the two client IDs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 253)))]
    pub audiences: Vec<String>,
    /// Scopes to request besides `openid`. Default: `email` and `profile`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 253)))]
    pub scopes: Option<Vec<String>>,
    /// The claim that has the user name. Default `email`, for which `email_verified` must be true or absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub username_claim: Option<String>,
    /// Prepended to user names. It must end in `:` or `#`. Default: the object's name and `:`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 128))]
    pub username_prefix: Option<String>,
    /// The claim that has the user's groups, as a string or a list of strings. Default `groups`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub groups_claim: Option<String>,
    /// Prepended to group names. It must end in `:` or `#`. Default: the object's name and `:`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 128))]
    pub groups_prefix: Option<String>,
    /// Claims that an ID token must have, each with exactly this string value.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub required_claims: BTreeMap<String, String>,
    /// How long a dashboard session lasts before the user must sign in at the provider again. Default 8h, at most 12h.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session_lifetime: Option<GatewayDuration>,
}

/// A Secret with an OAuth client secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClientSecretRef {
    /// Namespace of the Secret.
    #[schemars(length(min = 1, max = 63), regex(pattern = format::DNS_LABEL))]
    pub namespace: String,
    /// Name of the Secret.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
}

impl OidcProvider {
    /// The key of the client secret in its Secret.
    pub const CLIENT_SECRET_KEY: &'static str = "clientSecret";

    /// The label of an ApiToken that is a dashboard session; its value is the provider's name.
    pub const SESSION_LABEL: &'static str = "guideway.dev/oidc-provider";

    /// DER of the certificates in `spec.certificateAuthority`; `None` for the system's.
    ///
    /// # Errors
    /// The PEM text is invalid, which validation has ruled out for a stored object.
    pub fn authorities(&self) -> Result<Option<Vec<Vec<u8>>>, InvalidPem> {
        let pem = self.spec.certificate_authority.as_ref();
        pem.map(|pem| authorities_of_pem(pem.as_bytes())).transpose()
    }

    /// The client of `guideway login`; `None` if there is only a confidential one.
    pub fn cli_client_id(&self) -> Option<&str> {
        let public = self.spec.client_secret_ref.is_none().then_some(&self.spec.client_id);
        self.spec.cli_client_id.as_ref().or(public).map(String::as_str)
    }

    /// The audiences of which a bearer token must have one.
    pub fn audiences(&self) -> impl Iterator<Item = &str> {
        let spec = &self.spec;
        let clients = std::iter::once(&spec.client_id).chain(&spec.cli_client_id);
        clients.chain(&spec.audiences).map(String::as_str)
    }

    /// `spec.scopes` or its default, without `openid`.
    pub fn scopes(&self) -> Vec<String> {
        let default = || vec!["email".to_owned(), "profile".to_owned()];
        let mut scopes = self.spec.scopes.clone().unwrap_or_else(default);
        scopes.retain(|scope| scope != "openid");
        scopes
    }

    /// `spec.usernameClaim` or its default.
    pub fn username_claim(&self) -> &str {
        self.spec.username_claim.as_deref().unwrap_or("email")
    }

    /// `spec.groupsClaim` or its default.
    pub fn groups_claim(&self) -> &str {
        self.spec.groups_claim.as_deref().unwrap_or("groups")
    }

    /// `spec.usernamePrefix` or its default.
    pub fn username_prefix(&self) -> String {
        self.prefix(self.spec.username_prefix.as_deref())
    }

    /// `spec.groupsPrefix` or its default.
    pub fn groups_prefix(&self) -> String {
        self.prefix(self.spec.groups_prefix.as_deref())
    }

    /// `spec.sessionLifetime` or its default.
    pub fn session_lifetime(&self) -> Duration {
        let lifetime = self.spec.session_lifetime.as_ref();
        lifetime.map_or(Duration::from_secs(8 * 3600), GatewayDuration::length)
    }

    fn prefix(&self, configured: Option<&str>) -> String {
        configured.map_or_else(|| format!("{}:", self.metadata.name), str::to_owned)
    }
}

impl Rules for OidcProvider {
    // The name is the value of a label.
    const NAMES: NameRule = NameRule::Label;

    fn check(&self, _version: &str, errors: &mut FieldErrors) {
        let spec = &self.spec;
        if !is_issuer_url(&spec.issuer_url) {
            errors.invalid_text(
                "spec.issuerURL",
                &spec.issuer_url,
                "must be an https URL without user, query or fragment, such as https://login.example.com/realms/staff",
            );
        }
        if let Err(error) = self.authorities() {
            errors.invalid_hidden("spec.certificateAuthority", error);
        }
        check_prefix("spec.usernamePrefix", &self.username_prefix(), errors);
        check_prefix("spec.groupsPrefix", &self.groups_prefix(), errors);
        for (index, scope) in spec.scopes.iter().flatten().enumerate() {
            if !scope.bytes().all(|byte| byte.is_ascii_graphic()) {
                let rule = "must be printable ASCII without spaces; list each scope separately";
                errors.invalid_text(format!("spec.scopes[{index}]"), scope, rule);
            }
        }
        for (name, value) in &spec.authorization_parameters {
            let field = format!("spec.authorizationParameters[{name}]");
            if OWN_PARAMETERS.split(' ').any(|own| own == name) {
                errors.forbidden(field, "Guideway sets this parameter itself; remove it");
            } else if name.is_empty() || name.len() + value.len() > 512 || spec.authorization_parameters.len() > 16 {
                errors.invalid_text(
                    field,
                    value,
                    "must be one of at most 16 parameters, with a name, and of at most 512 bytes",
                );
            }
        }
        if spec.cli_client_secret.is_some() && spec.cli_client_id.is_none() {
            errors.forbidden(
                "spec.cliClientSecret",
                "must only be set with cliClientID, because it is published",
            );
        }
        DurationBounds::SESSION.check(spec.session_lifetime.as_ref(), "spec.sessionLifetime", errors);
    }

    fn spec_eq(&self, other: &Self) -> bool {
        self.spec == other.spec
    }
}

/// OpenID Connect Discovery 1.0, section 3.
fn is_issuer_url(url: &str) -> bool {
    let Some(rest) = url.strip_prefix("https://") else {
        return false;
    };
    let authority = rest.split('/').next().unwrap_or_default();
    let is_plain = rest.bytes().all(|byte| byte.is_ascii_graphic()) && !rest.contains(['?', '#', '\\']);
    is_plain && !authority.is_empty() && !authority.starts_with(':') && !authority.contains('@')
}

/// A prefix that ends in a separator is not the start of a reserved one, so no claim can complete it to a built-in name.
fn check_prefix(field: &str, prefix: &str, errors: &mut FieldErrors) {
    if prefix.len() < 2 || !prefix.ends_with([':', '#']) || !prefix.bytes().all(|byte| byte.is_ascii_graphic()) {
        let rule = "must be printable ASCII and end in ':' or '#', such as \"sso:\", so that no claim can name another identity";
        errors.invalid_text(field, prefix, rule);
    } else if let Some(reserved) = RESERVED_PREFIXES.iter().find(|reserved| prefix.starts_with(**reserved)) {
        let rule = format!("must not start with {reserved:?}, which built-in identities use; set another prefix");
        errors.invalid_text(field, prefix, rule);
    }
}
