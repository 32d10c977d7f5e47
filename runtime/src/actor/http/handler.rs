//! The interface through which a component handles HTTP requests.

use http::Request;
use tokio::sync::oneshot;
use wasmtime::Store;
use wasmtime::component::{ComponentExportIndex, Instance, InstancePre, Resource};
use wasmtime_wasi_http::WasiHttpView as _;
use wasmtime_wasi_http::p2::bindings::http::types::{IncomingRequest, ResponseOutparam, Scheme};
#[cfg(feature = "wasi-0-3")]
use wasmtime_wasi_http::p3::{self, bindings::ServiceIndices};
use wattle_runtime_wasi::StoreData;
use wattle_runtime_wasi::http::Head;
#[cfg(feature = "wasi-0-3")]
use wattle_runtime_wasi::http::service;
use wattle_runtime_wasi::wasi_2::{WASI, candidates};

use crate::actor::exports::Exports;
use crate::host::REQUEST_HANDLER;
#[cfg(feature = "wasi-0-3")]
use crate::host::SERVICE;
use crate::http_body::HttpBody;

/// A component's HTTP handler.
pub(in crate::actor) enum Handler {
    /// The function of `wasi:http/incoming-handler`, which has the same type in the release candidates.
    Incoming(ComponentExportIndex),
    /// `wasi:http/handler`, of WASI 0.3.
    #[cfg(feature = "wasi-0-3")]
    Service(ServiceIndices),
}

/// A request that is ready to be passed to a component.
pub(super) enum Accepted {
    Incoming(ComponentExportIndex, Resource<IncomingRequest>, Resource<ResponseOutparam>),
    #[cfg(feature = "wasi-0-3")]
    Service(ServiceIndices, Box<p3::Request>, oneshot::Sender<Head>),
}

impl Handler {
    /// The handler among these exports, if there is one.
    pub(in crate::actor) fn of(
        exports: &Exports,
        instances: &InstancePre<StoreData>,
    ) -> wasmtime::Result<Option<Self>> {
        #[cfg(feature = "wasi-0-3")]
        if exports.has(SERVICE) {
            return Ok(Some(Self::Service(ServiceIndices::new(instances)?)));
        }
        if !exports.has(REQUEST_HANDLER) {
            return Ok(None);
        }
        let component = instances.component();
        let handle = [WASI].into_iter().chain(candidates::VERSIONS).find_map(|version| {
            let name = format!("{REQUEST_HANDLER}@{version}");
            component.get_export_index(Some(&component.get_export_index(None, &*name)?), "handle")
        });
        let Some(handle) = handle else {
            wasmtime::bail!("nodes don't support its version of `{REQUEST_HANDLER}`: use {WASI}");
        };
        Ok(Some(Self::Incoming(handle)))
    }

    /// The name of the interface.
    pub(super) fn interface(&self) -> &'static str {
        match self {
            Self::Incoming(_) => REQUEST_HANDLER,
            #[cfg(feature = "wasi-0-3")]
            Self::Service(_) => SERVICE,
        }
    }

    /// Prepares a request for the instance that will use `data`. The response head is sent to `set`.
    pub(super) fn accept(
        &self,
        data: &mut StoreData,
        request: Request<HttpBody>,
        set: oneshot::Sender<Head>,
    ) -> wasmtime::Result<Accepted> {
        match self {
            Self::Incoming(handler) => {
                let scheme = match request.uri().scheme_str() {
                    Some("https") => Scheme::Https,
                    _ => Scheme::Http,
                };
                let mut view = data.http();
                let request = view.new_incoming_request(scheme, request)?;
                let response = view.new_response_outparam(set)?;
                Ok(Accepted::Incoming(*handler, request, response))
            }
            #[cfg(feature = "wasi-0-3")]
            Self::Service(service) => {
                let request = Box::new(service_request(data, request));
                Ok(Accepted::Service(service.clone(), request, set))
            }
        }
    }
}

impl Accepted {
    /// Runs the handler until the component has finished.
    pub(super) async fn handle(
        self,
        store: &mut Store<StoreData>,
        instance: &Instance,
    ) -> wasmtime::Result<()> {
        match self {
            Self::Incoming(handler, request, response) => {
                let handle = instance.get_typed_func(&mut *store, handler)?;
                handle.call_async(store, (request, response)).await
            }
            #[cfg(feature = "wasi-0-3")]
            Self::Service(service, request, set) => {
                let service = service.load(&mut *store, instance)?;
                service::handle(&service, store, *request, set).await
            }
        }
    }
}

/// Converts a request to the WASI 0.3 type.
#[cfg(feature = "wasi-0-3")]
fn service_request(data: &mut StoreData, request: Request<HttpBody>) -> p3::Request {
    let (parts, body) = request.into_parts();
    let uri = parts.uri.into_parts();
    let host = || parts.headers.get(http::header::HOST)?.to_str().ok()?.parse().ok();
    let authority = uri.authority.or_else(host);
    let scheme = uri.scheme.unwrap_or(http::uri::Scheme::HTTP);
    let headers = wasmtime_wasi_http::FieldMap::new_immutable(data.http().hooks, parts.headers);
    let (request, _processed) = p3::Request::new(
        parts.method,
        Some(scheme),
        authority,
        uri.path_and_query,
        headers,
        None,
        body,
    );
    request
}
