//! Streaming HTTP bodies.

use std::error::Error;
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Collected, Empty, Full, Limited};
use wasmtime_wasi_http::Error as WasiHttpError;

use crate::host_services::HttpOutError;

/// The body of an HTTP request or response, in or out, as it arrives.
pub struct HttpBody(UnsyncBoxBody<Bytes, BodyError>);

impl HttpBody {
    /// The body that `body` streams.
    pub fn new<B>(body: B) -> Self
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn Error + Send + Sync>>,
    {
        Self(body.map_err(|error| BodyError::of(error.into())).boxed_unsync())
    }

    /// No body.
    pub fn empty() -> Self {
        Self::new(Empty::new())
    }

    /// Collects the whole body. Fails if it exceeds `most` bytes.
    pub async fn whole(self, most: usize) -> Result<Bytes, BodyError> {
        let whole = Limited::new(self, most).collect().await;
        whole.map(Collected::to_bytes).map_err(BodyError::of)
    }

    /// Creates a body from bytes in memory.
    pub fn full(bytes: impl Into<Bytes>) -> Self {
        Self::new(Full::new(bytes.into()))
    }
}

impl Body for HttpBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        Pin::new(&mut self.0).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.size_hint()
    }
}

impl fmt::Debug for HttpBody {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("HttpBody")
    }
}

/// Why a body ended before it was complete.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the body was interrupted: {0}")]
pub struct BodyError(pub HttpOutError);

impl BodyError {
    /// The error of a body that was interrupted for the reason `why`.
    pub fn new(why: impl Into<String>) -> Self {
        Self(HttpOutError::Internal(why.into()))
    }

    /// Keeps the original error when a body is wrapped several times.
    pub(crate) fn of(error: Box<dyn Error + Send + Sync>) -> Self {
        match error.downcast::<Self>() {
            Ok(known) => *known,
            Err(error) => Self::new(error.to_string()),
        }
    }
}

impl From<BodyError> for WasiHttpError {
    fn from(error: BodyError) -> Self {
        match error {
            BodyError(HttpOutError::Internal(_)) => Self::InternalError(Some(error.to_string())),
            BodyError(known) => known.into(),
        }
    }
}
