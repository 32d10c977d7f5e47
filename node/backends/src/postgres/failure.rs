//! Failures of requests to PostgreSQL, with advice for people and remedies for the backend.

use std::time::Duration;
use std::{fmt, io};

use postgres_protocol::message::backend::ErrorResponseBody;
use tokio_postgres::error::SqlState;
use tokio_postgres::fallible_iterator::FallibleIterator as _;
use wattle_node_providers::error::{BackendError, Cause, Variant};

/// The length at which each part of a server's error is cut, in bytes. A detail may quote whole values.
const MAX_ERROR_PART: usize = 1024;

pub(super) const PASSWORD_ADVICE: &str =
    "store the user's password as a secret: wattle secret put APP/PROVIDER password";

#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// A request that every store refuses.
    #[error("{0}")]
    Refused(String),
    /// A message of the server exceeds the client's limit.
    #[error("{0}: select less data per row")]
    TooLarge(io::Error),
    /// The statement needs a part of the protocol that the client lacks.
    #[error("{0}")]
    Unsupported(&'static str),
    /// An error of the backend that uses the client, which gets it back unchanged.
    #[error("{0}")]
    Caller(Cause),
    /// The server rejected the statement and is ready for the next one.
    #[error("{}", .0.with_advice())]
    Server(Box<ServerError>),
    /// The statement failed on cached types or a cached plan, which have been evicted.
    #[error(transparent)]
    Outdated(Box<Failure>),
    /// The statement may have been executed.
    #[error("the connection broke: {0}")]
    Broken(#[from] io::Error),
    /// The reason for each server.
    #[error("{why}")]
    Unreachable {
        why: String,
        /// A server responded, and refused the login.
        is_denied: bool,
    },
    #[error(
        "all {0} connections that this node may open are in use: raise the setting `connections`"
    )]
    Busy(usize),
    #[error("no answer within {0:?}")]
    Late(Duration),
    #[error(
        "the server is read-only, as a standby is: name the primary in the URL, or all servers"
    )]
    ReadOnly,
    #[error(
        "the table {table} does not exist and can't be created: {why}. Give this user the right \
         to create it, or have its owner run: {statement}"
    )]
    NoTable { table: String, why: String, statement: String },
}

/// The way to recover from a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Remedy {
    /// Create the missing table. Nothing was done.
    CreateTable,
    /// Repeat the statement. Nothing was done.
    Repeat,
    /// Use a new connection. The statement may have been executed.
    Reconnect,
}

impl From<Failure> for BackendError {
    fn from(failure: Failure) -> Self {
        let variant: Variant = match &failure {
            Failure::Unreachable { is_denied: true, .. } | Failure::NoTable { .. } => Self::Denied,
            Failure::Unreachable { .. }
            | Failure::Broken(_)
            | Failure::Busy(_)
            | Failure::Late(_) => Self::Unreachable,
            Failure::ReadOnly => Self::Misconfigured,
            Failure::Refused(_) => Self::Rejected,
            Failure::Server(error) => match error.code {
                SqlState::INSUFFICIENT_PRIVILEGE => Self::Denied,
                SqlState::READ_ONLY_SQL_TRANSACTION => Self::Misconfigured,
                SqlState::DISK_FULL | SqlState::OUT_OF_MEMORY => Self::Full,
                SqlState::DATA_CORRUPTED | SqlState::INDEX_CORRUPTED => Self::Damaged,
                _ if matches!(error.class(), "08" | "57") => Self::Unreachable,
                _ => Self::Other,
            },
            Failure::TooLarge(_)
            | Failure::Unsupported(_)
            | Failure::Caller(_)
            | Failure::Outdated(_) => Self::Other,
        };
        variant(failure.into())
    }
}

impl Failure {
    /// Whether the statement may have been executed, if the server was unreachable or has not responded.
    pub(crate) fn unanswered(&self) -> Option<bool> {
        match self {
            Self::Unreachable { .. } => Some(false),
            Self::Late(_) | Self::Broken(_) => Some(true),
            _ => None,
        }
    }

    pub(crate) fn code(&self) -> Option<&SqlState> {
        if let Self::Server(error) = self { Some(&error.code) } else { None }
    }

    /// Whether a read-only server has refused a write.
    pub(crate) fn is_refused_write(&self) -> bool {
        self.code() == Some(&SqlState::READ_ONLY_SQL_TRANSACTION)
    }

