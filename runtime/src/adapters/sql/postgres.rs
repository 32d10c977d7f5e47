//! The functions of `fermyon:spin/postgres` and `spin:postgres`.

use wasmtime::component::{Lift, Linker, Lower, Resource};
use wattle_contracts::provider::{SqlError, SqlErrorKind, SqlRequest, SqlRows, SqlValue};
use wattle_runtime_wasi::StoreData;

use super::connection::{BadParameter, Connection, Handle, Reply};
use super::functions::{Functions, Outcome, Work};
use super::server_error::ServerError;
use super::wit::fermyon::spin::postgres::PgError;
use super::wit::fermyon::spin2_0_0::rdbms_types as v2;
use super::wit::spin::postgres3_0_0::postgres as v3;
use super::wit::spin::postgres4_1_0::postgres as v4;
use crate::state::State;

/// The parameter type of one version, which selects its other types.
pub(super) trait Parameter: Lift + Sized + 'static {
    type RowSet: From<SqlRows> + Lower + 'static;
    type Error: From<v2::Error> + From<SqlError> + Lower + 'static;

    fn convert(self) -> Result<SqlValue, BadParameter>;
}

/// A `connection-builder`, with the name of its database.
struct Builder(String);

/// Spin 1, where each statement has an address.
pub(super) fn add_1(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    let mut functions = Functions::of(linker, "fermyon:spin/postgres")?;
    functions.blocking("query", |state, arguments| {
        Ok(run_at::<SqlRows>(state, arguments)?.map(|found| found.map(v2::RowSet::from)))
    })?;
    functions.blocking("execute", run_at::<u64>)
}

pub(super) fn add_2(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    add_connection::<v2::ParameterValue>(&mut Functions::of(linker, "fermyon:spin/postgres@2.0.0")?)
}

pub(super) fn add_3(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    add_connection::<v3::ParameterValue>(&mut Functions::of(
        linker,
        "spin:postgres/postgres@3.0.0",
    )?)
}

pub(super) fn add_4(linker: &mut Linker<StoreData>, version: &str) -> wasmtime::Result<()> {
    type P = v4::ParameterValue;
    let mut functions = Functions::of(linker, &format!("spin:postgres/postgres@{version}"))?;
    add_connection::<P>(&mut functions)?;
    #[cfg(feature = "wasi-0-3")]
    {
        use super::postgres_values::{columns, row};
        functions.concurrent("[static]connection.open-async", open::<P>)?;
        functions.concurrent("[method]connection.execute-async", run::<P, u64>)?;
        functions.streaming("[method]connection.query-async", run::<P, SqlRows>, columns, row)?;
    }
    functions.resource::<Builder>("connection-builder")?;
    functions.blocking("[constructor]connection-builder", |state, (address,): (String,)| {
        // A name that is too long stays so, and `build` refuses it.
        let database = database_in(&address).chars().take(SqlRequest::MAX_NAME + 1).collect();
        Ok(Work::ready(state.table().push(Builder(database))?))
    })?;
    // Like the server itself, its certificate authority is a setting of the provider.
    functions.blocking(
        "[method]connection-builder.set-ca-root",
        |_, _: (Resource<Builder>, String)| Ok(Work::ready(Ok::<(), v4::Error>(()))),
    )?;
    functions.both("[method]connection-builder.build", |state, (builder,): (Resource<Builder>,)| {
        let database = state.table().get(&builder)?.0.clone();
        Connection::open(state, &database, connection_failed::<v4::Error>)
    })
}

fn add_connection<P: Parameter>(functions: &mut Functions<'_>) -> wasmtime::Result<()> {
    functions.resource::<Connection>("connection")?;
    functions.blocking("[static]connection.open", open::<P>)?;
    functions.blocking("[method]connection.execute", run::<P, u64>)?;
    functions.blocking("[method]connection.query", |state, arguments| {
        Ok(run::<P, SqlRows>(state, arguments)?.map(|found| found.map(P::RowSet::from)))
    })
}

fn open<P: Parameter>(state: &mut State, (address,): (String,)) -> Outcome<Handle, P::Error> {
    Connection::open(state, database_in(&address), connection_failed)
}

