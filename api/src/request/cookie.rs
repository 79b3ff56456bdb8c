//! The dashboard's session cookie, which replaces the token after sign-in and is valid on every node.
//!
//! The cookie is stateless: it holds the token ID and an expiry time, signed with a key that all members share. Each
//! request checks the token's record, so revoking the token also revokes the cookie.

use std::time::Duration;

use axum::http::header::COOKIE;
use axum::http::{HeaderMap, HeaderValue};
use guideway_identity::CookieKey;
use guideway_resources::meta::Timestamp;
use guideway_resources::resource::ApiToken;

use crate::http::limits::Limits;

/// Format prefix of a cookie.
const COOKIE_PREFIX: &str = "gwc1";
/// Format prefix of a hand-off ticket.
const TICKET_PREFIX: &str = "gwp1";

/// The cookie name over TLS. Browsers accept a `__Host-` cookie only from the exact host over TLS with `Path=/`, so
/// neither a sibling host nor plain HTTP can plant one.
const SECURE: &str = "__Host-guideway";
/// The cookie name over plain HTTP.
const PLAIN: &str = "guideway";

/// The claims in a cookie.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Cookie {
    /// ID of the token used to sign in.
    pub(crate) token: String,
    /// The token's `resourceVersion` at sign-in. A newer version, as after sign-out, invalidates the cookie.
    pub(crate) version: u64,
    /// The sign-in time.
    pub(crate) signed_in_at: Timestamp,
    /// The expiry time.
    pub(crate) expires: Timestamp,
}

impl Cookie {
    /// Starts a session for a token.
    pub(crate) fn begin(token: &ApiToken, now: Timestamp, limits: &Limits) -> Cookie {
        let cookie = Cookie {
            token: token.metadata.name.clone(),
            version: token.metadata.resource_version,
            signed_in_at: now,
            expires: now,
        };
        cookie.renewed(token, now, limits)
    }

    /// Extends the expiry to [`Limits::cookie_life`] from now, capped by the token's expiry and by
    /// [`Limits::cookie_longest`] after sign-in.
    pub(crate) fn renewed(&self, token: &ApiToken, now: Timestamp, limits: &Limits) -> Cookie {
        let expires = later(now, limits.cookie_life)
            .min(later(self.signed_in_at, limits.cookie_longest))
            .min(token.spec.expiration_timestamp);
        Cookie {
            expires,
            ..self.clone()
        }
    }

    /// Whether at least half of the lifetime has passed.
    pub(crate) fn needs_renewal(&self, now: Timestamp, limits: &Limits) -> bool {
        later(now, limits.cookie_life / 2) >= self.expires
    }

    /// The signed cookie value.
    pub(crate) fn signed(&self, key: &CookieKey) -> String {
        self.encode(COOKIE_PREFIX, key)
    }

    /// Verifies and parses a cookie value.
    pub(crate) fn verify(key: &CookieKey, value: &str) -> Option<Cookie> {
        Cookie::read(COOKIE_PREFIX, key, value)
    }

    /// A hand-off ticket for another node, with the same claims. It expires after [`Limits::pass_life`], or with the
    /// cookie if that is sooner.
    pub(crate) fn ticket(&self, key: &CookieKey, now: Timestamp, limits: &Limits) -> (String, Timestamp) {
        let expires = later(now, limits.pass_life).min(self.expires);
        let ticket = Cookie {
            expires,
            ..self.clone()
        };
        (ticket.encode(TICKET_PREFIX, key), expires)
    }

    /// Verifies a ticket and returns its claims as a cookie with the ticket's expiry.
    pub(crate) fn from_ticket(key: &CookieKey, value: &str) -> Option<Cookie> {
        Cookie::read(TICKET_PREFIX, key, value)
    }

    fn encode(&self, prefix: &str, key: &CookieKey) -> String {
        let Cookie {
            token,
            version,
            signed_in_at,
            expires,
        } = self;
        key.sign(&format!(
            "{prefix}.{token}.{version}.{}.{}",
            signed_in_at.unix_seconds, expires.unix_seconds
        ))
    }

    fn read(prefix: &str, key: &CookieKey, value: &str) -> Option<Cookie> {
        let parts: Vec<&str> = key.verify(value)?.split('.').collect();
        let [found, token, version, signed_in_at, expires] = parts[..] else {
            return None;
        };
        if found != prefix {
            return None;
        }
        let seconds = |text: &str| text.parse().ok().map(|unix_seconds| Timestamp { unix_seconds });
        Some(Cookie {
            token: token.to_owned(),
            version: version.parse().ok()?,
            signed_in_at: seconds(signed_in_at)?,
            expires: seconds(expires)?,
        })
    }
}

/// The request's session cookie and whether it is the `Secure` one. Over TLS, only the `Secure` one is accepted.
pub(crate) fn sent(headers: &HeaderMap, tls: bool) -> Option<(&str, bool)> {
    let all = headers.get_all(COOKIE).iter().filter_map(|header| header.to_str().ok());
    let pairs = all
        .flat_map(|header| header.split(';'))
        .filter_map(|pair| pair.trim().split_once('='));
    let mut ours = pairs.filter_map(|(name, value)| match name {
        SECURE => Some((value, true)),
        PLAIN if !tls => Some((value, false)),
        _ => None,
    });
    ours.next()
}

