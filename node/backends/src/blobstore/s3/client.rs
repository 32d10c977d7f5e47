//! Requests to an S3 server: signing, timeouts, retries and errors.

use std::error::Error as _;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use http::header::{CONTENT_LENGTH, HeaderName};
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::{Body as _, Incoming};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use rustls::ClientConfig;
use rusty_s3::{Credentials, Method, S3Action};
use tokio::time::{sleep, timeout};
use wattle_contracts::redact::REDACTED;
use wattle_node_providers::error::{BackendError, Variant};

use crate::http_pool::{self, HttpPool};

/// Timeout for the head of a response. A request's body extends it by its transfer time at [`MIN_UPLOAD_RATE`].
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

/// In bytes per second.
const MIN_UPLOAD_RATE: u64 = 1024;

/// The longest timeout: a server takes minutes to copy a large object, or to assemble its parts.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(300);

/// Timeout for the next bytes of a response.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(60);

const MAY_BE_EXECUTED: &str = "; the change may or may not have been made";

/// The validity period of a request's signature. It also bounds the tolerated clock skew.
const SIGNED_FOR: Duration = Duration::from_secs(900);

/// The number of attempts if the server is busy or does not respond, and the first delay, which doubles with each
/// retry.
const MAX_ATTEMPTS: u32 = 4;
const FIRST_PAUSE: Duration = Duration::from_millis(200);

/// Maximum size of a response that is read into memory, in bytes. It fits a page of encoded names.
const MAX_ANSWER: usize = 8 << 20;

/// The parts of a request other than its signature.
pub(super) type Headers<'a> = &'a [(HeaderName, &'a str)];

/// The retry policy of a request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Repeat {
    /// It changes nothing: after any transient failure, and on a second connection if the first is silent.
    Read,
    /// It only changes an unfinished upload: after any transient failure.
    Part,
    /// It changes an object or a bucket: only if it was not sent, or the server reports that it has failed. Otherwise it
    /// might undo a later write of somebody else.
    Write,
    /// Like `Write`, for a request on which the server works for minutes.
    SlowWrite,
}

/// The outcome of a failed attempt.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    /// Another attempt would not help.
    Final,
    NotExecuted,
    /// It may have been executed.
    Unknown,
}

pub(super) struct S3Client {
    http: HttpPool<Client<HttpsConnector<HttpConnector>, Full<Bytes>>>,
    pub(super) credentials: Credentials,
    /// The server's name for errors. It contains no secrets.
    server: String,
}

/// The failure of a request to S3.
#[derive(Debug, thiserror::Error)]
#[error("{why}")]
pub(super) struct Failure {
    /// The server's error code, such as `NoSuchKey`; empty if it sent none.
    pub(super) code: String,
    pub(super) why: String,
    /// The server did not respond, or reported that it is overloaded or failing.
    is_outage: bool,
}

impl Failure {
    pub(super) fn new(why: impl Into<String>) -> Self {
        Self { code: String::new(), why: why.into(), is_outage: false }
    }
}

impl From<Failure> for BackendError {
    fn from(failure: Failure) -> Self {
        let variant: Variant = match failure.code.as_str() {
            "AccessDenied"
            | "ExpiredToken"
            | "InvalidAccessKeyId"
            | "InvalidToken"
            | "SignatureDoesNotMatch"
            | "401"
            | "403" => Self::Denied,
            "NoSuchBucket" | "NoSuchKey" => Self::NotFound,
            "NotImplemented" | "501" => Self::Unsupported,
            _ if failure.is_outage => Self::Unreachable,
            _ => Self::Other,
        };
        variant(failure.into())
    }
}

impl S3Client {
    pub(super) fn new(credentials: Credentials, server: String, tls: ClientConfig) -> Self {
        let mut connector = HttpConnector::new();
        http_pool::configure(&mut connector);
        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(tls)
            .https_or_http()
            .enable_http1()
            .wrap_connector(connector);
        let http = HttpPool::new(move || {
            Client::builder(TokioExecutor::new())
                .pool_timer(TokioTimer::new())
                .pool_idle_timeout(http_pool::IDLE_TIMEOUT)
                .build(connector.clone())
        });
        Self { http, credentials, server }
    }