fn run<P: Parameter, T: Reply>(
    state: &mut State,
    (handle, text, values): (Handle, String, Vec<P>),
) -> Outcome<T, P::Error> {
    match parameters(values) {
        Ok(parameters) => Connection::of(state, &handle)?.run(state, text, parameters),
        Err(error) => Ok(Work::ready(Err(error.into()))),
    }
}

fn run_at<T: Reply>(
    state: &mut State,
    (address, text, values): (String, String, Vec<v2::ParameterValue>),
) -> Outcome<T, PgError> {
    let ready = parameters(values).and_then(|parameters| {
        let opened = Connection::implicit(state, database_in(&address));
        opened.map(|connection| (connection, parameters)).map_err(connection_failed)
    });
    let work = match ready {
        Ok((connection, parameters)) => connection.run(state, text, parameters)?,
        Err(error) => Work::ready(Err(error)),
    };
    Ok(work.map(|result| result.map_err(PgError::from)))
}

fn parameters<P: Parameter>(values: Vec<P>) -> Result<Vec<SqlValue>, v2::Error> {
    let converted: Result<_, _> = values.into_iter().map(P::convert).collect();
    converted.map_err(|why| v2::Error::BadParameter(why.to_string()))
}

/// The database in a URL, or in settings such as `host=db dbname=shop`.
fn database_in(address: &str) -> &str {
    let name = match address.trim().split_once("://").filter(|(scheme, _)| !scheme.contains('=')) {
        Some((_, rest)) => {
            // A password may have an unescaped slash or question mark.
            let login = rest
                .split_once('@')
                .filter(|(login, _)| !(login.contains('?') && login.contains('=')));
            let rest = login.map_or(rest, |(_, rest)| rest);
            let (path, query) = rest.split_once('?').unwrap_or((rest, ""));
            let named = query.split('&').find_map(|pair| pair.strip_prefix("dbname="));
            named.or_else(|| Some(path.split_once('/')?.1))
        }
        None => address.split("dbname").skip(1).find_map(|rest| {
            Some(rest.trim_start().strip_prefix('=')?.split_whitespace().next()?.trim_matches('\''))
        }),
    };
    name.filter(|name| !name.is_empty()).unwrap_or(SqlRequest::DEFAULT)
}

fn connection_failed<E: From<v2::Error>>(error: SqlError) -> E {
    v2::Error::ConnectionFailed(error.why).into()
}

impl From<SqlError> for v2::Error {
    fn from(error: SqlError) -> Self {
        match error.kind {
            SqlErrorKind::Unavailable => Self::ConnectionFailed(error.why),
            _ => Self::QueryFailed(error.why),
        }
    }
}

impl From<SqlError> for v4::Error {
    fn from(error: SqlError) -> Self {
        let Some(ServerError { severity, code, message, detail, extras }) = ServerError::of(&error)
        else {
            return v2::Error::from(error).into();
        };
        let error = v4::DbError { as_text: error.why, severity, code, message, detail, extras };
        Self::QueryFailed(v4::QueryError::DbError(error))
    }
}

impl From<v2::Error> for v4::Error {
    fn from(error: v2::Error) -> Self {
        match error {
            v2::Error::ConnectionFailed(why) => Self::ConnectionFailed(why),
            v2::Error::BadParameter(why) => Self::BadParameter(why),
            v2::Error::QueryFailed(why) => Self::QueryFailed(v4::QueryError::Text(why)),
            v2::Error::ValueConversionFailed(why) => Self::ValueConversionFailed(why),
            v2::Error::Other(why) => Self::Other(why),
        }
    }
}

impl From<v2::Error> for PgError {
    fn from(error: v2::Error) -> Self {
        match error {
            v2::Error::ConnectionFailed(why) => Self::ConnectionFailed(why),
            v2::Error::BadParameter(why) => Self::BadParameter(why),
            v2::Error::QueryFailed(why) => Self::QueryFailed(why),
            v2::Error::ValueConversionFailed(why) => Self::ValueConversionFailed(why),
            v2::Error::Other(why) => Self::OtherError(why),
        }
    }
}
