//! Dashboard sign-in: cookie validity across nodes, expiry and CSRF protection.

use std::sync::Arc;
use std::time::Duration;

use guideway_api::Limits;
use guideway_identity::{ApiToken, CookieKey};
use hyper::Method;
use serde_json::{Value, json};

use super::audit::{audited, lines};
use super::client::{Client, Response};
use crate::cluster::{MemoryCluster, Server};

const PATH: &str = "/sign-in";
const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const TOKENS: &str = "/apis/guideway.dev/v1alpha1/apitokens";
const CSRF: (&str, &str) = ("x-guideway-page", "dashboard");
const SAME_ORIGIN: (&str, &str) = ("sec-fetch-site", "same-origin");

/// Two nodes of one cluster, and a superuser token.
async fn nodes(limits: Limits) -> ([Server; 2], ApiToken) {
    let cluster = Arc::new(MemoryCluster::new());
    let token = ApiToken::create().expect("random bytes");
    cluster.token(&token, "jane", &["system:masters"], "2999-01-01T00:00:00Z");
    let nodes = [
        Server::serving(Arc::clone(&cluster), limits.clone()).await,
        Server::serving(cluster, limits).await,
    ];
    (nodes, token)
}

async fn sign_in(server: &Server, token: &ApiToken) -> Response {
    let client = Client::signed_in(server.address, token);
    client.send(Method::POST, PATH, &[SAME_ORIGIN], "").await
}

/// `name=value` of the cookie that a response sets.
fn cookie(response: &Response) -> String {
    let set = response.headers["set-cookie"].to_str().expect("text");
    set.split(';').next().expect("a part").to_owned()
}

async fn get(server: &Server, path: &str, cookie: &str) -> Response {
    let browser = Client::anonymous(server.address);
    browser
        .send(Method::GET, path, &[("cookie", cookie), SAME_ORIGIN], "")
        .await
}

fn map(name: &str) -> String {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}}).to_string()
}

#[tokio::test]
async fn cookie_is_valid_on_every_node() {
    let ([one, two], token) = nodes(Limits::default()).await;
    let response = sign_in(&one, &token).await;
    let body = response.expect(200);
    assert_eq!(body["user"], "jane");
    assert_eq!(body["groups"], json!(["system:masters", "system:authenticated"]));
    assert_eq!(body["token"], token.id());
    assert_eq!(response.headers["cache-control"], "no-store");
    let set = response.headers["set-cookie"].to_str().expect("text");
    assert!(
        set.ends_with("; Path=/; Max-Age=900; HttpOnly; SameSite=Strict"),
        "{set}"
    );
    let secret = token.text().rsplit('_').next().expect("a secret").to_owned();
    assert!(!set.contains(&secret), "the cookie does not hold the token");
    let cookie = cookie(&response);
    for server in [&one, &two] {
        get(server, MAPS, &cookie).await.expect(200);
        let shown = get(server, PATH, &cookie).await;
        assert_eq!(shown.expect(200)["user"], "jane");
        assert!(shown.headers.contains_key("set-cookie"), "it is renewed");
    }
    // A bearer token can also query the current user, but gets no cookie.
    let shown = Client::signed_in(one.address, &token).get(PATH).await;
    assert_eq!(shown.expect(200)["user"], "jane");
    assert!(!shown.headers.contains_key("set-cookie"));
    Client::anonymous(one.address).get(PATH).await.expect(401);
}

