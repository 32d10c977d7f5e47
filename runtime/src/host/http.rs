//! A component's outgoing HTTP requests, and the limits on the data buffered outside its memory.

use std::sync::{Arc, LazyLock};

use http::HeaderName;
use http_body_util::BodyExt;
use tokio::time::Instant;
use wasmtime_wasi_http::{
    DEFAULT_FORBIDDEN_HEADERS, Error, ForbiddenHeaderFilter, RequestOptions, WasiBody,
    WasiHttpHooks,
};

use crate::deadline::{MAX_QUIET, MovingDeadline};
use crate::host_services::HttpTimeouts;
use crate::http_body::HttpBody;
use crate::http_heads::is_grpc;
use crate::state::ActiveCall;

/// The interface through which a component handles HTTP requests.
pub(crate) const REQUEST_HANDLER: &str = "wasi:http/incoming-handler";

/// The WASI 0.3 interface through which a component handles HTTP requests.
#[cfg(feature = "wasi-0-3")]
pub(crate) const SERVICE: &str = "wasi:http/handler";

/// The headers that components can neither read nor write. A static, because a constant would be
/// rebuilt for each comparison.
static FORBIDDEN_HEADERS: [HeaderName; 9] = DEFAULT_FORBIDDEN_HEADERS;

/// Shared, because every request needs it.
static FORBIDDEN: LazyLock<ForbiddenHeaderFilter> =
    LazyLock::new(|| Arc::new(|name| FORBIDDEN_HEADERS.contains(name)));

/// Maximum size of one write to a body, in bytes. Two such chunks are buffered for the reader in
/// host memory, which the component's limits don't cover.
const BODY_PIECE: usize = 64 << 10;

/// Number of bodies per call that use the large chunk size. Further ones use [`SMALL_PIECE`]. Most
/// components write only a few, but one that writes a thousand may have them all open at once.
const MAX_LARGE_BODIES: u32 = 64;

/// Maximum size of one write to any further body, in bytes.
const SMALL_PIECE: usize = 4 << 10;

/// The work that remains after the response head has arrived.
type Rest = Box<dyn Future<Output = Result<(), Error>> + Send>;

impl WasiHttpHooks for ActiveCall {
    fn forbidden_header_filter(&mut self) -> ForbiddenHeaderFilter {
        FORBIDDEN.clone()
    }

    fn p2_outgoing_body_buffer_chunks(&mut self) -> usize {
        1
    }

    /// Called once per body.
    fn p2_outgoing_body_chunk_size(&mut self) -> usize {
        self.bodies = self.bodies.saturating_add(1);
        if self.bodies <= MAX_LARGE_BODIES { BODY_PIECE } else { SMALL_PIECE }
    }

    #[cfg(feature = "wasi-0-3")]
    fn p3_outgoing_body_chunk_size(&mut self) -> usize {
        self.p2_outgoing_body_chunk_size()
    }

    fn send_request(
        &mut self,
        request: http::Request<WasiBody>,
        options: Option<RequestOptions>,
        _written: Rest,
    ) -> Box<dyn Future<Output = Result<(http::Response<WasiBody>, Rest), Error>> + Send> {
        let (mut context, gate) = match self.outbound() {
            Ok(outbound) => outbound.into_parts(),
            Err(error) => {
                return Box::new(async move { Err(Error::InternalError(Some(error.message))) });
            }
        };
        let Some(place) = self.under_way() else {
            return Box::new(async { Err(Error::ConnectionLimitReached) });
        };
        // The request's body takes whatever the component writes from now on.
        self.gate.note_bypass();
        let (actor, deadline) = (self.actor.clone(), self.deadline.clone());
        let moving = deadline.moving().filter(|_| is_grpc(request.headers()));
        let stream = moving.map(MovingDeadline::outgoing_stream);
        if moving.is_some_and(|deadline| deadline.has_client()) {
            // Many servers send their head only with the first message. A provider on another node must wait for it too.
            context.deadline = context.deadline.max(Instant::now() + MAX_QUIET);
        }
        let is_rehearsed = actor.host_services.clock_and_random().is_some();
        let options = options.unwrap_or_default();
        let timeouts = HttpTimeouts {
            connect: options.connect_timeout,
            first_byte: options.first_byte_timeout,
            between_bytes: options.between_bytes_timeout,
        };
        Box::new(async move {
            gate.pass().await.map_err(|error| Error::InternalError(Some(error.message)))?;
            let sent = actor.host_services.send_http(
                context,
                &actor.id,
                request.map(HttpBody::new),
                timeouts,
            );
            let response = if is_rehearsed {
                // Rehearsals don't use real time.
                sent.await?
            } else {
                deadline.limit(sent).await.map_err(|_| Error::HttpResponseTimeout)??
            };
            let response = response.map(|body| {
                // The request stays outstanding until its body is read or dropped.
                let body = body.map_frame(move |frame| {
                    let _ = (&place, &stream);
                    frame
                });
                body.map_err(Into::into).boxed_unsync()
            });
            let rest: Rest = Box::new(async { Ok(()) });
            Ok((response, rest))
        })
    }
}

#[cfg(test)]
mod tests;
