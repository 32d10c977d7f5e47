//! Why PostgreSQL did not do something: in words for people, and what may help without them.

use std::error::Error as _;
use std::io;
use std::time::Duration;

use tokio_postgres::Error;
use tokio_postgres::error::SqlState;
use wattle_contracts::provider::SqlError;

#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    /// Every store refuses this, whatever it is.
    #[error("{0}")]
    Refused(String),
    /// What a component is told as it is.
    #[error(transparent)]
    Sql(#[from] SqlError),
    #[error("{}", explain(.0))]
    Statement(#[from] Error),
    /// Of each server, why there is no connection to it.
    #[error("{0}")]
    Unreachable(String),
    #[error(
        "all {0} connections that this node may open are in use: allow more of them (the setting `connections`)"
    )]
    Busy(usize),
    #[error("no answer within {0:?}")]
    Late(Duration),
    #[error(
        "there is no table {table}, and it can't be made: {why}. Give this user the right to create it, or have its owner \
         run: {statement}"
    )]
    NoTable { table: String, why: String, statement: String },
}

/// What to do before a statement is repeated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Remedy {
    /// The table is missing; nothing was done.
    CreateTable,
    /// Nothing: the statement was undone in favour of another one.
    Repeat,
    /// This server takes no writes any more; nothing was done.
    LeaveServer,
    /// The connection broke, and the statement may have been done.
    Reconnect,
}

impl Failure {
    /// Whether the statement may have been done, where the server was not reached, or has not answered.
    pub(super) fn unanswered(&self) -> Option<bool> {
        match self {
            Self::Unreachable(_) => Some(false),
            Self::Late(_) => Some(true),
            _ => (self.remedy() == Some(Remedy::Reconnect)).then_some(true),
        }
    }

    pub(super) fn remedy(&self) -> Option<Remedy> {
        let Self::Statement(error) = self else { return None };
        let Some(code) = error.code() else {
            return error.is_closed().then_some(Remedy::Reconnect);
        };
        match *code {
            SqlState::UNDEFINED_TABLE => Some(Remedy::CreateTable),
            SqlState::T_R_DEADLOCK_DETECTED | SqlState::T_R_SERIALIZATION_FAILURE => {
                Some(Remedy::Repeat)
            }
            SqlState::READ_ONLY_SQL_TRANSACTION => Some(Remedy::LeaveServer),
            SqlState::ADMIN_SHUTDOWN
            | SqlState::CRASH_SHUTDOWN
            | SqlState::CANNOT_CONNECT_NOW
            | SqlState::IDLE_SESSION_TIMEOUT => Some(Remedy::Reconnect),
            // Whatever else a connection can suffer has a code of this class.
            _ => code.code().starts_with("08").then_some(Remedy::Reconnect),
        }
    }
}

/// Whether another node has just made the table that was to be made.
pub(super) fn is_made_already(error: &Error) -> bool {
    // The last two are what a race looks like, in spite of IF NOT EXISTS.
    let codes = [SqlState::DUPLICATE_TABLE, SqlState::DUPLICATE_OBJECT, SqlState::UNIQUE_VIOLATION];
    error.code().is_some_and(|code| codes.contains(code))
}

/// What the server or the library says, and what to do about it.
pub(super) fn explain(error: &Error) -> String {
    match advice(error) {
        Some(advice) => format!("{}; {advice}", why(error)),
        None => why(error),
    }
}

pub(super) fn why(error: &Error) -> String {
    match error.as_db_error() {
        Some(error) => format!("{} ({})", error.message(), error.code().code()),
        None => {
            let causes = std::iter::successors(error.source(), |error| (*error).source());
            causes.fold(error.to_string(), |why, cause| format!("{why}: {cause}"))
        }
    }
}

fn advice(error: &Error) -> Option<&'static str> {
    const PASSWORD: &str =
        "put the user's password as a secret: wattle secret put APP/PROVIDER password";
    let Some(code) = error.code() else {
        let source = error.source()?;
        let tls = source.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
        if let Some(rustls::Error::InvalidCertificate(_)) = tls.and_then(|tls| tls.downcast_ref()) {
            return Some(
                "the node's machine must trust the authority that signed the server's certificate, which must name the \
                 host of the URL",
            );
        }
        return (source.to_string() == "password missing").then_some(PASSWORD);
    };
    match *code {
        SqlState::INVALID_PASSWORD | SqlState::INVALID_AUTHORIZATION_SPECIFICATION => {
            Some(PASSWORD)
        }
        SqlState::TOO_MANY_CONNECTIONS => Some(
            "let each node open fewer (the setting `connections`), or the server take more (its max_connections)",
        ),
        SqlState::INVALID_CATALOG_NAME => {
            Some("have it made (CREATE DATABASE), or name another one in the URL")
        }
        SqlState::INSUFFICIENT_PRIVILEGE => {
            Some("the user needs SELECT, INSERT, UPDATE and DELETE on the table")
        }
        SqlState::UNDEFINED_COLUMN
        | SqlState::DATATYPE_MISMATCH
        | SqlState::INVALID_COLUMN_REFERENCE
        | SqlState::UNDEFINED_FUNCTION => Some(
            "that table is not one that Wattle has made: name another one (the setting `table`)",
        ),
        _ => None,
    }
}