    pub(crate) fn remedy(&self) -> Option<Remedy> {
        match self {
            Self::Broken(_) => Some(Remedy::Reconnect),
            Self::Outdated(_) => Some(Remedy::Repeat),
            _ => match *self.code()? {
                SqlState::UNDEFINED_TABLE => Some(Remedy::CreateTable),
                // After a refused write, the pool has moved on to the next server.
                SqlState::READ_ONLY_SQL_TRANSACTION
                | SqlState::T_R_DEADLOCK_DETECTED
                | SqlState::T_R_SERIALIZATION_FAILURE => Some(Remedy::Repeat),
                _ => None,
            },
        }
    }
}

/// An error that the server or a pooler has reported.
#[derive(Debug, thiserror::Error)]
pub(crate) struct ServerError {
    pub(crate) code: SqlState,
    message: String,
    detail: Option<String>,
    hint: Option<String>,
}

impl ServerError {
    pub(crate) fn parse(body: &ErrorResponseBody) -> io::Result<Box<Self>> {
        let code = SqlState::INTERNAL_ERROR;
        let mut error = Self { code, message: String::new(), detail: None, hint: None };
        let mut fields = body.fields();
        while let Some(field) = fields.next()? {
            let bytes = field.value_bytes();
            let text = match bytes.split_at_checked(MAX_ERROR_PART) {
                Some((start, [_, ..])) => format!("{}…", String::from_utf8_lossy(start)),
                _ => String::from_utf8_lossy(bytes).into_owned(),
            };
            match field.type_() {
                b'C' => error.code = SqlState::from_code(&text),
                b'M' => error.message = text,
                b'D' => error.detail = Some(text),
                b'H' => error.hint = Some(text),
                _ => {}
            }
        }
        Ok(Box::new(error))
    }

    /// The class of its code (PostgreSQL's manual, appendix A).
    pub(crate) fn class(&self) -> &str {
        self.code.code().get(..2).unwrap_or_default()
    }

    /// Whether the server rejects this kind of connection, with or without TLS.
    pub(super) fn rejects_connection(&self) -> bool {
        // PgBouncer gives all of its errors the second code.
        [SqlState::INVALID_AUTHORIZATION_SPECIFICATION, SqlState::PROTOCOL_VIOLATION]
            .contains(&self.code)
    }

    /// Whether another node has just created the same table.
    pub(crate) fn is_duplicate_table(&self) -> bool {
        // A race causes the last two, in spite of IF NOT EXISTS.
        [SqlState::DUPLICATE_TABLE, SqlState::DUPLICATE_OBJECT, SqlState::UNIQUE_VIOLATION]
            .contains(&self.code)
    }

    /// Adds advice for an operator, about a login or the table of a key-value store.
    pub(super) fn with_advice(&self) -> String {
        let advice = match self.code {
            SqlState::INVALID_PASSWORD => PASSWORD_ADVICE,
            SqlState::INVALID_AUTHORIZATION_SPECIFICATION => {
                "check the user in the URL, and whether the server's pg_hba.conf asks for TLS or a client certificate \
                 (the settings `certificate` and `key`)"
            }
            SqlState::TOO_MANY_CONNECTIONS => {
                "lower the setting `connections`, or raise the server's max_connections"
            }
            SqlState::INVALID_CATALOG_NAME => {
                "create it (CREATE DATABASE), or name another one in the URL"
            }
            SqlState::READ_ONLY_SQL_TRANSACTION => return format!("{self}; {}", Failure::ReadOnly),
            SqlState::INSUFFICIENT_PRIVILEGE => {
                "the user needs SELECT, INSERT, UPDATE and DELETE on the table"
            }
            SqlState::UNDEFINED_COLUMN
            | SqlState::DATATYPE_MISMATCH
            | SqlState::INVALID_COLUMN_REFERENCE
            | SqlState::UNDEFINED_FUNCTION => {
                "that table was not created by Wattle: name another one (the setting `table`)"
            }
            _ => return self.to_string(),
        };
        format!("{self}; {advice}")
    }
}

/// The adapters for PostgreSQL split this text into its parts again (`runtime/src/adapters/sql/server_error.rs`).
impl fmt::Display for ServerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        for (label, text) in [("DETAIL", &self.detail), ("HINT", &self.hint)] {
            if let Some(text) = text {
                write!(f, "; {label}: {text}")?;
            }
        }
        write!(f, " ({})", self.code.code())
    }
}
