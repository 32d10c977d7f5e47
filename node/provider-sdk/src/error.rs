//! The error type of requests.

use std::fmt;

/// An error for the calling component.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    /// A message that says what failed and what to do.
    pub why: String,
    /// The WIT name of the case in the contract's error type: `constraint`, `no-such-model`. `None`
    /// selects the catch-all case.
    pub kind: Option<String>,
}

impl Error {
    /// Creates an error of this kind.
    pub fn new(kind: &str, why: impl Into<String>) -> Self {
        Self { why: why.into(), kind: Some(kind.into()) }
    }
}

impl From<String> for Error {
    fn from(why: String) -> Self {
        Self { why, kind: None }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.why)
    }
}

impl std::error::Error for Error {}
