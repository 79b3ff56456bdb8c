//! `/version`, `/healthz`, `/livez` and `/readyz`.

use std::fmt::Write;

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderValue, Response, StatusCode};
use serde_json::{Value, json};

use crate::ports::ReadinessCheck;

/// Kubernetes minor version whose API this one follows; clients choose their behaviour by it. `kubectl version` warns
/// if its own differs by more than one, so this is the version of the tests' kubectl, in `scripts/kubectl/go.mod`.
const MINOR: &str = "38";

/// `GET /version`. Clients parse `gitVersion` as a semantic version.
pub(crate) fn version(own: &str) -> Value {
    json!({
        "major": "1",
        "minor": MINOR,
        "gitVersion": format!("v1.{MINOR}.0+guideway-{}", own.replace('+', ".")),
        "gitCommit": "",
        "gitTreeState": "",
        "buildDate": "",
        "goVersion": "",
        "compiler": "rustc",
        "platform": format!("{}/{}", std::env::consts::OS, std::env::consts::ARCH),
    })
}

/// Fails the check of the listeners if it passes with a remark.
pub(crate) fn make_strict(check: &mut ReadinessCheck) {
    if let (ReadinessCheck::LISTENERS, Ok(remark)) = (check.name, &check.result)
        && !remark.is_empty()
    {
        check.result = Err(remark.clone());
    }
}

/// Returns `ok`, or one line per check if any fails or `verbose` is set.
pub(crate) fn report(name: &str, checks: &[ReadinessCheck], verbose: bool) -> Response<Body> {
    let healthy = checks.iter().all(|check| check.result.is_ok());
    let mut text = String::new();
    if verbose || !healthy {
        for check in checks {
            let line = match &check.result {
                Ok(details) if details.is_empty() => format!("[+]{} ok\n", check.name),
                Ok(details) => format!("[+]{} ok: {details}\n", check.name),
                Err(waits_for) => format!("[-]{} failed: {waits_for}\n", check.name),
            };
            text.push_str(&line);
        }
        let verdict = if healthy { "passed" } else { "failed" };
        // Writing to a string cannot fail.
        let _infallible = writeln!(text, "{name} check {verdict}").is_err();
    } else {
        text.push_str("ok");
    }
    let mut response = Response::new(Body::from(text));
    if !healthy {
        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    }
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    response
}
