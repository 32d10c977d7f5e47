//! The failures of adapted functions. Each interface converts them into its own error type.

use wasmtime::component::ResourceTableError;
use wattle_contracts::call::CallError;

use super::redis::CommandError;
use crate::host_services::{KeyValueError, PublishError};
use crate::state::ForeignStore;

pub(super) type Result<T, E = AdapterError> = std::result::Result<T, E>;

/// Why an adapted function failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum AdapterError {
    /// Ends the component's call. All other errors are returned to the component.
    #[error("{0}")]
    Trap(wasmtime::Error),
    #[error(transparent)]
    Store(#[from] KeyValueError),
    #[error(transparent)]
    Publish(#[from] PublishError),
    #[error(transparent)]
    Command(#[from] CommandError),
    #[error("`{0}` is not defined")]
    Undefined(String),
    /// A secret exists, but can't be opened.
    #[error("{0}")]
    Sealed(String),
    #[error("{0} is not UTF-8 text")]
    NotText(&'static str),
    #[error("the result does not fit into the component's memory: raise `limits.memory`")]
    TooLarge,
    #[cfg(feature = "wasi-0-3")]
    #[error(
        "the component exceeded its limit of {0} concurrent operations per call: await some first"
    )]
    TooConcurrent(u32),
}

impl From<CallError> for AdapterError {
    fn from(error: CallError) -> Self {
        Self::Trap(error.into())
    }
}

impl From<ForeignStore> for AdapterError {
    fn from(error: ForeignStore) -> Self {
        Self::Trap(error.into())
    }
}

impl From<ResourceTableError> for AdapterError {
    fn from(error: ResourceTableError) -> Self {
        Self::Trap(error.into())
    }
}

/// Separates a trap from an error that the component receives.
pub(super) fn returned<T, E: From<AdapterError>>(
    result: Result<T>,
) -> wasmtime::Result<Result<T, E>> {
    match result {
        Err(AdapterError::Trap(error)) => Err(error),
        result => Ok(result.map_err(Into::into)),
    }
}
