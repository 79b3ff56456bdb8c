//! The dashboard's security headers. The CSP allows only its own files and requests to its own cluster.

use std::collections::BTreeSet;

use axum::http::{HeaderMap, HeaderValue, Uri};
use guideway_state::State;

/// Maximum failover origins in the CSP, which bounds the header's size. Other nodes must be opened manually.
const MAX_ORIGINS: usize = 32;

/// Headers sent with every file.
const FIXED: [(&str, &str); 5] = [
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "no-referrer"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("permissions-policy", "camera=(), geolocation=(), microphone=()"),
];

/// Sets the headers of one file. A page may send requests to its own node, and to these origins.
pub(super) fn secure(headers: &mut HeaderMap, others: &[String]) {
    for (name, value) in FIXED {
        headers.insert(name, HeaderValue::from_static(value));
    }
    let mut connect = "'self'".to_owned();
    for origin in others {
        connect.extend([" ", origin]);
    }
    let policy = format!(
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; font-src 'self'; connect-src {connect}; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    );
    if let Ok(policy) = HeaderValue::from_str(&policy) {
        headers.insert("content-security-policy", policy);
    }
}

/// Origins of the APIs of all members.
pub(super) fn origins(state: &State) -> Vec<String> {
    let urls = state.nodes().map(|(_, record)| record.facts.api_url.as_str());
    let origins: BTreeSet<String> = urls.filter_map(origin).collect();
    origins.into_iter().take(MAX_ORIGINS).collect()
}

/// A URL's scheme, host and port. Other characters are rejected, so that a node's URL cannot inject CSP directives.
fn origin(url: &str) -> Option<String> {
    let uri: Uri = url.parse().ok()?;
    let (scheme, authority) = (uri.scheme_str()?, uri.authority()?.as_str());
    let plain = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '.' | ':' | '-' | '[' | ']');
    let is_web = matches!(scheme, "http" | "https");
    (is_web && authority.chars().all(plain)).then(|| format!("{scheme}://{authority}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origin_rejects_unsafe_urls() {
        for (url, expected) in [
            ("https://10.0.0.1:7443", Some("https://10.0.0.1:7443")),
            ("https://box-1.example:7443/x?y", Some("https://box-1.example:7443")),
            ("http://[fd00::1]:7443/", Some("http://[fd00::1]:7443")),
            ("https://user@box:1", None),
            ("https://*", None),
            ("https://box;script-src", None),
            ("data://box", None),
            ("box:7443", None),
            ("", None),
        ] {
            assert_eq!(origin(url).as_deref(), expected, "{url}");
        }
    }

    #[test]
    fn csp_allows_only_own_cluster() {
        let mut headers = HeaderMap::new();
        secure(&mut headers, &["https://box-2:7443".to_owned()]);
        let policy = headers["content-security-policy"].to_str().expect("text");
        assert!(policy.starts_with("default-src 'none'; script-src 'self';"), "{policy}");
        assert!(policy.contains("connect-src 'self' https://box-2:7443;"), "{policy}");
        assert!(!policy.contains("unsafe"), "{policy}");
        assert_eq!(headers["x-content-type-options"], "nosniff");
    }
}
