//! Serves the dashboard's files, which `build.rs` embeds. They need no authentication: they hold no secrets, and are
//! needed to sign in.

mod headers;

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::http::header::{ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_TYPE, LOCATION, VARY};
use axum::http::{HeaderMap, HeaderValue, Response, StatusCode};
use axum::response::IntoResponse;
use bytes::Bytes;

use crate::auth::login;
use crate::auth::login::UI_PATH;
use crate::context::Server;
use crate::http::status::Status;
use crate::request::caller::Peer;

const INDEX: &str = "index.html";
/// Files under this prefix have content-hashed names, so browsers may cache them forever.
const IMMUTABLE_PREFIX: &str = "assets/";

/// One file of the dashboard.
struct File {
    /// Path below [`UI_PATH`].
    name: &'static str,
    content_type: &'static str,
    bytes: &'static [u8],
    /// The precompressed version, if there is one.
    gzip: Option<&'static [u8]>,
}

static FILES: &[File] = include!(concat!(env!("OUT_DIR"), "/dashboard.rs"));

/// The placeholder page of a binary without the dashboard.
static MISSING: File = File {
    name: INDEX,
    content_type: "text/html; charset=utf-8",
    bytes: include_bytes!("ui/missing.html"),
    gzip: None,
};

/// Whether this binary embeds the dashboard.
pub fn has_dashboard() -> bool {
    find(INDEX).is_some()
}

/// Redirects `/ui` to `/ui/`.
pub(crate) async fn redirect() -> Response<Body> {
    let location = [(LOCATION, HeaderValue::from_static(UI_PATH))];
    (StatusCode::PERMANENT_REDIRECT, location).into_response()
}

/// Serves `index.html`.
pub(crate) async fn page(State(server): State<Arc<Server>>, request: Request) -> Response<Body> {
    let (head, _body) = request.into_parts();
    // Only signed-in users may learn the other nodes' addresses.
    let signed_in = login::has_valid_cookie(&server, head.extensions.get::<Peer>(), &head.headers);
    let others = match signed_in {
        true => headers::origins(&server.cluster.watch().borrow().state),
        false => Vec::new(),
    };
    let index = find(INDEX).unwrap_or(&MISSING);
    let mut response = file_response(index, &head.headers);
    headers::secure(response.headers_mut(), &others);
    response
}

/// Serves a static asset.
pub(crate) async fn file(Path(name): Path<String>, headers: HeaderMap) -> Response<Body> {
    let Some(file) = find(&name) else {
        return Status::no_such_path(format!(
            "the dashboard has no file {name:?}; open {UI_PATH}, or reload the page if it is from another version"
        ))
        .into_response();
    };
    let mut response = file_response(file, &headers);
    headers::secure(response.headers_mut(), &[]);
    response
}

fn find(name: &str) -> Option<&'static File> {
    FILES.iter().find(|file| file.name == name)
}

fn file_response(file: &File, headers: &HeaderMap) -> Response<Body> {
    let gzip = file.gzip.filter(|_| accepts_gzip(headers));
    let mut response = Response::new(Body::from(Bytes::from_static(gzip.unwrap_or(file.bytes))));
    let cache_control = match file.name.starts_with(IMMUTABLE_PREFIX) {
        true => "public, max-age=31536000, immutable",
        false => "no-cache",
    };
    let set = response.headers_mut();
    set.insert(CONTENT_TYPE, HeaderValue::from_static(file.content_type));
    set.insert(CACHE_CONTROL, HeaderValue::from_static(cache_control));
    set.insert(VARY, HeaderValue::from_static("Accept-Encoding"));
    if gzip.is_some() {
        set.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    response
}

/// Whether `Accept-Encoding` names gzip, and not with a quality of zero (RFC 9110, section 12.5.3).
fn accepts_gzip(headers: &HeaderMap) -> bool {
    let values = headers.get_all(ACCEPT_ENCODING).iter();
    let mut codings = values
        .filter_map(|value| value.to_str().ok())
        .flat_map(|text| text.split(','));
    codings.any(|coding| {
        let mut parts = coding.split(';').map(str::trim);
        let named = parts.next().is_some_and(|name| name.eq_ignore_ascii_case("gzip"));
        let refused = parts.any(|part| part.strip_prefix("q=").is_some_and(is_zero));
        named && !refused
    })
}

fn is_zero(quality: &str) -> bool {
    quality.chars().all(|digit| matches!(digit, '0' | '.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accept_encoding_selects_gzip() {
        for (accepted, expected) in [
            (None, false),
            (Some("br"), false),
            (Some("gzip"), true),
            (Some("br, GZIP;q=0.5"), true),
            (Some("gzip;q=0"), false),
            (Some("gzip; q=0.000, br"), false),
            (Some("xgzip"), false),
        ] {
            let mut headers = HeaderMap::new();
            if let Some(accepted) = accepted {
                headers.insert(ACCEPT_ENCODING, HeaderValue::from_static(accepted));
            }
            assert_eq!(accepts_gzip(&headers), expected, "{accepted:?}");
        }
    }

    #[test]
    fn only_hashed_assets_are_cached() {
        for (name, expected) in [
            ("assets/page-1a2b.js", "public, max-age=31536000, immutable"),
            (INDEX, "no-cache"),
        ] {
            let file = File { name, ..MISSING };
            assert_eq!(
                file_response(&file, &HeaderMap::new()).headers()[CACHE_CONTROL],
                expected,
                "{name}"
            );
        }
    }
}