    /// The request for `action`, signed now.
    pub(super) fn request<'a, A: S3Action<'a>>(
        &self,
        action: &A,
        headers: Headers<'_>,
        body: Bytes,
    ) -> Result<Request<Full<Bytes>>, Failure> {
        let url = action.sign(SIGNED_FOR);
        let mut request = Request::builder().method(A::METHOD.to_str()).uri(url.as_str());
        if matches!(A::METHOD, Method::Put | Method::Post) {
            // Some servers require the header even for an empty body.
            request = request.header(CONTENT_LENGTH, body.len());
        }
        for (name, value) in headers {
            request = request.header(name, *value);
        }
        // The error is not shown, since it could contain the signature.
        let unfit = |_| Failure::new(format!("S3 at {}: the request can't be sent", self.server));
        request.body(Full::new(body)).map_err(unfit)
    }

    /// Sends a request, with the retries that `repeat` allows. The response has a status of success.
    pub(super) async fn send(
        &self,
        request: Request<Full<Bytes>>,
        repeat: Repeat,
    ) -> Result<Response<Incoming>, Failure> {
        let (mut attempts, mut pause) = (1, FIRST_PAUSE);
        loop {
            let attempt = || self.attempt(request.clone(), repeat);
            let sent = match repeat {
                Repeat::Read => self.http.hedged(attempt).await,
                _ => attempt().await,
            };
            let (failure, outcome) = match sent {
                Ok(response) => return Ok(response),
                Err(failed) => failed,
            };
            if outcome == Outcome::Final || attempts == MAX_ATTEMPTS {
                return Err(failure);
            }
            if outcome == Outcome::Unknown && matches!(repeat, Repeat::Write | Repeat::SlowWrite) {
                return Err(failure);
            }
            tracing::debug!(why = failure.why, "retrying a request to S3");
            sleep(pause).await;
            (attempts, pause) = (attempts + 1, pause * 2);
        }
    }

    async fn attempt(
        &self,
        request: Request<Full<Bytes>>,
        repeat: Repeat,
    ) -> Result<Response<Incoming>, (Failure, Outcome)> {
        let transfer = Duration::from_secs(request.body().size_hint().lower() / MIN_UPLOAD_RATE);
        let (limit, doubt) = match repeat {
            Repeat::Read | Repeat::Part => (RESPONSE_TIMEOUT + transfer, ""),
            Repeat::Write => (RESPONSE_TIMEOUT + transfer, MAY_BE_EXECUTED),
            Repeat::SlowWrite => (ANSWER_TIMEOUT, MAY_BE_EXECUTED),
        };
        let (limit, lease) = (limit.min(ANSWER_TIMEOUT), self.http.lease());
        let response = match timeout(limit, lease.request(request)).await {
            Ok(Ok(response)) => response,
            Ok(Err(error)) => {
                let causes = std::iter::successors(error.source(), |&cause| cause.source());
                let cause = causes.last().map_or_else(|| error.to_string(), ToString::to_string);
                if error.is_connect() {
                    return Err((self.outage(&cause), Outcome::NotExecuted));
                }
                return Err((self.outage(&format!("{cause}{doubt}")), Outcome::Unknown));
            }
            Err(_) => {
                let why = format!("no response within {limit:?}{doubt}");
                return Err((self.outage(&why), Outcome::Final));
            }
        };
        lease.responded();
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let mut failure = self.refusal(status, &self.text(response).await.unwrap_or_default());
        let outcome = match status {
            StatusCode::TOO_MANY_REQUESTS
            | StatusCode::INTERNAL_SERVER_ERROR
            | StatusCode::SERVICE_UNAVAILABLE => Outcome::NotExecuted,
            // A proxy has lost the server, before or after the request.
            _ if status.is_server_error() => {
                failure.why.push_str(doubt);
                Outcome::Unknown
            }
            _ => Outcome::Final,
        };
        Err((failure, outcome))
    }

