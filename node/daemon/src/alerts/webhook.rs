//! The HTTP client of one webhook.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE, USER_AGENT};
use http::{Request, StatusCode};
use http_body_util::Full;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use percent_encoding::percent_decode_str;
use rustls::{ClientConfig, RootCertStore};
use serde_json::Value;
use wattle_node_api::{InvalidWebhookUrl, WebhookUrl};
use wattle_node_providers::backends::authorities;

/// Timeout of a request, until the head of its response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// The client of one webhook. It follows no redirect, which would carry the alerts elsewhere.
pub(super) struct Webhook {
    client: Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
    url: WebhookUrl,
}

/// The reason why a webhook has not accepted a request. It has neither the URL nor the response's body, which may repeat it.
#[derive(Debug, thiserror::Error)]
pub(super) enum WebhookError {
    #[error(
        "this node does not have the URL, and no neighbour has handed it over: remove the webhook, and add it again"
    )]
    NoUrl,
    #[error(transparent)]
    InvalidUrl(#[from] InvalidWebhookUrl),
    #[error("can't set up TLS: {0}")]
    Tls(#[from] rustls::Error),
    #[error("the request failed: {0}")]
    Failed(String),
    #[error("it did not respond within {REQUEST_TIMEOUT:?}")]
    Timeout,
    #[error("it responded with {0}")]
    Status(StatusCode),
}

impl Webhook {
    pub(super) fn new(url: WebhookUrl) -> Result<Self, WebhookError> {
        let is_encrypted = url.uri().scheme_str() == Some("https");
        let roots =
            if is_encrypted { authorities::of_this_machine() } else { RootCertStore::empty() };
        let provider = Arc::new(wattle_mesh_net::ring_provider());
        let tls = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(tls)
            .https_or_http()
            .enable_http1()
            .build();

        // Requests are rare, and a connection that has died in the pool would fail the next one.
        let client =
            Client::builder(TokioExecutor::new()).pool_max_idle_per_host(0).build(connector);
        Ok(Self { client, url })
    }

    /// Posts `body`, and waits until the webhook has accepted it.
    pub(super) async fn post(&self, body: &Value) -> Result<(), WebhookError> {
        let mut request = Request::post(self.url.uri())
            .header(CONTENT_TYPE, "application/json")
            .header(USER_AGENT, wattle_node_api::USER_AGENT);
        if let Some(login) = self.url.login() {
            let login: Vec<u8> = percent_decode_str(login).collect();
            request = request.header(AUTHORIZATION, format!("Basic {}", BASE64.encode(login)));
        }
        let request = request.body(Full::from(body.to_string())).map_err(|error| failed(&error))?;

        let response = tokio::time::timeout(REQUEST_TIMEOUT, self.client.request(request)).await;
        let response = response.map_err(|_| WebhookError::Timeout)?;
        match response.map_err(|error| failed(&error))?.status() {
            status if status.is_success() => Ok(()),
            status => Err(WebhookError::Status(status)),
        }
    }
}

/// Only the innermost cause says what has happened.
fn failed(error: &(dyn Error + 'static)) -> WebhookError {
    let causes = std::iter::successors(Some(error), |&cause| cause.source());
    WebhookError::Failed(causes.last().unwrap_or(error).to_string())
}
