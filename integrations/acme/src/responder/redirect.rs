//! Redirects an HTTP request to HTTPS.

use std::net::Ipv6Addr;
use std::time::Duration;

use http_body_util::Full;
use hyper::header::{HOST, HeaderValue, LOCATION};
use hyper::http::uri::Authority;
use hyper::{Request, Response, StatusCode};
use tokio::net::TcpStream;

/// Answers one request with 308, or with 400 if it has no usable host. Its head has `timeout` to arrive, and at most `head_bytes`.
pub async fn redirect(stream: TcpStream, timeout: Duration, head_bytes: usize) {
    let served = super::serve_once(stream, head_bytes, |request| {
        let mut response = Response::new(Full::default());
        match location(request) {
            Some(location) => {
                *response.status_mut() = StatusCode::PERMANENT_REDIRECT;
                response.headers_mut().insert(LOCATION, location);
            }
            None => *response.status_mut() = StatusCode::BAD_REQUEST,
        }
        response
    });
    if let Ok(Err(error)) = tokio::time::timeout(timeout, Box::pin(served)).await {
        tracing::trace!(%error, "failed to redirect a client");
    }
}

/// The request's URL with the scheme `https` and its default port.
fn location<B>(request: &Request<B>) -> Option<HeaderValue> {
    let mut hosts = request.headers().get_all(HOST).iter();
    let (Some(host), None) = (hosts.next(), hosts.next()) else {
        return None;
    };
    // RFC 9112, section 3.2.2: the authority of an absolute target takes precedence.
    let authority = match request.uri().authority() {
        Some(authority) => authority.clone(),
        None => Authority::try_from(host.as_bytes()).ok()?,
    };
    let host = authority.host();
    let port = authority.as_str().strip_prefix(host)?;
    let has_valid_port = port.is_empty() || authority.port_u16().is_some();
    let target = request.uri().path_and_query()?.as_str();
    if !is_host(host) || !has_valid_port || authority.as_str().contains('@') || !target.starts_with('/') {
        return None;
    }
    HeaderValue::try_from(format!("https://{host}{target}")).ok()
}

fn is_host(text: &str) -> bool {
    match text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        None => {
            !text.is_empty()
                && text
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn location_has_the_host_path_and_query_of_a_valid_request() {
        let cases: [(&str, &[&str], Option<&str>); 11] = [
            (
                "/a/b?c=%0d%0a",
                &["Shop.example:80"],
                Some("https://Shop.example/a/b?c=%0d%0a"),
            ),
            (
                "//other.example",
                &["shop.example"],
                Some("https://shop.example//other.example"),
            ),
            ("/", &["[2001:db8::1]:8080"], Some("https://[2001:db8::1]/")),
            ("http://a.example/x", &["b.example"], Some("https://a.example/x")),
            ("/", &[], None),
            ("/", &["a.example", "b.example"], None),
            ("/", &[""], None),
            ("/", &["a.example@b.example"], None),
            ("/", &["a.example/b"], None),
            ("/", &["a.example:http"], None),
            ("*", &["a.example"], None),
        ];
        for (target, hosts, expected) in cases {
            let request = (hosts.iter()).fold(Request::get(target), |request, host| request.header(HOST, *host));
            let found = location(&request.body(()).expect("a request"));
            assert_eq!(
                found.as_ref().and_then(|value| value.to_str().ok()),
                expected,
                "{target} {hosts:?}"
            );
        }
    }
}
