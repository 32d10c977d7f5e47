//! HTTP handlers, on the types of the crate `http`. Bodies are held in memory.

use std::borrow::Cow;

pub use ::http::{HeaderValue, Method, StatusCode, header};
use serde::Serialize;
use serde::de::DeserializeOwned;

#[doc(inline)]
pub use crate::http_handler as handler;
use crate::{Error, ErrorKind, Result};

/// Maximum size of a request's body, in bytes. A larger one gets status 413.
pub const MAX_BODY: usize = 16 << 20;

/// A request with its whole body.
pub type Request = ::http::Request<Vec<u8>>;

/// A response with its whole body.
pub type Response = ::http::Response<Vec<u8>>;

/// Accessors of a [`Request`]. A handler that returns one of their errors responds with status 400.
pub trait RequestExt {
    /// The non-empty segments of the path, for routing with `match`. They are still percent-encoded: see [`decode`].
    fn segments(&self) -> Vec<&str>;
    /// Parses the query string.
    fn query<T: DeserializeOwned>(&self) -> Result<T>;
    /// The body as text.
    fn text(&self) -> Result<&str>;
    /// Parses the body as JSON.
    fn json<T: DeserializeOwned>(&self) -> Result<T>;
}

impl RequestExt for Request {
    fn segments(&self) -> Vec<&str> {
        self.uri().path().split('/').filter(|segment| !segment.is_empty()).collect()
    }

    fn query<T: DeserializeOwned>(&self) -> Result<T> {
        serde_urlencoded::from_str(self.uri().query().unwrap_or_default())
            .map_err(|why| bad_request("query", why))
    }

    fn text(&self) -> Result<&str> {
        str::from_utf8(self.body()).map_err(|why| bad_request("body", why))
    }

    fn json<T: DeserializeOwned>(&self) -> Result<T> {
        serde_json::from_slice(self.body()).map_err(|why| bad_request("body", why))
    }
}

/// Percent-decodes a segment of a path.
pub fn decode(segment: &str) -> Result<Cow<'_, str>> {
    percent_encoding::percent_decode_str(segment)
        .decode_utf8()
        .map_err(|why| bad_request("path", why))
}

pub(crate) fn bad_request(part: &str, why: impl std::fmt::Display) -> Error {
    Error::new(ErrorKind::BadRequest, format!("the request's {part} is invalid: {why}"))
}

/// A value that a handler can return.
pub trait IntoResponse {
    /// Converts the value.
    fn into_response(self) -> Response;
}

/// A JSON response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Json<T>(pub T);

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        let body = serde_json::to_vec(&self.0).map_err(Error::from);
        body.map(|body| with_content_type("application/json", body)).into_response()
    }
}

impl IntoResponse for Response {
    fn into_response(self) -> Response {
        self
    }
}

impl IntoResponse for String {
    fn into_response(self) -> Response {
        with_content_type("text/plain; charset=utf-8", self.into())
    }
}

impl IntoResponse for &str {
    fn into_response(self) -> Response {
        self.to_owned().into_response()
    }
}

impl IntoResponse for Vec<u8> {
    fn into_response(self) -> Response {
        with_content_type("application/octet-stream", self)
    }
}

impl IntoResponse for StatusCode {
    fn into_response(self) -> Response {
        (self, Response::default()).into_response()
    }
}

impl<T: IntoResponse> IntoResponse for (StatusCode, T) {
    fn into_response(self) -> Response {
        let mut response = self.1.into_response();
        // Don't hide a failure to encode the body.
        if !response.status().is_server_error() {
            *response.status_mut() = self.0;
        }
        response
    }
}

/// `None` is status 404.
impl<T: IntoResponse> IntoResponse for Option<T> {
    fn into_response(self) -> Response {
        self.ok_or((StatusCode::NOT_FOUND, "not found\n")).into_response()
    }
}

impl<T: IntoResponse, E: IntoResponse> IntoResponse for Result<T, E> {
    fn into_response(self) -> Response {
        self.map_or_else(E::into_response, T::into_response)
    }
}

/// The client gets the message of a bad request only. Other messages may name internals, so they go to the log.
impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let status = match self.kind() {
            ErrorKind::BadRequest => {
                return (StatusCode::BAD_REQUEST, format!("{self}\n")).into_response();
            }
            ErrorKind::Busy | ErrorKind::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        eprintln!("the request failed: {self}");
        (status, "the request failed; the app's log has the reason\n").into_response()
    }
}

impl IntoResponse for Box<dyn std::error::Error> {
    fn into_response(self) -> Response {
        self.downcast::<Error>().map_or_else(Error::other, |error| *error).into_response()
    }
}

fn with_content_type(content_type: &'static str, body: Vec<u8>) -> Response {
    let mut response = Response::new(body);
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// Calls the handler, unless the body is too large.
pub(crate) fn respond<R: IntoResponse>(
    request: Request,
    handler: impl FnOnce(Request) -> R,
) -> Response {
    if request.body().len() > MAX_BODY {
        let why = format!("the request's body is larger than {} MiB\n", MAX_BODY >> 20);
        return (StatusCode::PAYLOAD_TOO_LARGE, why).into_response();
    }
    handler(request).into_response()
}

/// Exports a `fn(Request) -> impl IntoResponse` as the HTTP handler.
#[macro_export]
macro_rules! http_handler {
    ($handler:expr) => {
        const _: () = {
            const __HANDLE: fn($crate::http::Request) -> $crate::http::Response =
                |request| $crate::http::IntoResponse::into_response($handler(request));

            #[cfg(not(target_family = "wasm"))]
            let _ = __HANDLE;
            #[cfg(target_family = "wasm")]
            {
                use $crate::host::http::{
                    Guest, IncomingRequest, ResponseOutparam, handler, serve,
                };
                struct Component;
                impl Guest for Component {
                    fn handle(request: IncomingRequest, outparam: ResponseOutparam) {
                        serve(&request, outparam, __HANDLE);
                    }
                }
        handler::export!(Component with_types_in handler);
            }
        };
    };
}
