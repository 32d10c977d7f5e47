//! The bodies of HTTP messages between nodes: as records, or as raw bytes for nodes of version 0.1.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, stream};
use http_body::{Body, Frame};
use http_body_util::{BodyExt as _, BodyStream as FrameStream, StreamBody};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::http::{HttpBodyDecoder, HttpBodyEnd, HttpBodyPart, encode_data_in_parts};
use wattle_mesh_net::BodyStream;
use wattle_runtime::{BodyError, HttpBody, http_heads};

/// The wait for the end of a stream, which follows its last record. Dropping the stream earlier would cancel the call.
const LINGER: Duration = Duration::from_secs(1);

/// Tracks whether the body in the opposite direction of the same call is still being read. A call between nodes ends
/// with its response, but a server may finish its response and still read the request.
pub(super) struct OtherBody(Option<oneshot::Receiver<()>>);

impl OtherBody {
    /// Nothing to wait for.
    pub(super) fn none() -> Self {
        Self(None)
    }

    fn is_read(&mut self) -> bool {
        let state = self.0.as_mut().map(oneshot::Receiver::try_recv);
        matches!(state, Some(Err(TryRecvError::Empty)))
    }

    async fn done(self) {
        if let Some(done) = self.0 {
            // Nothing is ever sent: the other end is dropped with the body.
            let _ = done.await;
        }
    }
}

/// Returns the same body, and a handle that completes when the body is dropped.
pub(super) fn watched(body: HttpBody) -> (HttpBody, OtherBody) {
    if body.is_end_stream() {
        return (body, OtherBody::none());
    }
    let (reading, done) = oneshot::channel::<()>();
    let body = body.map_frame(move |frame| {
        let _ = &reading;
        frame
    });
    (HttpBody::new(body), OtherBody(Some(done)))
}

/// Encodes a body as records. The stream stays open until `other` is dropped; the last record tells the reader that
/// the body is complete.
pub(super) fn records_out(body: HttpBody, mut other: OtherBody) -> Option<BodyStream> {
    if body.is_end_stream() && !other.is_read() {
        return None;
    }
    let records = stream::unfold(Some(FrameStream::new(body)), |frames| async move {
        let mut frames = frames?;
        let end = match frames.next().await {
            Some(Ok(frame)) => match frame.into_data() {
                Ok(data) => return Some((encode_data_in_parts(data), Some(frames))),
                Err(frame) => {
                    let trailers = frame.into_trailers().unwrap_or_default();
                    HttpBodyEnd::Complete(http_heads::headers_out(&trailers))
                }
            },
            Some(Err(BodyError(error))) => HttpBodyEnd::Failed(error.into()),
            None => HttpBodyEnd::Complete(Vec::new()),
        };
        let end = end.encode().or_else(|error| {
            HttpBodyEnd::Failed(BodyError::new(error.to_string()).0.into()).encode()
        });
        // Without the last record, the reader detects a truncated body.
        Some((vec![end.unwrap_or_default()], None))
    });
    let wait = stream::once(other.done()).filter_map(async |()| None);
    Some(BodyStream::new(records.flat_map(stream::iter).map(Ok).chain(wait)))
}

/// Decodes a body from `records`. `length` is the length that its head announces. The call stays open after the body's
/// end for as long as `other` is being read.
pub(super) fn records_in(
    records: Option<BodyStream>,
    other: OtherBody,
    length: Option<u64>,
) -> HttpBody {
    match records {
        Some(records) => HttpBody::new(RecordBody {
            records: Some((records, other)),
            decoder: HttpBodyDecoder::default(),
            rest: Bytes::new(),
            left: length,
        }),
        None => HttpBody::empty(),
    }
}

struct RecordBody {
    /// `None` once the end was read.
    records: Option<(BodyStream, OtherBody)>,
    decoder: HttpBodyDecoder,
    /// Bytes that were received and not decoded yet.
    rest: Bytes,
    /// The number of remaining bytes, if known.
    left: Option<u64>,
}

impl Drop for RecordBody {
    fn drop(&mut self) {
        // A reader that knows the length does not wait for the last record.
        if let Some((records, other)) = self.records.take()
            && self.left == Some(0)
        {
            finish(records, other);
        }
    }
}

/// Keeps a call open after its response was read, until the request's body is finished and the other node has ended
/// the stream.
fn finish(mut records: BodyStream, other: OtherBody) {
    // The stream of most responses ends with the last record, so there is nothing to wait for.
    if let Some(None) = records.next().now_or_never() {
        return;
    }
    let Ok(runtime) = Handle::try_current() else { return };
    runtime.spawn(async move {
        let enough = async {
            other.done().await;
            tokio::time::sleep(LINGER).await;
        };
        tokio::select! {
            biased;
            () = async { while records.next().await.is_some() {} } => {}
            () = enough => {}
        }
    });
}

impl RecordBody {
    fn end(&mut self, end: HttpBodyEnd) -> Option<Result<Frame<Bytes>, BodyError>> {
        if let Some((records, other)) = self.records.take() {
            finish(records, other);
        }
        match end {
            HttpBodyEnd::Complete(trailers) if trailers.is_empty() => None,
            HttpBodyEnd::Complete(trailers) => {
                let trailers = http_heads::headers_in(trailers);
                Some(
                    trailers
                        .map(Frame::trailers)
                        .map_err(|error| BodyError::new(error.to_string())),
                )
            }
            HttpBodyEnd::Failed(failure) => Some(Err(BodyError(failure.into()))),
        }
    }

    fn broken(&mut self, why: impl std::fmt::Display) -> Option<Result<Frame<Bytes>, BodyError>> {
        self.records = None;
        Some(Err(BodyError::new(why.to_string())))
    }
}

impl Body for RecordBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = &mut *self;
        loop {
            match this.decoder.next(&mut this.rest) {
                Ok(Some(HttpBodyPart::Data(data))) => {
                    let length = data.len() as u64;
                    this.left = this.left.map(|left| left.saturating_sub(length));
                    return Poll::Ready(Some(Ok(Frame::data(data))));
                }
                Ok(Some(HttpBodyPart::End(end))) => return Poll::Ready(this.end(end)),
                Ok(None) => {}
                Err(error) => return Poll::Ready(this.broken(error)),
            }
            let Some((records, _)) = &mut this.records else { return Poll::Ready(None) };
            match ready!(records.poll_next_unpin(context)) {
                Some(Ok(part)) => this.rest = part,
                Some(Err(error)) => return Poll::Ready(this.broken(error)),
                None => return Poll::Ready(this.broken("it has no end")),
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.records.is_none()
    }
}

/// Encodes a body for nodes of version 0.1.
pub(super) fn plain_out(body: HttpBody) -> Option<BodyStream> {
    if body.is_end_stream() { None } else { Some(bytes_of(body)) }
}

/// The bytes of a body, without its trailers.
pub(super) fn bytes_of(body: HttpBody) -> BodyStream {
    BodyStream::new(FrameStream::new(body).filter_map(async |frame| match frame {
        Ok(frame) => frame.into_data().ok().map(Ok),
        Err(error) => Some(Err(CallError::new(ErrorKind::Cancelled, error.to_string()))),
    }))
}

/// The body that a node of version 0.1 has sent.
pub(super) fn plain_in(body: Option<BodyStream>) -> HttpBody {
    match body {
        Some(body) => HttpBody::new(StreamBody::new(body.map(|part| part.map(Frame::data)))),
        None => HttpBody::empty(),
    }
}
