//! OpenAPI v3 over HTTP.

use hyper::Method;

use super::client::Client;
use crate::cluster::Server;

#[tokio::test]
async fn indexed_documents_support_etags() {
    let server = Server::start().await;
    let client = Client::new(server.address);
    let index = client.get("/openapi/v3").await.expect(200);
    for (_, entry) in index["paths"].as_object().expect("paths") {
        let url = entry["serverRelativeURL"].as_str().expect("URL");
        let response = client.get(url).await;
        let document = response.expect(200);
        assert_eq!(document["openapi"], "3.0.0");
        // A list of types is newer than OpenAPI 3.0, and makes OpenTofu's provider refuse the whole document.
        assert!(!response.text.contains(r#""type":["#), "{url}");
        let tag = response.headers["etag"].to_str().expect("text");
        let known = client.send(Method::GET, url, &[("if-none-match", tag)], "").await;
        assert_eq!(known.status, 304);
        assert_eq!(known.text, "");
    }
}
