//! The bodies of requests to hosts outside the mesh, and of their responses.

use std::time::Duration;

use futures::{StreamExt as _, stream};
use http::{HeaderValue, Method, Request, header};
use http_body::Body as _;
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use wattle_runtime::{BodyError, HttpBody, HttpOutError};

/// Timeout for the first part of a body. After it, the body is sent chunked, even if it turns out to be empty.
const FIRST_PART_TIMEOUT: Duration = Duration::from_millis(50);

/// Sets the framing of a request: a length, or chunked encoding. The client does this itself, except for methods that
/// rarely have a body (GET), whose body it would silently drop. A body to which a component wrote nothing counts as
/// absent.
pub(super) async fn with_length(request: Request<HttpBody>) -> Request<HttpBody> {
    let (mut parts, mut body) = request.into_parts();
    let is_known = body.size_hint().exact().is_some();
    if !body.is_end_stream() && !is_known && !parts.headers.contains_key(header::CONTENT_LENGTH) {
        match tokio::time::timeout(FIRST_PART_TIMEOUT, body.frame()).await {
            Ok(None) => body = HttpBody::empty(),
            Ok(Some(first)) => {
                let first = stream::once(std::future::ready(first));
                body = HttpBody::new(StreamBody::new(first.chain(BodyStream::new(body))));
            }
            Err(_) => {}
        }
        if !body.is_end_stream() {
            let chunked = HeaderValue::from_static("chunked");
            parts.headers.insert(header::TRANSFER_ENCODING, chunked);
        }
    }
    // For these methods, servers expect an explicit length of 0 (RFC 9110, section 8.6).
    if body.is_end_stream() && [Method::POST, Method::PUT, Method::PATCH].contains(&parts.method) {
        parts.headers.insert(header::CONTENT_LENGTH, HeaderValue::from_static("0"));
    }
    Request::from_parts(parts, body)
}

/// Makes `body` fail if no frame arrives for the duration `most`.
pub(super) fn in_pace(body: HttpBody, most: Duration) -> HttpBody {
    let frames = stream::unfold(Some(BodyStream::new(body)), move |frames| async move {
        let mut frames = frames?;
        match tokio::time::timeout(most, frames.next()).await {
            Ok(Some(frame)) => Some((frame, Some(frames))),
            Ok(None) => None,
            Err(_) => Some((Err(BodyError(HttpOutError::ReadTimeout)), None)),
        }
    });
    HttpBody::new(StreamBody::new(frames))
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use bytes::Bytes;
    use http_body::Frame;

    use super::*;

    /// A body of unknown length, as components write them.
    fn written(parts: &'static [&'static str]) -> HttpBody {
        let frames = parts.iter().map(|part| Ok::<_, Infallible>(Frame::data(Bytes::from(*part))));
        HttpBody::new(StreamBody::new(stream::iter(frames)))
    }

    #[tokio::test]
    async fn a_body_is_sent_with_any_method_and_an_absent_one_stays_absent() {
        for method in ["GET", "POST"] {
            let request = |body| Request::builder().method(method).body(body).unwrap();
            let sent = with_length(request(written(&["que", "ry"]))).await;
            assert_eq!(sent.headers()[header::TRANSFER_ENCODING], "chunked");
            assert_eq!(sent.into_body().collect().await.unwrap().to_bytes(), "query");

            let sent = with_length(request(written(&[]))).await;
            assert!(!sent.headers().contains_key(header::TRANSFER_ENCODING));
            assert_eq!(sent.headers().contains_key(header::CONTENT_LENGTH), method == "POST");

            let sent = with_length(request(HttpBody::full("whole"))).await;
            assert!(sent.headers().is_empty(), "the client says it");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_body_is_aborted() {
        let silent = stream::pending::<Result<Frame<Bytes>, Infallible>>();
        let body = written(&["a"]);
        let body = HttpBody::new(StreamBody::new(
            BodyStream::new(body).chain(silent.map(|frame| frame.map_err(|never| match never {}))),
        ));
        let error = in_pace(body, Duration::from_secs(3)).collect().await.err().unwrap();
        assert_eq!(error, BodyError(HttpOutError::ReadTimeout));
    }
}
