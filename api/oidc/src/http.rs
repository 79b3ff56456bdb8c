//! Requests to a provider.

use std::time::Duration;

use bytes::Bytes;
use hyper::header::ACCEPT;
use hyper::http::request::Builder;
use hyper::{Request, Response};
use serde::de::DeserializeOwned;

use crate::error::{ProviderError, describe};

/// The time for one request, from the DNS lookup to the end of the body.
const TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct HttpClient(guideway_https::Client);

impl HttpClient {
    /// Trusts the CAs in the PEM text, or else the system's.
    pub(crate) async fn new(authority_pem: Option<&str>) -> Result<HttpClient, ProviderError> {
        let client = guideway_https::Client::new(authority_pem, TIMEOUT).await;
        client.map(HttpClient).map_err(ProviderError::Authority)
    }

    /// Fetches a JSON document.
    pub(crate) async fn get<T: DeserializeOwned>(&self, url: &str) -> Result<T, ProviderError> {
        let response = self.send(Request::builder(), url, String::new()).await?;
        match response.status() {
            hyper::StatusCode::OK => parse(response.body()),
            status => Err(ProviderError::Invalid(format!("HTTP {status} at {url}"))),
        }
    }

    /// A server error counts as no response.
    pub(crate) async fn send(
        &self,
        request: Builder,
        url: &str,
        body: String,
    ) -> Result<Response<Bytes>, ProviderError> {
        let problem = match request
            .uri(url)
            .header(ACCEPT, "application/json")
            .body(Bytes::from(body))
        {
            Ok(request) => match self.0.send(request).await {
                Ok(response) if is_fault(&response) => format!("HTTP {}", response.status()),
                Ok(response) => return Ok(response),
                Err(error) => describe(&error),
            },
            Err(error) => describe(&error),
        };
        let url = url.to_owned();
        Err(ProviderError::Unreachable { url, problem })
    }
}

/// Dex refuses a user whom its directory rejects with 500 and a client's error code.
fn is_fault(response: &Response<Bytes>) -> bool {
    let is_refusal = |body: serde_json::Value| body["error"].as_str().is_some_and(|code| code.starts_with("invalid_"));
    response.status().is_server_error() && !(response.status() == 500 && parse(response.body()).is_ok_and(is_refusal))
}

pub(crate) fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, ProviderError> {
    serde_json::from_slice(body).map_err(|error| ProviderError::Invalid(describe(&error)))
}
