//! Requests to the server. It retries those that the server has not begun, and maps refusals to the contract's errors.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;
use http::header::{AUTHORIZATION, CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri};
use rustls::ClientConfig;
use serde::Serialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use tokio::time::sleep;
use wattle_contracts::redact::REDACTED;
use wattle_node_providers::error::{BackendError, SettingsError};
use wattle_node_providers::http::http_client::{HttpClient, NoResponse};
use wattle_runtime::value::inference::InferenceError;
use wattle_runtime::{HttpBody, HttpOutError, HttpTimeouts};

use crate::http_pool::{self, HttpPool};

/// The number of attempts if the server is busy, and the first and the longest delay between them. The delay doubles
/// with each retry, unless the server specifies one.
const MAX_ATTEMPTS: u32 = 5;
const FIRST_PAUSE: Duration = Duration::from_millis(500);
const MAX_PAUSE: Duration = Duration::from_secs(10);

/// Timeout for the next bytes of a response.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// Maximum size of a response, in bytes. Vectors are sent as decimal digits.
const MAX_ANSWER: usize = 16 << 20;

/// Maximum length of a server's error message that is passed on, in characters.
const MAX_REASON: usize = 500;

/// A shorter key is a placeholder for a server that needs none, and may be part of any word.
const MIN_SECRET_KEY: usize = 6;

pub(super) struct Client {
    http: HttpPool<HttpClient>,
    /// The base URL of all requests.
    base: String,
    /// The only host that requests may go to.
    hosts: Vec<String>,
    key: Option<HeaderValue>,
    /// Timeout for the head of a response.
    timeout: Duration,
    /// Whether the functions have passed a probe, and refused no request since.
    is_verified: AtomicBool,
}

/// The failure of a request.
pub(super) struct Failure {
    error: InferenceError,
    /// `None` without a response.
    status: Option<StatusCode>,
    /// The parameter that the server does not know.
    pub(super) parameter: Option<String>,
    /// Set if the server has not begun the request, so that it can be retried. Contains the server's delay, if any.
    again: Option<Option<Duration>>,
}

impl From<Failure> for InferenceError {
    fn from(failure: Failure) -> Self {
        failure.error
    }
}

impl Client {
    /// Creates a client for the server at `base`, with the API key `key`.
    pub(super) fn new(
        base: &Uri,
        key: Option<&str>,
        tls: ClientConfig,
        timeout: Duration,
    ) -> Result<Self, SettingsError> {
        let key = key.map(|key| {
            let mut header = HeaderValue::try_from(format!("Bearer {key}"))
                .map_err(|_| "the secret `api_key` has line breaks or other invalid characters")?;
            header.set_sensitive(true);
            Ok::<_, &str>(header)
        });
        let hosts = base.authority().map(ToString::to_string).into_iter().collect();
        let http = HttpPool::new(move || {
            HttpClient::for_backend(http_pool::configure, tls.clone(), http_pool::IDLE_TIMEOUT)
        });
        let base = base.to_string().trim_end_matches('/').to_owned();
        Ok(Self {
            http,
            base,
            hosts,
            key: key.transpose().map_err(|why| SettingsError::Unusable(why.into()))?,
            timeout,
            is_verified: AtomicBool::new(false),
        })
    }

    /// Posts `body` to the function `path`, with retries, and returns the body of the response.
    pub(super) async fn post(&self, path: &str, body: &impl Serialize) -> Result<Bytes, Failure> {
        let body = serde_json::to_vec(body)
            .map_err(|error| self.failure(InferenceError::Failed, &error.to_string()))?;
        let mut pause = FIRST_PAUSE;
        for _ in 1..MAX_ATTEMPTS {
            match self.send(Method::POST, path, body.clone()).await {
                Err(Failure { again: Some(after), error, .. }) => {
                    tracing::debug!(%error, "retrying a request to an inference server");
                    sleep(after.unwrap_or(pause).min(MAX_PAUSE)).await;
                }
                outcome => return outcome,
            }
            pause *= 2;
        }
        self.send(Method::POST, path, body).await
    }

