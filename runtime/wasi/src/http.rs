//! `wasi:http` 0.2, and the rules that it shares with 0.3.

#[cfg(feature = "wasi-0-3")]
pub mod service;

use http::Response;
use wasmtime::component::Resource;
use wasmtime_wasi_http::p2::bindings::LinkOptions;
use wasmtime_wasi_http::p2::bindings::http::outgoing_handler;
use wasmtime_wasi_http::p2::bindings::http::types::{
    self, ErrorCode, HostOutgoingRequest as _, Method, OutgoingRequest,
};
use wasmtime_wasi_http::p2::body::HyperOutgoingBody;
use wasmtime_wasi_http::{WasiHttp, WasiHttpCtxView, WasiHttpView as _};

use crate::StoreData;
use crate::wasi_2::Functions;

/// The response that a component has set, with a streaming body.
pub type Head = Result<Response<HyperOutgoingBody>, ErrorCode>;

/// Maximum length of an HTTP method, in bytes. The target and the scheme have their own limits.
pub(super) const MAX_METHOD: usize = 64;

/// The authority of an outgoing request that has none, and is for the component's own app.
pub(super) const NO_HOST: &str = ":80";

/// Adds `wasi:http/outgoing-handler`.
pub(super) fn add_outgoing_handler(functions: &mut Functions<'_>) -> wasmtime::Result<()> {
    functions.func_wrap("handle", |mut store, (request, options)| {
        Ok((send(&mut store.data_mut().http(), request, options)?,))
    })
}

/// Sends a request. Unlike the library, it accepts one without an authority.
pub(super) fn send(
    http: &mut WasiHttpCtxView<'_>,
    request: Resource<OutgoingRequest>,
    options: Option<Resource<types::RequestOptions>>,
) -> wasmtime::Result<Result<Resource<types::FutureIncomingResponse>, ErrorCode>> {
    http.table.get_mut(&request)?.authority.get_or_insert_with(|| NO_HOST.into());
    match outgoing_handler::Host::handle(http, request, options) {
        Ok(response) => Ok(Ok(response)),
        Err(error) => Ok(Err(error.downcast()?)),
    }
}

/// Sets the method of a request. Without a limit, each request could hold one as long as the component's output limit.
pub(super) fn set_method(
    http: &mut WasiHttpCtxView<'_>,
    request: Resource<OutgoingRequest>,
    method: Method,
) -> wasmtime::Result<Result<(), ()>> {
    match &method {
        Method::Other(name) if name.len() > MAX_METHOD => Ok(Err(())),
        _ => http.set_method(request, method),
    }
}

/// Adds `wasi:http/types`, with a length limit on methods.
pub(super) fn add_types(functions: &mut Functions<'_>) -> wasmtime::Result<()> {
    let options = &(&LinkOptions::default()).into();
    types::add_to_linker_instance::<_, WasiHttp>(functions, options, StoreData::http)?;
    functions.func_wrap("[method]outgoing-request.set-method", |mut store, (request, method)| {
        Ok((set_method(&mut store.data_mut().http(), request, method)?,))
    })
}