#[tokio::test]
async fn cookie_writes_require_csrf_headers() {
    let ([server, _], token) = nodes(Limits::default()).await;
    let cookie = cookie(&sign_in(&server, &token).await);
    let host = server.address.to_string();
    let (own_origin, json) = (format!("http://{host}"), ("content-type", "application/json"));
    let browser = Client::anonymous(server.address);
    let refused: [&[(&str, &str)]; 6] = [
        &[],
        &[CSRF],
        &[SAME_ORIGIN],
        &[CSRF, ("sec-fetch-site", "same-site")],
        &[CSRF, ("sec-fetch-site", "cross-site"), ("origin", &own_origin)],
        &[CSRF, ("origin", "http://127.0.0.1:1")],
    ];
    for headers in refused {
        let all = [headers, &[("cookie", &cookie), json]].concat();
        let response = browser.send(Method::POST, MAPS, &all, map("m")).await;
        response.expect(403);
    }
    let root = Client::new(server.address);
    let list = root.get(MAPS).await.expect(200);
    assert_eq!(list["items"], json!([]), "nothing was written");
    let taken: [(&str, &[(&str, &str)]); 2] = [("a", &[CSRF, SAME_ORIGIN]), ("b", &[CSRF, ("origin", &own_origin)])];
    for (name, headers) in taken {
        let all = [headers, &[("cookie", &cookie), json]].concat();
        let response = browser.send(Method::POST, MAPS, &all, map(name)).await;
        response.expect(201);
    }
    // Reads are allowed from the same origin, and without origin headers.
    for (headers, code) in [
        (&[][..], 200),
        (&[SAME_ORIGIN][..], 200),
        (&[("sec-fetch-site", "none")][..], 200),
        (&[("sec-fetch-site", "same-site")][..], 403),
        (&[("origin", "null")][..], 403),
    ] {
        let all = [headers, &[("cookie", cookie.as_str())]].concat();
        assert_eq!(
            browser.send(Method::GET, MAPS, &all, "").await.status,
            code,
            "{headers:?}"
        );
    }
    // Bearer tokens are exempt from CSRF checks.
    let client = Client::signed_in(server.address, &token);
    client
        .send(Method::POST, MAPS, &[json, ("sec-fetch-site", "cross-site")], map("c"))
        .await
        .expect(201);
    // Cross-origin sign-in is still rejected.
    let foreign = [("sec-fetch-site", "cross-site")];
    client.send(Method::POST, PATH, &foreign, "").await.expect(403);
}

#[tokio::test]
async fn revoking_token_invalidates_and_clears_cookie() {
    let ([one, two], token) = nodes(Limits::default()).await;
    let cookie = cookie(&sign_in(&one, &token).await);
    let root = Client::new(two.address);
    root.delete(&format!("{TOKENS}/{}", token.id())).await.expect(200);
    for server in [&one, &two] {
        let response = get(server, MAPS, &cookie).await;
        response.expect(401);
        let set = response.headers["set-cookie"].to_str().expect("text");
        assert!(set.starts_with("guideway=; ") && set.contains("Max-Age=0"), "{set}");
    }
    sign_in(&one, &token).await.expect(401);
}

#[tokio::test]
async fn expired_cookie_is_rejected() {
    let limits = Limits {
        cookie_life: Duration::ZERO,
        ..Limits::default()
    };
    let ([server, _], token) = nodes(limits).await;
    let cookie = cookie(&sign_in(&server, &token).await);
    get(&server, MAPS, &cookie).await.expect(401);
}

#[tokio::test]
async fn cookie_is_renewed_while_in_use() {
    // The session limit is half the cookie lifetime, so renewal is due immediately.
    let limits = Limits {
        cookie_life: Duration::from_secs(3600),
        cookie_longest: Duration::from_secs(1800),
        ..Limits::default()
    };
    let ([ageing, _], token) = nodes(limits).await;
    let old = cookie(&sign_in(&ageing, &token).await);
    // Renewal cannot extend it, so no cookie is set.
    let response = get(&ageing, MAPS, &old).await;
    assert!(!response.headers.contains_key("set-cookie"));
    // A node with longer limits renews the same cookie.
    let longer = Limits {
        cookie_life: Duration::from_secs(24 * 3600),
        cookie_longest: Duration::from_secs(48 * 3600),
        ..Limits::default()
    };
    let server = Server::serving(Arc::clone(&ageing.cluster), longer).await;
    let response = get(&server, MAPS, &old).await;
    response.expect(200);
    let newer = cookie(&response);
    assert_ne!(newer, old);
    let response = get(&server, MAPS, &newer).await;
    response.expect(200);
    assert!(
        !response.headers.contains_key("set-cookie"),
        "a fresh cookie is not renewed"
    );
}

