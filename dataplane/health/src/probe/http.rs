//! HTTP/1.1 probes (RFC 9112).

pub(super) mod response;

use guideway_plan::health::HttpProbe;

use self::response::{Parsed, Response};
use super::send_expect::read_more;
use super::{Context, Failure, Stream, find, write};

/// Sends one request, and reads until the response decides the probe.
pub(super) async fn run(cx: Context<'_>, stream: &mut dyn Stream, probe: &HttpProbe) -> Result<(), Failure> {
    let target = cx.target;
    write(stream, target, &request(cx, probe)?).await?;
    let mut received = Vec::new();
    loop {
        // Scripts that exit without reading the request reset the connection, so any end is the end of the response.
        let end = read_more(stream, target, &mut received).await.err();
        let response = match response::parse(&received, &probe.statuses) {
            Parsed::Invalid => return Err(Failure::NotHttp { target }),
            Parsed::Partial => match end {
                Some(failure) => return Err(failure),
                None => continue,
            },
            Parsed::Response(response) => response,
        };
        if probe.statuses.binary_search(&response.status).is_err() {
            let status = response.status;
            return Err(Failure::Status { target, status });
        }
        if !response.has_head && end.is_none() {
            continue;
        }
        let is_whole = response.is_complete || probe.method == "HEAD" || end.is_some();
        if judge(cx, probe, &response, is_whole)? && find(&response.body, &probe.body).is_some() {
            return Ok(());
        }
        if let Some(failure) = end {
            return Err(failure);
        }
    }
}

/// Whether the body meets every expectation; `false` if more of it is needed.
fn judge(cx: Context<'_>, probe: &HttpProbe, response: &Response, is_whole: bool) -> Result<bool, Failure> {
    let mut is_met = true;
    for (index, expectation) in probe.expect.iter().enumerate() {
        match (expectation.pattern.is_in(&response.body), expectation.invert, is_whole) {
            (true, false, _) | (false, true, true) => {}
            (true, true, _) | (false, false, true) => {
                return Err(Failure::Body {
                    target: cx.target,
                    index,
                });
            }
            (false, _, false) => is_met = false,
        }
    }
    match &probe.md5 {
        Some(expected) if is_whole => {
            let (target, found) = (cx.target, format!("{:x}", md5::compute(&response.body)));
            (found == *expected)
                .then_some(is_met)
                .ok_or(Failure::Digest { target, found })
        }
        Some(_) => Ok(false),
        None => Ok(is_met),
    }
}

fn request(cx: Context<'_>, probe: &HttpProbe) -> Result<Vec<u8>, Failure> {
    let HttpProbe { method, path, .. } = probe;
    let host = cx.authority(probe.hostname.as_deref());
    let mut request = format!("{method} {path} HTTP/1.1\r\nHost: {host}\r\n").into_bytes();
    let mut add = |name: &str, value: &[u8]| request.extend([name.as_bytes(), b": ", value, b"\r\n"].concat());
    for (name, value) in [
        ("User-Agent", "guideway-health"),
        ("Accept", "*/*"),
        ("Connection", "close"),
    ] {
        if !probe.headers.iter().any(|(own, _)| own.eq_ignore_ascii_case(name)) {
            add(name, value.as_bytes());
        }
    }
    for (name, value) in &probe.headers {
        let value = cx.credentials.bytes(value).trim_ascii();
        if value.iter().any(|byte| byte.is_ascii_control() && *byte != b'\t') {
            return Err(Failure::HeaderValue { name: name.clone() });
        }
        add(name, value);
    }
    let body = probe.request_body.as_ref().map(|body| cx.credentials.bytes(body));
    if let Some(body) = body {
        add("Content-Length", body.len().to_string().as_bytes());
    }
    request.extend(b"\r\n");
    request.extend(body.unwrap_or_default());
    Ok(request)
}