    /// Checks that the server accepts the key and has the `functions`, each a path and a model. It runs no model.
    ///
    /// The list of models is the cheap check. Some servers have none, and some show it without a key, so the functions are
    /// probed too: always without a list, and otherwise at first and after a refused request.
    pub(super) async fn check(&self, functions: &[(&str, &str)]) -> Result<(), InferenceError> {
        let has_list = match self.http.hedged(|| self.send(Method::GET, "models", Vec::new())).await
        {
            Ok(list) => is_json(&list),
            Err(Failure {
                status: Some(StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED),
                ..
            }) => false,
            Err(failure) => return Err(failure.error),
        };
        if !has_list || !self.is_verified.load(Ordering::Relaxed) {
            try_join_all(functions.iter().map(|(path, model)| self.probe(path, model))).await?;
            self.is_verified.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Sends a request without input. A function that exists rejects it as invalid.
    async fn probe(&self, path: &str, model: &str) -> Result<(), InferenceError> {
        let body = json!({ "model": model }).to_string();
        let why =
            match self.http.hedged(|| self.send(Method::POST, path, body.clone().into())).await {
                Ok(response) if is_json(&response) => return Ok(()),
                Ok(_) => "its response is not JSON".to_owned(),
                // Some servers report missing input as an internal error.
                Err(Failure {
                    status:
                        Some(
                            StatusCode::BAD_REQUEST
                            | StatusCode::UNPROCESSABLE_ENTITY
                            | StatusCode::INTERNAL_SERVER_ERROR,
                        ),
                    ..
                }) => return Ok(()),
                Err(Failure { error: InferenceError::NoSuchModel(why), .. }) => why,
                Err(failure) => return Err(failure.error),
            };
        Err(InferenceError::Failed(format!(
            "found no `{}/{path}` for the model `{model}`; check the model's name, and the setting `url`, which usually \
             ends with /v1: {why}",
            self.base
        )))
    }

    /// The error for a response that can't be used.
    pub(super) fn invalid_response(&self, why: impl std::fmt::Display) -> InferenceError {
        self.failure(InferenceError::Failed, &format!("its response can't be used: {why}")).error
    }

    fn failure(&self, kind: fn(String) -> InferenceError, why: &str) -> Failure {
        // Some servers repeat the key that they refuse.
        let key = self.key.as_ref().and_then(|key| key.to_str().ok()?.strip_prefix("Bearer "));
        let key = key.filter(|key| key.len() >= MIN_SECRET_KEY);
        let why = key.map_or_else(|| why.to_owned(), |key| why.replace(key, REDACTED));
        let why: String = why.chars().take(MAX_REASON).collect();
        let error = kind(format!("the server at {}: {why}", self.base));
        Failure { error, status: None, parameter: None, again: None }
    }

    async fn send(&self, method: Method, path: &str, body: Vec<u8>) -> Result<Bytes, Failure> {
        let uri = format!("{}/{path}", self.base);
        let mut request =
            Request::builder().method(method).uri(uri).header(CONTENT_TYPE, "application/json");
        if let Some(key) = &self.key {
            request = request.header(AUTHORIZATION, key);
        }
        let body = if body.is_empty() { HttpBody::empty() } else { HttpBody::full(body) };
        let request = request
            .body(body)
            .map_err(|error| self.failure(InferenceError::Failed, &error.to_string()))?;
        let timeouts = HttpTimeouts {
            first_byte: Some(self.timeout),
            between_bytes: Some(READ_TIMEOUT),
            ..HttpTimeouts::default()
        };
        let lease = self.http.lease();
        let response = match lease.send(request, &self.hosts, timeouts).await {
            Ok(response) => response,
            Err(NoResponse::NotAllowed(denial)) => {
                return Err(self.failure(InferenceError::Refused, &denial.to_string()));
            }
            Err(NoResponse::Failed(error)) => {
                let unreachable = |why: String| {
                    InferenceError::Failed(BackendError::Unreachable(why.into()).for_component())
                };
                let kind: fn(String) -> InferenceError =
                    if never_began(&error) { unreachable } else { InferenceError::Failed };
                let failure = self.failure(kind, &error.to_string());
                let again = never_began(&error).then_some(None);
                return Err(Failure { again, ..failure });
            }
        };
        lease.responded();
        self.answer(response).await
    }

    async fn answer(&self, response: Response<HttpBody>) -> Result<Bytes, Failure> {
        let (head, body) = response.into_parts();
        let body = body.whole(MAX_ANSWER).await;
        let body =
            body.map_err(|error| self.failure(InferenceError::Failed, &error.to_string()))?;
        if head.status.is_success() {
            return Ok(body);
        }
        let answer: Value = serde_json::from_slice(&body).unwrap_or_default();
        let field = |name: &str| answer.pointer(name).and_then(Value::as_str);
        // The error code of llama.cpp only repeats the status.
        let (code, parameter) =
            (field("/error/code").or_else(|| field("/error/type")), field("/error/param"));
        let why = field("/error/message").or_else(|| field("/error")).or_else(|| field("/message"));
        let why = match why {
            Some(why) => format!("{}: {why}", head.status),
            None => head.status.to_string(),
        };
        let failure = self.failure(kind(head.status, code, &why), &why);
        let is_refused =
            matches!(failure.error, InferenceError::Refused(_) | InferenceError::NoSuchModel(_));
        if is_refused {
            self.is_verified.store(false, Ordering::Relaxed);
        }
        // A busy server has not begun the request.
        let is_busy = matches!(failure.error, InferenceError::Busy(_));
        let after =
            head.headers.get(RETRY_AFTER).and_then(|after| after.to_str().ok()?.parse().ok());
        let again = is_busy.then(|| after.map(Duration::from_secs));
        Err(Failure {
            status: Some(head.status),
            parameter: parameter.map(str::to_owned),
            again,
            ..failure
        })
    }
}

/// Maps the status, code and message of a refusal to the contract's error.
fn kind(status: StatusCode, code: Option<&str>, why: &str) -> fn(String) -> InferenceError {
    match (status, code) {
        (_, Some("context_length_exceeded" | "exceed_context_size_error"))
        | (StatusCode::PAYLOAD_TOO_LARGE, _) => InferenceError::TooLarge,
        // For embeddings, llama.cpp reports this only in the message.
        _ if why.contains("is too large to process") => InferenceError::TooLarge,
        (StatusCode::NOT_IMPLEMENTED, _) => InferenceError::Unsupported,
        // Waiting does not help.
        (_, Some("insufficient_quota")) => InferenceError::Refused,
        (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, _) => InferenceError::Refused,
        (StatusCode::NOT_FOUND, _) => InferenceError::NoSuchModel,
        (StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE, _) => {
            InferenceError::Busy
        }
        _ => InferenceError::Failed,
    }
}

fn is_json(body: &[u8]) -> bool {
    serde_json::from_slice::<IgnoredAny>(body).is_ok()
}

/// Whether a request failed before the server had it.
fn never_began(error: &HttpOutError) -> bool {
    matches!(
        error,
        HttpOutError::Dns(_)
            | HttpOutError::Unavailable
            | HttpOutError::Refused
            | HttpOutError::ConnectTimeout
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_refusals_of_llama_cpp_have_the_errors_of_the_contract() {
        let error = |status, code, why| {
            kind(StatusCode::from_u16(status).unwrap(), Some(code), why)(String::new())
        };
        for too_large in [
            error(
                400,
                "exceed_context_size_error",
                "request (4031 tokens) exceeds the available context size",
            ),
            error(500, "server_error", "input (6001 tokens) is too large to process."),
        ] {
            assert!(matches!(too_large, InferenceError::TooLarge(_)), "{too_large:?}");
        }
        assert!(matches!(error(501, "not_supported_error", ""), InferenceError::Unsupported(_)));
        assert!(matches!(error(500, "server_error", "out of memory"), InferenceError::Failed(_)));
    }
}