#[tokio::test]
async fn sign_out_revokes_cookies_but_not_token() {
    let ([one, two], token) = nodes(Limits::default()).await;
    let first = cookie(&sign_in(&one, &token).await);
    let second = cookie(&sign_in(&two, &token).await);
    let browser = Client::anonymous(two.address);
    // Cross-origin sign-out is rejected.
    let foreign = [("cookie", first.as_str()), CSRF, ("sec-fetch-site", "cross-site")];
    browser.send(Method::DELETE, PATH, &foreign, "").await.expect(403);
    get(&one, MAPS, &first).await.expect(200);
    let own = [("cookie", first.as_str()), CSRF, SAME_ORIGIN];
    let response = browser.send(Method::DELETE, PATH, &own, "").await;
    response.expect(200);
    assert!(
        response.headers["set-cookie"]
            .to_str()
            .expect("text")
            .contains("Max-Age=0")
    );
    for cookie in [&first, &second] {
        for server in [&one, &two] {
            get(server, MAPS, cookie).await.expect(401);
        }
    }
    let third = cookie(&sign_in(&one, &token).await);
    get(&two, MAPS, &third).await.expect(200);
    // Signing out works again, even within the same second.
    let own = [("cookie", third.as_str()), CSRF, SAME_ORIGIN];
    browser.send(Method::DELETE, PATH, &own, "").await.expect(200);
    get(&one, MAPS, &third).await.expect(401);
    browser
        .send(Method::DELETE, PATH, &[CSRF, SAME_ORIGIN], "")
        .await
        .expect(400);
}

#[tokio::test]
async fn throttle_does_not_block_valid_credentials() {
    let limits = Limits {
        failed_sign_ins: 2,
        failed_sign_in_memory: Duration::from_secs(3600),
        ..Limits::default()
    };
    let ([server, _], token) = nodes(limits).await;
    let good = cookie(&sign_in(&server, &token).await);
    let wrong = ApiToken::create().expect("random bytes");
    sign_in(&server, &wrong).await.expect(401);
    Client::anonymous(server.address)
        .send(Method::POST, PATH, &[SAME_ORIGIN], "")
        .await
        .expect(401);
    let text = good.split_once('=').expect("a pair").1;
    let payload = text.rsplit_once('.').expect("signed").0;
    let forged = format!("guideway={}", CookieKey::from_secret(b"of another").sign(payload));
    get(&server, MAPS, &forged).await.expect(401);
    sign_in(&server, &wrong).await.expect(429);
    get(&server, MAPS, &forged).await.expect(429);
    sign_in(&server, &token).await.expect(200);
    get(&server, MAPS, &good).await.expect(200);
}

#[tokio::test]
async fn cookie_is_secure_behind_tls_proxy() {
    let ([server, _], token) = nodes(Limits::default()).await;
    let host = server.address.to_string();
    let headers = [("origin", format!("https://{host}"))];
    let headers: Vec<(&str, &str)> = headers.iter().map(|(name, value)| (*name, value.as_str())).collect();
    let response = Client::signed_in(server.address, &token)
        .send(Method::POST, PATH, &headers, "")
        .await;
    response.expect(200);
    let set = response.headers["set-cookie"].to_str().expect("text");
    assert!(
        set.starts_with("__Host-guideway=") && set.ends_with("; Secure"),
        "{set}"
    );
    get(&server, MAPS, &cookie(&response)).await.expect(200);
}

#[tokio::test]
async fn unsupported_method_returns_allow_header() {
    let ([server, _], _) = nodes(Limits::default()).await;
    let response = Client::anonymous(server.address).put(PATH, &json!({})).await;
    response.expect(405);
    assert_eq!(response.headers["allow"], "GET, POST, DELETE");
}

