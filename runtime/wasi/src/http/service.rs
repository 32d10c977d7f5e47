//! HTTP requests to a WASI 0.3 component, which returns its response and may write the body afterwards.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt as _;
use tokio::sync::oneshot;
use wasmtime::Store;
use wasmtime::component::Accessor;
use wasmtime_wasi_http::p2::bindings::http::types::ErrorCode;
use wasmtime_wasi_http::p3::{self, bindings::Service};
use wasmtime_wasi_http::{Error, WasiBody};

use super::Head;
use crate::StoreData;

/// Runs `service` until its response is delivered and all its tasks have finished.
pub fn handle<'a>(
    service: &'a Service,
    store: &'a mut Store<StoreData>,
    request: p3::Request,
    set: oneshot::Sender<Head>,
) -> BoxFuture<'a, wasmtime::Result<()>> {
    let work = async move |component: &Accessor<StoreData>| -> wasmtime::Result<()> {
        match service.handle(component, request).await? {
            Err(code) => {
                let why = match code {
                    p3::bindings::http::types::ErrorCode::InternalError(Some(why)) => why,
                    code => format!("{code:?}"),
                };
                let _ = set.send(Err(ErrorCode::InternalError(Some(why))));
            }
            Ok(response) => {
                let (end, delivered) = oneshot::channel();
                let delivered = delivered.shared();
                let outcome =
                    delivered.clone().map(|end| end.map_err(|_| Error::ConnectionTerminated));
                let response =
                    component.with(|mut store| response.into_http(&mut store, outcome))?;
                // If the receiver is gone, the response is dropped, which the component observes.
                let response =
                    response.map(|body| Delivery { body, end: Some(end) }.boxed_unsync());
                let _ = set.send(Ok(response));
                let _ = delivered.await;
            }
        }
        poll_fn(|context| component.poll_no_interesting_tasks(context)).await;
        Ok(())
    };
    Box::pin(async move { store.run_concurrent(work).await? })
}

/// A response body in transit. `end` is signalled once the body is fully consumed, and dropped if
/// it is abandoned.
struct Delivery {
    body: WasiBody,
    end: Option<oneshot::Sender<()>>,
}

impl Delivery {
    /// Whether the body is fully consumed. A reader that knows the length does not poll for the end.
    fn is_taken(&self) -> bool {
        self.body.is_end_stream() || self.body.size_hint().exact() == Some(0)
    }

    fn complete(&mut self) {
        if let Some(end) = self.end.take() {
            let _ = end.send(());
        }
    }
}

impl Body for Delivery {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        let polled = Pin::new(&mut self.body).poll_frame(context);
        match &polled {
            Poll::Ready(None) => self.complete(),
            Poll::Ready(Some(Ok(_))) if self.is_taken() => self.complete(),
            _ => {}
        }
        polled
    }

    /// False until the end has been consumed, because the component waits for that.
    fn is_end_stream(&self) -> bool {
        self.end.is_none() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for Delivery {
    fn drop(&mut self) {
        if self.is_taken() {
            self.complete();
        }
    }
}
