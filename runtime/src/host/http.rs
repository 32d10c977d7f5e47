//! A component's outgoing HTTP requests, and the limits on the data buffered outside its memory.

use std::sync::{Arc, LazyLock};

use http::HeaderName;
use http_body_util::BodyExt;
use wasmtime::StoreContextMut;
use wasmtime::component::{Linker, LinkerInstance, Resource};
use wasmtime_wasi_http::p2::bindings::LinkOptions;
use wasmtime_wasi_http::p2::bindings::http::outgoing_handler;
use wasmtime_wasi_http::p2::bindings::http::types::{
    self, ErrorCode, HostOutgoingRequest as _, IoError, Method, OutgoingRequest,
};
use wasmtime_wasi_http::{
    DEFAULT_FORBIDDEN_HEADERS, Error, ForbiddenHeaderFilter, RequestOptions, WasiBody, WasiHttp,
    WasiHttpHooks, WasiHttpView as _,
};

use super::WASI;
use super::shadow::replace;
use crate::host_services::HttpTimeouts;
use crate::http_body::HttpBody;
use crate::state::{ActiveCall, State};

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

/// Maximum length of an HTTP method, in bytes. The target and the scheme have their own limits.
pub(super) const MAX_METHOD: usize = 64;

/// The authority of an outgoing request that has none, and is for the component's own app.
pub(super) const NO_HOST: &str = ":80";

/// Adds `wasi:http/types`, with a length limit on methods and with error codes for failed bodies.
pub(super) fn add_types(linker: &mut Linker<State>) -> wasmtime::Result<()> {
    let options = LinkOptions::default();
    types::add_to_linker::<_, WasiHttp>(linker, &(&options).into(), State::http)?;
    replace(linker, &format!("wasi:http/types@{WASI}"), replace_functions)
}

/// Adds `wasi:http/outgoing-handler`. Unlike the library's, it accepts a request without an authority.
pub(super) fn add_outgoing_handler(linker: &mut Linker<State>) -> wasmtime::Result<()> {
    linker.instance(&format!("wasi:http/outgoing-handler@{WASI}"))?.func_wrap(
        "handle",
        |mut store: StoreContextMut<'_, State>,
         (request, options): (
            Resource<OutgoingRequest>,
            Option<Resource<types::RequestOptions>>,
        )| {
            let mut http = store.data_mut().http();
            http.table.get_mut(&request)?.authority.get_or_insert_with(|| NO_HOST.into());
            match outgoing_handler::Host::handle(&mut http, request, options) {
                Ok(response) => Ok((Ok(response),)),
                Err(error) => Ok((Err(error.downcast()?),)),
            }
        },
    )
}

fn replace_functions(types: &mut LinkerInstance<'_, State>) -> wasmtime::Result<()> {
    // Otherwise each request could hold a method as long as the component's output limit.
    types.func_wrap(
        "[method]outgoing-request.set-method",
        |mut store: StoreContextMut<'_, State>,
         (request, method): (Resource<OutgoingRequest>, Method)| {
            let mut http = store.data_mut().http();
            match &method {
                Method::Other(name) if name.len() > MAX_METHOD => Ok((Err(()),)),
                _ => Ok((http.set_method(request, method)?,)),
            }
        },
    )?;
    // The library's implementation only recognizes errors of outgoing bodies.
    types.func_wrap(
        "http-error-code",
        |mut store: StoreContextMut<'_, State>, (error,): (Resource<IoError>,)| {
            Ok((error_code(store.data_mut().table().get(&error)?),))
        },
    )
}

/// The HTTP error code of a stream error, if it has one.
fn error_code(error: &IoError) -> Option<ErrorCode> {
    let Some(error) = error.downcast_ref::<Error>() else {
        return error.downcast_ref::<ErrorCode>().cloned();
    };
    Some(match error {
        Error::ConnectionReadTimeout => ErrorCode::ConnectionReadTimeout,
        Error::ConnectionTerminated => ErrorCode::ConnectionTerminated,
        Error::HttpProtocolError => ErrorCode::HttpProtocolError,
        Error::HttpResponseIncomplete => ErrorCode::HttpResponseIncomplete,
        Error::HttpResponseTimeout => ErrorCode::HttpResponseTimeout,
        Error::InternalError(why) => ErrorCode::InternalError(why.clone()),
        error => ErrorCode::InternalError(Some(error.to_string())),
    })
}

/// The work that remains after the response head has arrived.
type Rest = Box<dyn Future<Output = Result<(), Error>> + Send>;

impl WasiHttpHooks for ActiveCall {
    fn is_forbidden_header(&mut self, name: &HeaderName) -> bool {
        FORBIDDEN_HEADERS.contains(name)
    }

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
        let context = match self.outbound() {
            Ok(context) => context,
            Err(error) => {
                return Box::new(async move { Err(Error::InternalError(Some(error.message))) });
            }
        };
        let Some(place) = self.under_way() else {
            return Box::new(async { Err(Error::ConnectionLimitReached) });
        };
        let (actor, deadline) = (self.actor.clone(), self.deadline.clone());
        let is_rehearsed = actor.host_services.clock_and_random().is_some();
        let options = options.unwrap_or_default();
        let timeouts = HttpTimeouts {
            connect: options.connect_timeout,
            first_byte: options.first_byte_timeout,
            between_bytes: options.between_bytes_timeout,
        };
        Box::new(async move {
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
                    let _ = &place;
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