/// The `Set-Cookie` value, with a `Max-Age` of `seconds`.
pub(crate) fn set(value: &str, seconds: i64, secure: bool) -> Option<HeaderValue> {
    let (name, only_by_tls) = if secure { (SECURE, "; Secure") } else { (PLAIN, "") };
    let text = format!("{name}={value}; Path=/; Max-Age={seconds}; HttpOnly; SameSite=Strict{only_by_tls}");
    HeaderValue::from_str(&text).ok()
}

/// The `Set-Cookie` value that clears the cookie.
pub(crate) fn clear(secure: bool) -> Option<HeaderValue> {
    set("", 0, secure)
}

fn later(at: Timestamp, by: Duration) -> Timestamp {
    let seconds = i64::try_from(by.as_secs()).unwrap_or(i64::MAX);
    Timestamp {
        unix_seconds: at.unix_seconds.saturating_add(seconds),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(unix_seconds: i64) -> Timestamp {
        Timestamp { unix_seconds }
    }

    fn token(expires: i64) -> ApiToken {
        let mut token = ApiToken::default();
        token.metadata.name = "0123456789".to_owned();
        token.metadata.resource_version = 7;
        token.spec.expiration_timestamp = at(expires);
        token
    }

    fn limits() -> Limits {
        Limits {
            cookie_life: Duration::from_secs(100),
            cookie_longest: Duration::from_secs(250),
            pass_life: Duration::from_secs(10),
            ..Limits::default()
        }
    }

    #[test]
    fn cookie_round_trips_and_rejects_forgeries() {
        let key = CookieKey::from_secret(b"one");
        let cookie = Cookie::begin(&token(9_999), at(1_000), &limits());
        let value = cookie.signed(&key);
        assert_eq!(Cookie::verify(&key, &value), Some(cookie));
        assert_eq!(Cookie::verify(&CookieKey::from_secret(b"two"), &value), None);
        assert_eq!(Cookie::verify(&key, &value.replace(".1100.", ".9100.")), None);
        for text in ["gwc1", "gwc2.a.1.2.3", "gwc1.a.1.2", "gwc1.a.1.2.3.4", "gwc1.a.x.2.3"] {
            assert_eq!(Cookie::verify(&key, &key.sign(text)), None, "{text}");
        }
    }

    #[test]
    fn ticket_is_distinct_and_short_lived() {
        let (key, limits) = (CookieKey::from_secret(b"one"), limits());
        let cookie = Cookie::begin(&token(9_999), at(1_000), &limits);
        let (ticket, expires) = cookie.ticket(&key, at(1_000), &limits);
        assert_eq!(expires, at(1_010));
        assert_eq!(Cookie::verify(&key, &ticket), None);
        assert_eq!(Cookie::from_ticket(&key, &cookie.signed(&key)), None);
        let taken = Cookie::from_ticket(&key, &ticket).expect("a ticket");
        assert_eq!(
            (taken.token.as_str(), taken.signed_in_at, taken.expires),
            ("0123456789", at(1_000), at(1_010))
        );
        assert_eq!(
            cookie.ticket(&key, at(1_095), &limits).1,
            at(1_100),
            "capped by the cookie's expiry"
        );
    }

    #[test]
    fn expiry_is_capped_by_token_and_session() {
        let limits = limits();
        let long = token(9_999);
        let cookie = Cookie::begin(&long, at(1_000), &limits);
        assert_eq!(cookie.expires, at(1_100));
        assert_eq!(Cookie::begin(&token(1_050), at(1_000), &limits).expires, at(1_050));
        let renewed = cookie.renewed(&long, at(1_090), &limits);
        assert_eq!((renewed.signed_in_at, renewed.expires), (at(1_000), at(1_190)));
        assert_eq!(renewed.renewed(&long, at(1_180), &limits).expires, at(1_250));
        for (now, ageing) in [(1_000, false), (1_049, false), (1_050, true), (1_099, true)] {
            assert_eq!(cookie.needs_renewal(at(now), &limits), ageing, "{now}");
        }
    }

    #[test]
    fn tls_accepts_only_secure_cookie() {
        let mut headers = HeaderMap::new();
        headers.append(COOKIE, HeaderValue::from_static("a=b; guideway=plain"));
        assert_eq!(
            (sent(&headers, false), sent(&headers, true)),
            (Some(("plain", false)), None)
        );
        headers.append(COOKIE, HeaderValue::from_static("x; __Host-guideway=secure"));
        assert_eq!(sent(&headers, true), Some(("secure", true)));
        let set = |secure| set("v", 60, secure).expect("a header");
        assert_eq!(
            set(true),
            "__Host-guideway=v; Path=/; Max-Age=60; HttpOnly; SameSite=Strict; Secure"
        );
        assert_eq!(set(false), "guideway=v; Path=/; Max-Age=60; HttpOnly; SameSite=Strict");
    }
}