#[tokio::test]
async fn sign_in_events_are_audited() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("audit.log");
    let (server, cluster) = audited(&path).await;
    let token = ApiToken::create().expect("random bytes");
    cluster.token(&token, "jane", &[], "2999-01-01T00:00:00Z");
    let browser = Client::anonymous(server.address);
    // Loading the dashboard is not a failed sign-in.
    browser.get(PATH).await.expect(401);
    let cookie = cookie(&sign_in(&server, &token).await);
    let own = [("cookie", cookie.as_str()), CSRF, SAME_ORIGIN];
    browser
        .send(Method::POST, MAPS, &[("cookie", &cookie), SAME_ORIGIN], map("m"))
        .await
        .expect(403);
    browser.send(Method::DELETE, PATH, &own, "").await.expect(200);
    get(&server, MAPS, &cookie).await.expect(401);
    let lines = lines(server, &path).await;
    let short: Vec<Value> = lines
        .iter()
        .map(|line| json!([line["event"], line["user"], line["token"], line["code"]]))
        .collect();
    assert_eq!(
        short,
        [
            json!(["sign-in", "jane", token.id(), 200]),
            json!(["sign-in-failed", "system:anonymous", null, 403]),
            json!(["sign-out", "jane", token.id(), 200]),
            json!(["sign-in-failed", "system:anonymous", null, 401]),
        ]
    );
    assert!(lines[2]["after"].as_u64() > lines[2]["before"].as_u64(), "{}", lines[2]);
    let value = cookie.split_once('=').expect("a pair").1;
    let signature = value.rsplit_once('.').expect("signed").1;
    let text = std::fs::read_to_string(&path).expect("the log is there");
    assert!(!text.contains(signature), "the log contains no credential");
}

async fn ticket(server: &Server, cookie: &str) -> Response {
    let headers = [("cookie", cookie), SAME_ORIGIN, CSRF];
    let browser = Client::anonymous(server.address);
    browser.send(Method::POST, "/sign-in/pass", &headers, "").await
}

async fn redeem(server: &Server, ticket: &str, origin: (&str, &str)) -> Response {
    let authorization = format!("Guideway-Pass {ticket}");
    let headers = [("authorization", authorization.as_str()), origin, CSRF];
    let browser = Client::anonymous(server.address);
    browser.send(Method::POST, PATH, &headers, "").await
}

#[tokio::test]
async fn ticket_transfers_session_until_sign_out() {
    let ([one, two], token) = nodes(Limits::default()).await;
    let first = cookie(&sign_in(&one, &token).await);
    let given = ticket(&one, &first).await;
    let body = given.expect(200);
    assert_eq!(given.headers["cache-control"], "no-store");
    let ticket_text = body["pass"].as_str().expect("a ticket").to_owned();
    // A ticket can only be exchanged for a cookie, not used as one.
    get(&two, MAPS, &format!("guideway={ticket_text}")).await.expect(401);
    let foreign = ("sec-fetch-site", "cross-site");
    redeem(&two, &ticket_text, foreign).await.expect(403);
    let redeemed = redeem(&two, &ticket_text, SAME_ORIGIN).await;
    assert_eq!(redeemed.expect(200)["user"], "jane");
    let second = cookie(&redeemed);
    get(&two, MAPS, &second).await.expect(200);
    // Signing out at one node revokes cookies and tickets on both.
    let headers = [("cookie", first.as_str()), SAME_ORIGIN, CSRF];
    let browser = Client::anonymous(one.address);
    browser.send(Method::DELETE, PATH, &headers, "").await.expect(200);
    get(&two, MAPS, &second).await.expect(401);
    redeem(&two, &ticket_text, SAME_ORIGIN).await.expect(401);
}

#[tokio::test]
async fn ticket_requires_cookie_and_expires() {
    let limits = Limits {
        pass_life: Duration::ZERO,
        ..Limits::default()
    };
    let ([one, two], token) = nodes(limits).await;
    let first = cookie(&sign_in(&one, &token).await);
    let browser = Client::anonymous(one.address);
    let without_page = [("cookie", first.as_str()), SAME_ORIGIN];
    browser
        .send(Method::POST, "/sign-in/pass", &without_page, "")
        .await
        .expect(403);
    browser
        .send(Method::POST, "/sign-in/pass", &[SAME_ORIGIN, CSRF], "")
        .await
        .expect(401);
    let program = Client::signed_in(one.address, &token);
    program.send(Method::POST, "/sign-in/pass", &[], "").await.expect(400);
    let expired = ticket(&one, &first).await.expect(200)["pass"]
        .as_str()
        .expect("a ticket")
        .to_owned();
    redeem(&two, &expired, SAME_ORIGIN).await.expect(401);
    redeem(&two, "gwp1.nonsense", SAME_ORIGIN).await.expect(401);
}
