//! Keeps a component from running inside another one's event loop, which wasmtime does not support.
//!
//! That loop polls the `async` functions of adapters. Most of their calls reach a provider, and need no task. Only a
//! component that acts as a provider does.

use tokio::task::JoinSet;
use wattle_contracts::call::{CallError, ErrorKind};

tokio::task_local! {
    static WITHIN: ();
}

/// Marks `call` as polled by a component's event loop.
#[cfg(feature = "wasi-0-3")]
pub(crate) async fn within<T>(call: impl Future<Output = T>) -> T {
    WITHIN.scope((), call).await
}

/// Runs a component's `call`. Within an event loop, it gets its own task, which is aborted with this future.
pub(crate) async fn outside<T: Send + 'static>(
    call: futures::future::BoxFuture<'static, Result<T, CallError>>,
) -> Result<T, CallError> {
    if WITHIN.try_with(|()| ()).is_err() {
        return call.await;
    }
    let mut task = JoinSet::new();
    task.spawn(call);
    let result = task.join_next().await.and_then(Result::ok);
    result.unwrap_or_else(|| Err(CallError::new(ErrorKind::Internal, "the call was interrupted")))
}
