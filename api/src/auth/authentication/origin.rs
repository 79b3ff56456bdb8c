//! Request origin checks for CSRF protection.
//!
//! Browsers attach cookies and client certificates automatically, so these prove identity but not intent. The
//! requesting page is identified by `Sec-Fetch-Site` (W3C Fetch Metadata) for TLS and loopback addresses, and by
//! `Origin` (RFC 6454) elsewhere. A page cannot forge either.
//!
//! `SameSite=Strict` is not enough, because other ports of the host are the same site. A double-submit token would not help
//! either, because those ports can set cookies.

use axum::http::header::{HOST, ORIGIN};
use axum::http::{HeaderMap, Uri};

/// The dashboard's CSRF header. A cross-origin page would need a CORS preflight to send it, which the API does not
/// serve.
pub(crate) const CSRF_HEADER: &str = "x-guideway-page";

/// The origin of the page that made a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    Same,
    Cross,
    /// The client is not a browser, or the user typed the URL.
    Unspecified,
}

impl Origin {
    /// Classifies a request by its headers.
    pub(crate) fn of(uri: &Uri, headers: &HeaderMap) -> Origin {
        let text = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or_default());
        match text("sec-fetch-site") {
            Some("same-origin") => return Origin::Same,
            Some("none") => return Origin::Unspecified,
            Some(_) => return Origin::Cross,
            None => {}
        }
        let Some(origin) = text(ORIGIN.as_str()) else {
            return Origin::Unspecified;
        };
        let host = uri
            .authority()
            .map(|authority| authority.as_str())
            .or(text(HOST.as_str()));
        let page = origin.split_once("://").map(|(_, authority)| authority);
        match (page, host) {
            (Some(page), Some(host)) if page.eq_ignore_ascii_case(host) => Origin::Same,
            _ => Origin::Cross,
        }
    }
}

/// Whether the browser used HTTPS, even if a local proxy terminated it.
pub(crate) fn is_https(headers: &HeaderMap) -> bool {
    headers
        .get(ORIGIN)
        .is_some_and(|origin| origin.as_bytes().starts_with(b"https://"))
}

/// Whether the request has the dashboard's CSRF header.
pub(crate) fn has_csrf_header(headers: &HeaderMap) -> bool {
    headers.get(CSRF_HEADER).is_some_and(|value| !value.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn origin(headers: &[(&'static str, &str)]) -> Origin {
        let mut map = HeaderMap::new();
        for (name, value) in headers {
            map.insert(*name, value.parse().expect("a value"));
        }
        Origin::of(&Uri::from_static("/api"), &map)
    }

    #[test]
    fn sec_fetch_site_overrides_origin() {
        let own = ("origin", "https://box-1:7443");
        let host = ("host", "box-1:7443");
        for (headers, expected) in [
            (vec![], Origin::Unspecified),
            (vec![host], Origin::Unspecified),
            (vec![("sec-fetch-site", "none")], Origin::Unspecified),
            (
                vec![("sec-fetch-site", "same-origin"), ("origin", "https://proxy")],
                Origin::Same,
            ),
            (vec![("sec-fetch-site", "same-site"), own, host], Origin::Cross),
            (vec![("sec-fetch-site", "cross-site")], Origin::Cross),
            (vec![("sec-fetch-site", "new-word"), own, host], Origin::Cross),
            (vec![own, host], Origin::Same),
            (vec![own, ("host", "BOX-1:7443")], Origin::Same),
            (vec![own, ("host", "box-1")], Origin::Cross),
            (vec![own, ("host", "box-1:7444")], Origin::Cross),
            (vec![("origin", "https://box-1:7443.evil.test"), host], Origin::Cross),
            (vec![("origin", "null"), host], Origin::Cross),
            (vec![own], Origin::Cross),
        ] {
            assert_eq!(origin(&headers), expected, "{headers:?}");
        }
    }

    #[test]
    fn origin_is_compared_with_http2_authority() {
        let mut headers = HeaderMap::new();
        headers.insert(ORIGIN, "https://box-1:7443".parse().expect("a value"));
        let classify = |uri: &'static str| Origin::of(&Uri::from_static(uri), &headers);
        assert_eq!(classify("https://box-1:7443/api"), Origin::Same);
        assert_eq!(classify("https://box-2:7443/api"), Origin::Cross);
    }
}
