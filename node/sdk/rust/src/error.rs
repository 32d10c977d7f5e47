//! The error of all operations.

use std::fmt;

/// The result of an operation.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// An error, with a kind for the program and a message for people.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    kind: ErrorKind,
    message: String,
}

/// The category of an [`Error`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The HTTP request is malformed.
    BadRequest,
    /// A lock or a queue is in use. Nothing has changed, so retry later.
    Busy,
    /// An SQL constraint is violated.
    Constraint,
    /// A statement, a name or a value is invalid, or does not have the requested type.
    Invalid,
    /// A required store, table, row, setting or secret does not exist.
    NotFound,
    /// The link does not grant the operation.
    Refused,
    /// The transaction was rolled back by an earlier error or a timeout.
    RolledBack,
    /// A size limit is exceeded.
    TooLarge,
    /// The other side is unreachable or timed out. The operation may have taken effect.
    Unavailable,
    /// Anything else, including outages of key-value and blob stores, whose contracts have no kind for them.
    Other,
}

impl Error {
    /// Creates an error.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into() }
    }

    /// Wraps any other error, as in `.map_err(Error::other)`.
    pub fn other(error: impl fmt::Display) -> Self {
        Self::new(ErrorKind::Other, error.to_string())
    }

    /// The category.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Invalid, message)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Error {}

impl From<std::io::Error> for Error {
    fn from(error: std::io::Error) -> Self {
        Self::other(error)
    }
}

impl From<serde_json::Error> for Error {
    fn from(error: serde_json::Error) -> Self {
        Self::invalid(format!("can't convert to or from JSON: {error}"))
    }
}
