//! The claims of an ID token, and the user that they name. The rules are those of kube-apiserver.

use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use guideway_resources::meta::Timestamp;
use guideway_resources::resource::OidcProvider;
use serde_json::{Map, Value};

use crate::error::IdTokenError;

/// With the name of a namespace, the group to which `guideway tenant create` grants it.
pub const TENANT_GROUP_PREFIX: &str = "tenant:";

/// How far the provider's clock may be ahead, for `nbf`.
const CLOCK_SKEW_SECONDS: f64 = 300.0;

/// The limits of an ApiToken, which stores a dashboard session.
const MAX_NAME_BYTES: usize = 253;
const MAX_GROUPS: usize = 256;

/// The payload of an ID token.
#[derive(Clone, Debug)]
pub struct Claims(Map<String, Value>);

/// A user's name and groups, with the provider's prefixes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The user name.
    pub user: String,
    /// The groups, sorted.
    pub groups: Vec<String>,
}

impl Claims {
    /// Decodes a JWT without verifying it; `None` if the text is not one.
    pub fn unverified(token: &str) -> Option<Claims> {
        let parts: Vec<&str> = token.splitn(4, '.').collect();
        let [_header, payload, _signature] = parts[..] else {
            return None;
        };
        let json = BASE64_URL_SAFE_NO_PAD.decode(payload).ok()?;
        serde_json::from_slice(&json).ok().map(Claims)
    }

    /// A claim's value, if it is a string.
    pub fn text(&self, claim: &str) -> Option<&str> {
        self.0.get(claim)?.as_str()
    }

    /// `exp` in whole seconds; the epoch if it is missing.
    pub fn expires(&self) -> Timestamp {
        // A NumericDate may have a fraction (RFC 7519, section 2).
        let text = self.0.get("exp").map(Value::to_string).unwrap_or_default();
        let seconds = text.split('.').next().and_then(|whole| whole.parse().ok());
        Timestamp {
            unix_seconds: seconds.unwrap_or(0),
        }
    }

    /// The user that verified claims name.
    ///
    /// # Errors
    /// A required claim differs, the email address is unverified, or the user name or groups are invalid.
    pub fn identity(&self, provider: &OidcProvider) -> Result<Identity, IdTokenError> {
        for (claim, value) in &provider.spec.required_claims {
            if self.text(claim) != Some(value.as_str()) {
                return Err(IdTokenError::claim(claim, "must have its value in spec.requiredClaims"));
            }
        }
        let claim = provider.username_claim();
        let name = self.text(claim).filter(|name| !name.is_empty());
        let rule = "must be a string that names the user; check spec.usernameClaim and spec.scopes";
        let user = provider.username_prefix() + name.ok_or_else(|| IdTokenError::claim(claim, rule))?;
        if !is_valid_name(&user) {
            let rule = format!("must have no control characters, and at most {MAX_NAME_BYTES} bytes with its prefix");
            return Err(IdTokenError::claim(claim, rule));
        }
        if claim == "email" && self.0.get("email_verified").is_some_and(|value| *value != true) {
            let rule = "must be true; verify the address at the provider";
            return Err(IdTokenError::claim("email_verified", rule));
        }
        let groups = self.groups(provider)?;
        Ok(Identity { user, groups })
    }

    /// Checks the required claims of an ID token (OpenID Connect Core 1.0, section 2), but for the issuer.
    pub(crate) fn check(&self, audiences: &[&str]) -> Result<(), IdTokenError> {
        if let Some(claim) = ["sub", "exp", "iat"]
            .into_iter()
            .find(|claim| !self.0.contains_key(*claim))
        {
            return Err(IdTokenError::Malformed(format!("missing field `{claim}`")));
        }
        let is_other = |claim: &&str| {
            self.0
                .get(*claim)
                .is_some_and(|value| !value.is_number() && !value.is_null())
        };
        if let Some(claim) = ["exp", "iat", "nbf"].into_iter().find(is_other) {
            return Err(IdTokenError::claim(claim, "must be a number of seconds"));
        }
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        if self.0["exp"].as_f64().is_none_or(|end| end <= now.as_secs_f64()) {
            return Err(IdTokenError::Expired);
        }
        let own = self.list("aud");
        if !audiences.iter().any(|audience| own.iter().any(|own| own == audience)) {
            let rule = format!("must contain one of the audiences {}", audiences.join(", "));
            return Err(IdTokenError::claim("aud", rule));
        }
        match self.0.get("nbf").and_then(Value::as_f64) {
            Some(start) if start > now.as_secs_f64() + CLOCK_SKEW_SECONDS => {
                Err(IdTokenError::claim("nbf", "is in the future; check the clocks"))
            }
            _ => Ok(()),
        }
    }

    /// A claim that is a list, or one value in place of a list.
    fn list(&self, claim: &str) -> &[Value] {
        match self.0.get(claim) {
            None | Some(Value::Null) => &[],
            Some(Value::Array(values)) => values,
            Some(value) => std::slice::from_ref(value),
        }
    }

