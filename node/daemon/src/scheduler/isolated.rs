//! A host that refuses every call, for an instance that must have no effects.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, ready};
use wattle_contracts::call::{CallError, ErrorKind, TraceContext};
use wattle_contracts::id::{ComponentId, ContractId};
use wattle_contracts::message::{MessageId, MessageRequestError, RequestFailure};
use wattle_contracts::provider::{BlobRequest, SqlError, SqlErrorKind};
use wattle_runtime::{
    BlobAnswer, BlobData, CallContext, HostServices, HttpBody, HttpOutError, HttpTimeouts,
    ImportRoute, KeyValue, KeyValueError, LogLevel, Network, PublishError, SqlDatabase,
};

/// Refuses all calls of a component, and remembers whether there was one. Clones share that memory.
#[derive(Clone, Default)]
pub(super) struct IsolatedHost {
    was_called: Arc<AtomicBool>,
}

impl IsolatedHost {
    /// Whether it has refused a call.
    pub(super) fn was_called(&self) -> bool {
        self.was_called.load(Ordering::Relaxed)
    }

    /// Records a call, and returns the reason for its refusal.
    fn refuse(&self) -> String {
        self.was_called.store(true, Ordering::Relaxed);
        "this instance only checks that the component can start".into()
    }
}

impl HostServices for IsolatedHost {
    fn import_route(&self, _: &ComponentId, _: &ContractId, _: &str) -> Arc<dyn ImportRoute> {
        let host = self.clone();
        Arc::new(move || Err(CallError::new(ErrorKind::NotAllowed, host.refuse())))
    }

    fn key_value(&self, _: &ComponentId, _: &str) -> Result<Arc<dyn KeyValue>, KeyValueError> {
        Err(KeyValueError::Other(self.refuse()))
    }

    fn sql(&self, _: &ComponentId, _: &str) -> Result<Arc<dyn SqlDatabase>, SqlError> {
        Err(SqlError::new(SqlErrorKind::Refused, self.refuse()))
    }

    fn blobs<'a>(
        &'a self,
        _: CallContext,
        _: &'a ComponentId,
        _: BlobRequest,
        _: Option<BlobData>,
    ) -> BoxFuture<'a, Result<BlobAnswer, String>> {
        Box::pin(ready(Err(self.refuse())))
    }

    fn log(&self, _: &ComponentId, _: TraceContext, _: LogLevel, _: &str, _: &str) {}

    fn send_http<'a>(
        &'a self,
        _: CallContext,
        _: &'a ComponentId,
        _: http::Request<HttpBody>,
        _: HttpTimeouts,
    ) -> BoxFuture<'a, Result<http::Response<HttpBody>, HttpOutError>> {
        self.refuse();
        Box::pin(ready(Err(HttpOutError::Denied)))
    }

    fn publish<'a>(
        &'a self,
        _: CallContext,
        _: &'a ComponentId,
        _: String,
        _: Vec<u8>,
        _: bool,
    ) -> BoxFuture<'a, Result<Option<MessageId>, PublishError>> {
        Box::pin(ready(Err(PublishError::NotAllowed(self.refuse()))))
    }

    fn request<'a>(
        &'a self,
        _: CallContext,
        _: &'a ComponentId,
        _: String,
        _: Vec<u8>,
        _: Duration,
    ) -> BoxFuture<'a, Result<Vec<u8>, MessageRequestError>> {
        Box::pin(ready(Err(RequestFailure::Unsupported.because(self.refuse()))))
    }

    fn network(&self, _: &ComponentId) -> Option<Arc<dyn Network>> {
        self.refuse();
        None
    }

    fn secret<'a>(
        &'a self,
        _: CallContext,
        _: &'a ComponentId,
        _: &'a str,
    ) -> BoxFuture<'a, Result<Option<Vec<u8>>, String>> {
        Box::pin(ready(Err(self.refuse())))
    }
}
