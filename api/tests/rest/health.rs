//! Version, health, readiness.

use guideway_api::ports::ReadinessCheck;

use super::client::Client;
use crate::cluster::Server;

#[tokio::test]
async fn version_has_kubernetes_format() {
    let server = Server::start().await;
    let client = Client::new(server.address);
    let version = client.get("/version").await.expect(200);
    assert_eq!(version["gitVersion"], "v1.38.0+guideway-0.1.0");
    assert_eq!((&version["major"], &version["minor"]), (&"1".into(), &"38".into()));
}

#[tokio::test]
async fn readiness_lists_failing_checks() {
    let server = Server::start().await;
    let client = Client::new(server.address);
    for path in ["/healthz", "/livez", "/readyz"] {
        let response = client.get(path).await;
        assert_eq!(
            (response.status.as_u16(), response.text.as_str()),
            (200, "ok"),
            "{path}"
        );
    }
    let response = client.get("/readyz?verbose").await;
    assert_eq!(response.text, "[+]caught-up ok\nreadyz check passed\n");

    *server.cluster.readiness.lock().expect("lock") = vec![
        ReadinessCheck {
            name: "ping",
            result: Ok("late".to_owned()),
        },
        ReadinessCheck {
            name: "caught-up",
            result: Err("applied 5 of 9".to_owned()),
        },
    ];
    let response = client.get("/readyz").await;
    assert_eq!(response.status, 503);
    assert_eq!(
        response.text,
        "[+]ping ok: late\n[-]caught-up failed: applied 5 of 9\nreadyz check failed\n"
    );
    assert_eq!(client.get("/livez").await.status, 200);
}
