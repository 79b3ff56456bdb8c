//! The dashboard's files and security headers. These tests pass with or without an embedded dashboard.

use std::sync::Arc;

use guideway_api::{Limits, has_dashboard};
use guideway_identity::ApiToken;
use hyper::Method;

use super::client::{Client, Response};
use crate::cluster::{MemoryCluster, Server};

const SAME_ORIGIN: (&str, &str) = ("sec-fetch-site", "same-origin");

async fn get(server: &Server, path: &str, headers: &[(&str, &str)]) -> Response {
    Client::anonymous(server.address)
        .send(Method::GET, path, headers, "")
        .await
}

fn policy(response: &Response) -> &str {
    response.headers["content-security-policy"].to_str().expect("text")
}

#[tokio::test]
async fn index_is_public_with_strict_csp() {
    let server = Server::start().await;
    let page = get(&server, "/ui/", &[]).await;
    assert_eq!(page.status, 200);
    assert_eq!(page.headers["content-type"], "text/html; charset=utf-8");
    assert_eq!(page.headers["cache-control"], "no-cache");
    assert_eq!(page.headers["x-content-type-options"], "nosniff");
    assert_eq!(page.text.contains("make ui"), !has_dashboard(), "{}", page.text);
    assert!(
        policy(&page).starts_with("default-src 'none'; script-src 'self'"),
        "{}",
        policy(&page)
    );
    assert!(policy(&page).contains("frame-ancestors 'none'"), "{}", policy(&page));
    let bare = get(&server, "/ui", &[]).await;
    assert_eq!(
        (bare.status.as_u16(), &bare.headers["location"]),
        (308, &"/ui/".parse().expect("text"))
    );
    for path in ["/ui/no-such-file.js", "/ui/../backup", "/ui/%2e%2e/backup"] {
        let missing = get(&server, path, &[]).await;
        assert!(
            matches!(missing.status.as_u16(), 401 | 404),
            "{path}: {}",
            missing.status
        );
    }
    Client::anonymous(server.address)
        .send(Method::POST, "/ui/", &[], "")
        .await
        .expect(405);
}

#[tokio::test]
async fn referenced_assets_are_served_and_cacheable() {
    let server = Server::start().await;
    let page = get(&server, "/ui/", &[]).await;
    let names: Vec<&str> = page
        .text
        .split('"')
        .filter(|part| part.starts_with("/ui/assets/"))
        .collect();
    assert_eq!(names.is_empty(), !has_dashboard(), "{}", page.text);
    for name in names {
        let plain = get(&server, name, &[]).await;
        assert_eq!(plain.status, 200, "{name}");
        assert_eq!(plain.headers["cache-control"], "public, max-age=31536000, immutable");
        assert!(!plain.headers.contains_key("content-encoding"), "{name}");
    }
}

#[tokio::test]
async fn node_origins_require_sign_in() {
    let cluster = Arc::new(MemoryCluster::new());
    let token = ApiToken::create().expect("random bytes");
    cluster.token(&token, "jane", &["system:masters"], "2999-01-01T00:00:00Z");
    let server = Server::serving(Arc::clone(&cluster), Limits::default()).await;
    let urls: Vec<String> = cluster
        .state()
        .nodes()
        .map(|(_, record)| record.facts.api_url.clone())
        .collect();
    let client = Client::signed_in(server.address, &token);
    let signed_in = client.send(Method::POST, "/sign-in", &[SAME_ORIGIN], "").await;
    let set = signed_in.headers["set-cookie"].to_str().expect("text");
    let cookie = set.split(';').next().expect("a part");
    let known = get(&server, "/ui/", &[("cookie", cookie)]).await;
    let unknown = get(&server, "/ui/", &[("cookie", "guideway=nonsense")]).await;
    assert!(!urls.is_empty());
    for url in urls {
        assert!(policy(&known).contains(url.trim_end_matches('/')), "{}", policy(&known));
        assert!(
            !policy(&unknown).contains(url.trim_end_matches('/')),
            "{}",
            policy(&unknown)
        );
    }
    // Loading the page with a bad cookie does not count as a failed sign-in.
    for _ in 0..40 {
        assert_eq!(
            get(&server, "/ui/", &[("cookie", "guideway=nonsense")]).await.status,
            200
        );
    }
    client.get("/sign-in").await.expect(200);
}
