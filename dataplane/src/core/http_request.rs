//! Reads the head of a connection's first HTTP/1 request, for its host and for a redirect (RFC 9112).

use std::net::Ipv6Addr;
use std::sync::Arc;

use httparse::{EMPTY_HEADER, Status};

use crate::core::client_hello::{HELLO_BYTES, hostname};

/// A request with more header fields is refused. Apache's and hyper's limit is 100.
const MAX_HEADERS: usize = 256;

/// The answer to a request that cannot be read or redirected.
pub const BAD_REQUEST: &[u8] = b"HTTP/1.1 400 Bad Request\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";

/// The fields of a request that select its route, or make its redirect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Request<'a> {
    /// Without the port; `None` if the request names no host.
    host: Option<&'a str>,
    /// The path and the query, or else `*`.
    target: &'a str,
}

/// The bytes are no request, its host is invalid or ambiguous, or its head exceeds [`HELLO_BYTES`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BadRequest;

impl<'a> Request<'a> {
    /// Reads all that a client has sent; `None` means incomplete. The first `known` bytes were incomplete before.
    pub fn parse(bytes: &'a [u8], known: usize) -> Result<Option<Request<'a>>, BadRequest> {
        let head = bytes.get(..HELLO_BYTES).unwrap_or(bytes);
        // Parsing again after each byte would take quadratic time.
        let new = head.get(known.saturating_sub(2)..).unwrap_or_default();
        let may_end = new.windows(2).any(|pair| pair == b"\n\n") || new.windows(3).any(|three| three == b"\n\r\n");
        // The parser skips empty lines before a request, and those would look like its end.
        let request = match head.get(..4).is_some_and(|start| start.trim_ascii().is_empty()) {
            true => return Err(BadRequest),
            false if known == 0 || may_end => Request::parse_head(head)?,
            false => None,
        };
        match request {
            None if bytes.len() > HELLO_BYTES => Err(BadRequest),
            request => Ok(request),
        }
    }

    fn parse_head(head: &'a [u8]) -> Result<Option<Request<'a>>, BadRequest> {
        let mut headers = [EMPTY_HEADER; MAX_HEADERS];
        let mut parsed = httparse::Request::new(&mut headers);
        let (Status::Complete(_), Some(target)) = (parsed.parse(head).map_err(|_| BadRequest)?, parsed.path) else {
            return Ok(None);
        };
        let mut hosts = parsed
            .headers
            .iter()
            .filter(|header| header.name.eq_ignore_ascii_case("host"));
        let (host, None) = (hosts.next(), hosts.next()) else {
            return Err(BadRequest);
        };
        let host = host
            .map(|header| str::from_utf8(header.value))
            .transpose()
            .map_err(|_| BadRequest)?;
        // Section 3.2.2: the authority of an absolute target takes precedence.
        let (authority, target) = match target.split_once("://").filter(|_| !target.starts_with('/')) {
            Some((_, rest)) => {
                let (authority, target) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
                (Some(authority), target)
            }
            None => (host.filter(|host| !host.is_empty()), target),
        };
        let host = authority.map(|text| host_of(text).ok_or(BadRequest)).transpose()?;
        Ok(Some(Request { host, target }))
    }

    /// The host as routes match it.
    pub fn name(&self) -> Option<Arc<str>> {
        self.host.map(hostname)
    }

    /// A response that sends the client to the same URL with the scheme `https` and its default port.
    pub fn redirect(&self) -> Result<Vec<u8>, BadRequest> {
        let (host, target) = (self.host.ok_or(BadRequest)?, self.target);
        if !target.is_empty() && !target.starts_with(['/', '?']) {
            return Err(BadRequest);
        }
        let response = format!(
            "HTTP/1.1 308 Permanent Redirect\r\nlocation: https://{host}{target}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n"
        );
        Ok(response.into_bytes())
    }
}

/// The host of `HOST[:PORT]`, if both are valid.
fn host_of(authority: &str) -> Option<&str> {
    let (host, port) = match authority.rsplit_once(':') {
        Some((host, port)) if !authority.ends_with(']') => (host, port),
        _ => (authority, ""),
    };
    let is_valid = match host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        None => {
            (1..=254).contains(&host.len())
                && host
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
        }
    };
    (is_valid && (port.is_empty() || port.parse::<u16>().is_ok())).then_some(host)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn location(target: &str, hosts: &[&str]) -> Option<String> {
        let hosts = String::from_iter(hosts.iter().map(|host| format!("Host: {host}\r\n")));
        let head = format!("GET {target} HTTP/1.1\r\n{hosts}\r\n");
        let response = Request::parse(head.as_bytes(), 0)
            .ok()?
            .expect("a whole head")
            .redirect()
            .ok()?;
        let response = String::from_utf8(response).unwrap();
        response
            .lines()
            .find_map(|line| Some(line.strip_prefix("location: ")?.to_owned()))
    }

    #[test]
    fn location_has_the_host_path_and_query_of_a_valid_request() {
        let cases: [(&str, &[&str], Option<&str>); 12] = [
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
            (
                "/?to=http://b.example/",
                &["a.example"],
                Some("https://a.example/?to=http://b.example/"),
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
            assert_eq!(location(target, hosts).as_deref(), expected, "{target} {hosts:?}");
        }
    }

    #[test]
    fn the_name_does_not_depend_on_how_the_head_is_split() {
        for head in [
            "POST / HTTP/1.1\r\nhOsT: Shop.Example.:8080\r\n\r\n",
            "\r\nGET / HTTP/1.0\nHost: shop.example\n\n",
        ] {
            let head = head.as_bytes();
            for known in 0..head.len() {
                assert_eq!(
                    Request::parse(&head[..known], known.saturating_sub(1)),
                    Ok(None),
                    "{known}"
                );
                let request = Request::parse(head, known).unwrap().expect("a whole head");
                assert_eq!(request.name().as_deref(), Some("shop.example"));
            }
        }
    }

    #[test]
    fn other_protocols_and_long_heads_are_refused() {
        assert_eq!(Request::parse(&[22, 3, 1, 2, 0], 0), Err(BadRequest));
        assert_eq!(Request::parse(b"\r\n\r\n\r\n", 4), Err(BadRequest));
        let mut head = b"GET / HTTP/1.1\r\nCookie: ".to_vec();
        head.resize(HELLO_BYTES, b'a');
        assert_eq!(Request::parse(&head, 0), Ok(None));
        head.extend(b"\r\n\r\n");
        assert_eq!(Request::parse(&head, HELLO_BYTES), Err(BadRequest));
    }
}
