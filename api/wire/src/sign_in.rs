//! The responses of `/sign-in`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// `GET /sign-in`: who the caller is.
#[derive(Serialize, Deserialize)]
pub struct SignedInUser {
    pub user: String,
    pub groups: Vec<String>,
    /// The namespaces with a role for a user who may not list across the cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespaces: Option<Vec<String>>,
    /// The token that a cookie stands for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// When that cookie expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ends: Option<String>,
}

/// `GET /sign-in/oidc`.
#[derive(Serialize, Deserialize)]
pub struct ProviderList {
    pub providers: Vec<ProviderSettings>,
}

/// The public settings of an OIDCProvider, for the sign-in page and `guideway login`.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ProviderSettings {
    pub name: String,
    pub display_name: String,
    #[serde(rename = "issuerURL")]
    pub issuer_url: String,
    pub certificate_authority: Option<String>,
    #[serde(rename = "cliClientID")]
    pub client_id: Option<String>,
    pub scopes: Vec<String>,
    pub cli_client_secret: Option<String>,
    pub authorization_parameters: BTreeMap<String, String>,
}

impl ProviderSettings {
    /// Empty if the provider has no client for the command line.
    pub fn client_id(&self) -> &str {
        self.client_id.as_deref().unwrap_or_default()
    }
}