    /// Reads an XML response, which must have a complete element `expected`. For a slow operation, the server sends
    /// the status 200 before it knows the outcome, so the body may be an error, or end early.
    pub(super) async fn document(
        &self,
        response: Response<Incoming>,
        expected: &str,
    ) -> Result<String, Failure> {
        let status = response.status();
        let text = self.text(response).await?;
        if text.contains(&format!("</{expected}>")) {
            Ok(text)
        } else if text.contains("</Error>") {
            Err(self.refusal(status, &text))
        } else {
            Err(self.failure(&format!("the response has no complete `{expected}`")))
        }
    }

    async fn text(&self, response: Response<Incoming>) -> Result<String, Failure> {
        let mut body = Limited::new(response.into_body(), MAX_ANSWER).into_data_stream();
        let read = async {
            let mut text = Vec::new();
            // During a long operation, the server sends spaces to keep the connection alive.
            while let Some(part) = timeout(READ_TIMEOUT, body.next()).await.map_err(|_| {
                self.failure(&format!("the response has stalled for {READ_TIMEOUT:?}"))
            })? {
                text.extend(part.map_err(|why| {
                    self.failure(&format!("the response was interrupted: {why}"))
                })?);
            }
            String::from_utf8(text).map_err(|_| self.failure("the response is not valid UTF-8"))
        };
        let text = timeout(ANSWER_TIMEOUT, read).await;
        text.unwrap_or_else(|_| Err(self.failure("the response does not end")))
    }

    /// A failure that has no code of the server.
    pub(super) fn failure(&self, why: &str) -> Failure {
        let token = self.credentials.token();
        let why = token.map_or_else(|| why.to_owned(), |token| why.replace(token, REDACTED));
        Failure::new(format!("S3 at {}: {why}", self.server))
    }

    /// A server's error response. Without a body, only the status is known.
    fn refusal(&self, status: StatusCode, text: &str) -> Failure {
        let code = element(text, "Code").unwrap_or_default().to_owned();
        let why = match element(text, "Message") {
            Some(message) => format!("{code}: {message}"),
            None => format!("it responded with {status}"),
        };
        let code = if code.is_empty() { status.as_str().to_owned() } else { code };
        let is_outage = status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS;
        Failure { code, is_outage, ..self.failure(&why) }
    }

    /// The failure of a request that got no response.
    fn outage(&self, why: &str) -> Failure {
        Failure { is_outage: true, ..self.failure(why) }
    }
}

/// The text of the first element `name`. The elements of an error are not nested.
pub(super) fn element<'t>(text: &'t str, name: &str) -> Option<&'t str> {
    let (_, rest) = text.split_once(&format!("<{name}>"))?;
    Some(rest.split_once("</")?.0.trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_includes_the_server_message_and_no_secret() {
        let credentials = Credentials::new_with_token("id", "s3cr3t", "t0ken");
        let tls = http_pool::tls_for("http", &Default::default()).unwrap();
        let client = S3Client::new(credentials, "s3.example".into(), tls);
        let echo = "<Code>InvalidToken</Code><Message>t0ken is wrong</Message>";
        assert!(!client.refusal(StatusCode::BAD_REQUEST, echo).why.contains("t0ken"));
        let text = "<?xml version=\"1.0\"?><Error><Code>NoSuchKey</Code>\n<Message>It is gone.</Message></Error>";
        let failure = client.refusal(StatusCode::NOT_FOUND, text);
        assert_eq!(failure.code, "NoSuchKey");
        assert_eq!(failure.why, "S3 at s3.example: NoSuchKey: It is gone.");
        let failure = client.refusal(StatusCode::FORBIDDEN, "");
        assert_eq!((failure.code.as_str(), failure.why.contains("403 Forbidden")), ("403", true));
    }
}
