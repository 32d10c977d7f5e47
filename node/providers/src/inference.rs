//! `wattle:inference` on the node that serves a provider: the backend trait, and the execution of calls.

mod process;

use futures::future::BoxFuture;
use tokio::time::{Instant, timeout_at};
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::ComponentId;
use wattle_contracts::record::Backend;
use wattle_mesh_core::mux::MAX_PAYLOAD;
use wattle_runtime::value::inference::{InferenceError, InferenceReply, InferenceRequest};

use crate::backends::{BackendSource, Service};
use crate::error::BackendError;

/// The contract by which components call it.
pub const CONTRACT: &str = "wattle:inference/models";

/// The models of one provider. Dropping a pending future cancels its work.
pub trait Models: Send + Sync {
    /// Executes `request` with the model of this name.
    fn ask<'a>(
        &'a self,
        model: &'a str,
        request: InferenceRequest,
    ) -> BoxFuture<'a, Result<InferenceReply, InferenceError>>;

    /// Runs the health check. The error is meant for an operator.
    fn check(&self) -> BoxFuture<'_, Result<(), BackendError>>;
}

/// Calls `function` of a provider's models, with encoded arguments and result. It is cancelled at `until`.
pub async fn serve(
    backends: &impl BackendSource,
    (provider, backend): (&ComponentId, &Backend),
    function: &str,
    arguments: &[u8],
    until: Instant,
) -> Result<Vec<u8>, CallError> {
    let (model, request) = InferenceRequest::read(function, arguments).map_err(|error| {
        let message = format!("`{function}` of `{provider}`: {error}");
        CallError::new(ErrorKind::Internal, message)
    })?;
    let done = async {
        let models = match backends.open_backend(provider, backend).await {
            Ok(Service::Inference(models)) => models,
            Ok(_) => {
                let why = format!("`{provider}` has no models");
                return Err(InferenceError::Failed(why));
            }
            Err(error) => return Err(InferenceError::Failed(error.for_component())),
        };
        models.ask(&model, request).await
    };
    let late = |_| {
        let why = "the model did not respond before the call's timeout: request less, or raise \
             `limits.time`";
        Err(InferenceError::Failed(why.into()))
    };
    let answer = InferenceReply::write(&timeout_at(until, done).await.unwrap_or_else(late));
    let (size, most) = (answer.len(), MAX_PAYLOAD);
    if size <= most {
        return Ok(answer);
    }
    let why = format!(
        "the response has {size} bytes, but the limit is {most}: pass fewer texts at a time"
    );
    Ok(InferenceReply::write(&Err(InferenceError::TooLarge(why))))
}

/// Converts the error of a failed call to the error that a component gets.
pub fn failed(error: CallError) -> InferenceError {
    match error.kind {
        ErrorKind::NotLinked | ErrorKind::NotAllowed => InferenceError::Refused(error.message),
        ErrorKind::Overloaded => InferenceError::Busy(error.message),
        ErrorKind::Unreachable
        | ErrorKind::Deadline
        | ErrorKind::Trapped
        | ErrorKind::Cancelled
        | ErrorKind::Internal => InferenceError::Failed(error.message),
    }
}

/// Scales a vector to length 1, so that vectors can be compared by their dot product.
pub fn normalize(vector: &mut [f32]) {
    let length = vector.iter().map(|part| part * part).sum::<f32>().sqrt();
    if length > 0.0 {
        vector.iter_mut().for_each(|part| *part /= length);
    }
}
