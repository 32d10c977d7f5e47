//! `wasmcloud:postgres@0.2.0`, whose functions are `async`.

use wasmtime::component::Linker;
use wattle_contracts::provider::{SqlError, SqlErrorKind, SqlRows};
use wattle_runtime_wasi::StoreData;

use super::{Arguments, BadParameter, Functions, TOKEN, Work, batch, prepare, run, value};
use crate::adapters::sql::server_error::ServerError;
use crate::adapters::sql::wit::wasmcloud::postgres0_2_0::types::{DbError, Error};

pub(crate) fn add_query(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    let mut functions = Functions::of(linker, "wasmcloud:postgres/query@0.2.0")?;
    functions.streaming(
        "query",
        run::<SqlRows, Error>,
        |names, _| names,
        |types, row| types.iter().zip(row).map(|(of, found)| value(of, found)).collect::<Vec<_>>(),
    )?;
    functions.concurrent("query-batch", batch::<Error>)
}

pub(crate) fn add_prepared(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    let mut functions = Functions::of(linker, "wasmcloud:postgres/prepared@0.2.0")?;
    functions.concurrent("prepare", prepare::<Error>)?;
    functions.concurrent("exec", |state, (token, values): Arguments| {
        match token.strip_prefix(TOKEN) {
            Some(text) => run::<u64, Error>(state, (text.into(), values)),
            None => Ok(Work::ready(Err(Error::UnknownPreparedStatement))),
        }
    })
}

impl From<SqlError> for Error {
    fn from(error: SqlError) -> Self {
        if let Some(ServerError { severity, code, message, detail, extras }) =
            ServerError::of(&error)
        {
            return Self::QueryFailed(DbError { code, severity, message, detail, extras });
        }
        match error.kind {
            SqlErrorKind::Syntax | SqlErrorKind::NoSuchTable => Self::InvalidQuery(error.why),
            SqlErrorKind::Unavailable => Self::ConnectionFailed(error.why),
            _ => Self::Other(error.why),
        }
    }
}

impl From<BadParameter> for Error {
    fn from(error: BadParameter) -> Self {
        Self::InvalidParams(error.to_string())
    }
}
