//! The files of the dashboard: who gets them, and what browsers are told they may do. They hold with and without a dashboard
//! in the binary.

use std::sync::Arc;

use guideway_api::{Limits, has_dashboard};
use guideway_identity::ApiToken;
use hyper::Method;

use super::client::{Answer, Client};
use crate::cluster::{MemoryCluster, Server};

const OWN: (&str, &str) = ("sec-fetch-site", "same-origin");

async fn get(server: &Server, path: &str, headers: &[(&str, &str)]) -> Answer {
    Client::anonymous(server.address)
        .send(Method::GET, path, headers, "")
        .await
}

fn policy(answer: &Answer) -> &str {
    answer.headers["content-security-policy"].to_str().expect("text")
}

#[tokio::test]
async fn anyone_gets_the_page_and_it_may_do_little() {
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
async fn what_the_page_names_is_there_and_compressed_for_those_who_take_it() {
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
async fn where_the_other_nodes_are_is_told_to_who_has_signed_in() {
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
    let signed_in = client.send(Method::POST, "/sign-in", &[OWN], "").await;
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
    // Looking at the page is no failed sign-in, however often.
    for _ in 0..40 {
        assert_eq!(
            get(&server, "/ui/", &[("cookie", "guideway=nonsense")]).await.status,
            200
        );
    }
    client.get("/sign-in").await.expect(200);
}