    fn groups(&self, provider: &OidcProvider) -> Result<Vec<String>, IdTokenError> {
        let (claim, prefix) = (provider.groups_claim(), provider.groups_prefix());
        let values = self.list(claim);
        // The API refuses this prefix, but a stored provider may have it.
        if prefix == TENANT_GROUP_PREFIX && !values.is_empty() {
            let rule = "would name the groups of tenants; set another spec.groupsPrefix";
            return Err(IdTokenError::claim(claim, rule));
        }
        let names = values.iter().map(|value| Some(format!("{prefix}{}", value.as_str()?)));
        let groups: Option<Vec<String>> = names.collect();
        let mut groups = groups.ok_or_else(|| IdTokenError::claim(claim, "must be a string or a list of strings"))?;
        // Groups only add permissions, so leaving one out is safe.
        groups.retain(|group| is_valid_name(group));
        groups.sort();
        groups.dedup();
        if groups.len() > MAX_GROUPS {
            let rule = format!("must have at most {MAX_GROUPS} groups; filter them at the provider");
            return Err(IdTokenError::claim(claim, rule));
        }
        Ok(groups)
    }
}

fn is_valid_name(name: &str) -> bool {
    name.len() <= MAX_NAME_BYTES && !name.contains(char::is_control)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn claims(payload: &Value) -> Claims {
        let payload = BASE64_URL_SAFE_NO_PAD.encode(payload.to_string());
        Claims::unverified(&format!("e30.{payload}.")).expect("a JWT")
    }

    fn provider() -> OidcProvider {
        let mut provider = OidcProvider::default();
        provider.metadata.name = "corp".to_owned();
        provider
    }

    #[test]
    fn names_get_prefixes() {
        for (groups, expected) in [
            (json!(null), vec![]),
            (json!("system:masters"), vec!["corp:system:masters"]),
            (json!(["b", "a", "b", "bad\nname"]), vec!["corp:a", "corp:b"]),
        ] {
            let identity = claims(&json!({"email": "admin", "groups": groups})).identity(&provider());
            let identity = identity.expect("an identity");
            assert_eq!(identity.user, "corp:admin");
            assert_eq!(identity.groups, expected);
        }
    }

    #[test]
    fn invalid_claims_are_named() {
        let many: Vec<String> = (0..=MAX_GROUPS).map(|number| number.to_string()).collect();
        for (payload, expected) in [
            (json!({}), "email"),
            (json!({"email": ""}), "email"),
            (json!({"email": ["a"]}), "email"),
            (json!({"email": "a\u{1b}[2J"}), "email"),
            (json!({"email": "a".repeat(MAX_NAME_BYTES)}), "email"),
            (json!({"email": "a", "email_verified": false}), "email_verified"),
            (json!({"email": "a", "email_verified": "true"}), "email_verified"),
            (json!({"email": "a", "groups": [1]}), "groups"),
            (json!({"email": "a", "groups": many}), "groups"),
        ] {
            let found = claims(&payload).identity(&provider());
            let is_named = matches!(&found, Err(IdTokenError::Claim { claim, .. }) if claim == expected);
            assert!(is_named, "{payload}: {found:?}");
        }
    }

    #[test]
    fn claims_cannot_name_the_group_of_a_tenant() {
        let mut provider = provider();
        provider.metadata.name = "tenant".to_owned();
        let claims = claims(&json!({"email": "a", "groups": ["shop"]}));
        let error = claims.identity(&provider).expect_err("a collision");
        assert!(error.to_string().contains("spec.groupsPrefix"), "{error}");
        provider.spec.groups_prefix = Some("sso:".to_owned());
        assert_eq!(claims.identity(&provider).expect("an identity").groups, ["sso:shop"]);
    }

    #[test]
    fn email_verified_concerns_only_email() {
        let mut provider = provider();
        provider.spec.username_claim = Some("sub".to_owned());
        let identity = claims(&json!({"sub": "7", "email_verified": false})).identity(&provider);
        assert_eq!(identity.expect("an identity").user, "corp:7");
    }

    #[test]
    fn times_must_be_numbers() {
        let valid = json!({"sub": "a", "aud": "b", "exp": 1e11, "iat": 1, "nbf": 1.5});
        assert_eq!(claims(&valid).check(&["b"]), Ok(()));
        for name in ["exp", "iat", "nbf"] {
            let mut payload = valid.clone();
            payload[name] = json!("99999999999");
            assert!(matches!(claims(&payload).check(&["b"]), Err(IdTokenError::Claim { claim, .. }) if claim == name));
        }
    }

    #[test]
    fn expiry_may_have_a_fraction() {
        assert_eq!(claims(&json!({"exp": 1234.5})).expires().unix_seconds, 1234);
        assert_eq!(claims(&json!({})).expires().unix_seconds, 0);
    }
}
