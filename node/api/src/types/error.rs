//! The body of an error response.

use serde::{Deserialize, Serialize};
use wattle_contracts::call::{CallError, ErrorKind};

/// The response to a failed request.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ApiError {
    /// The message for the operator.
    pub error: String,
    /// The kind of failure, if a call failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "crate::if_known::field")]
    pub kind: Option<ErrorKind>,
    /// Whether the call is known not to have begun, so that a retry can't make it run twice.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub not_begun: bool,
}

impl From<CallError> for ApiError {
    fn from(error: CallError) -> Self {
        Self { kind: Some(error.kind), not_begun: error.is_unprocessed(), error: error.message }
    }
}
