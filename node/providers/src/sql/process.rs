//! The SQL databases of a process provider: translates statements to its protocol.

use futures::future::BoxFuture;
use wattle_contracts::provider::{
    SqlError, SqlErrorKind, SqlReply, SqlRows, SqlStatement, SqlValue,
};
use wattle_provider::protocol::{Answer, Request};
use wattle_provider::sql::{Request as Sql, Rows, Statement, Value};

use crate::backends::processes::client::{Client, Failure, RequestSequence};
use crate::error::BackendError;
use crate::sql::{self, Databases, Transaction};

impl Databases for Client {
    fn run<'a>(
        &'a self,
        database: &'a str,
        statement: SqlStatement,
    ) -> BoxFuture<'a, Result<SqlReply, SqlError>> {
        Box::pin(async move {
            let returns_rows = statement.returns_rows;
            // A query may change something, too.
            let (answer, _) = self.change(request(database, None, statement)?, &[]).await?;
            reply(answer, returns_rows)
        })
    }

    fn begin<'a>(
        &'a self,
        database: &'a str,
    ) -> BoxFuture<'a, Result<Box<dyn Transaction>, SqlError>> {
        Box::pin(async move {
            let begin =
                |transaction| Request::Sql(Sql::Begin { database: database.into(), transaction });
            let session = Client::begin(self, begin, roll_back).await?;
            Ok(Box::new(ProcessTransaction { session, database: database.into() })
                as Box<dyn Transaction>)
        })
    }

    fn check(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        Box::pin(Client::check(self))
    }
}

struct ProcessTransaction {
    session: RequestSequence,
    database: String,
}

impl Transaction for ProcessTransaction {
    fn run(&mut self, statement: SqlStatement) -> BoxFuture<'_, Result<SqlReply, SqlError>> {
        Box::pin(async move {
            let returns_rows = statement.returns_rows;
            let request = request(&self.database, Some(self.session.number), statement)?;
            reply(self.session.ask(request, Vec::new()).await?.0, returns_rows)
        })
    }

    fn end(self: Box<Self>, commit: bool) -> BoxFuture<'static, Result<(), SqlError>> {
        let transaction = self.session.number;
        let request =
            if commit { Request::Sql(Sql::Commit { transaction }) } else { roll_back(transaction) };
        Box::pin(async move { Ok(self.session.end(request).await?) })
    }
}

fn roll_back(transaction: u64) -> Request {
    Request::Sql(Sql::RollBack { transaction })
}

fn request(
    database: &str,
    transaction: Option<u64>,
    statement: SqlStatement,
) -> Result<Request, SqlError> {
    let SqlStatement { text, parameters, returns_rows } = statement;
    let parameters = parameters.into_iter().map(parameter).collect::<Result<_, _>>()?;
    let statement =
        Statement { database: database.into(), transaction, statement: text, parameters };
    Ok(Request::Sql(if returns_rows { Sql::Query(statement) } else { Sql::Execute(statement) }))
}

fn parameter(value: SqlValue) -> Result<Value, SqlError> {
    Ok(match value {
        SqlValue::Null => Value::Null,
        SqlValue::Boolean(value) => Value::Boolean(value),
        SqlValue::Integer(value) => Value::Integer(value),
        SqlValue::Real(value) if value.is_finite() => Value::Real(value),
        SqlValue::Real(value) => {
            let why = format!("a process can't be given the parameter {value}: pass it as text");
            return Err(SqlError::new(SqlErrorKind::Syntax, why));
        }
        SqlValue::Text(value) => Value::Text(value),
        SqlValue::Blob(blob) => Value::Blob { blob },
    })
}

fn reply(answer: Answer, returns_rows: bool) -> Result<SqlReply, SqlError> {
    if !returns_rows {
        return Ok(SqlReply::Changed(answer.number.ok_or(Failure::UnexpectedResponse)?));
    }
    let Rows { columns, types, values } = answer.rows.ok_or(Failure::UnexpectedResponse)?;
    let rows = values.into_iter().map(|row| row.into_iter().map(column).collect()).collect();
    sql::RowCollector::checked(SqlRows { columns, types, rows })
}

fn column(value: Value) -> SqlValue {
    match value {
        Value::Null => SqlValue::Null,
        Value::Boolean(value) => SqlValue::Boolean(value),
        Value::Integer(value) => SqlValue::Integer(value),
        Value::Real(value) => SqlValue::Real(value),
        Value::Text(value) => SqlValue::Text(value),
        Value::Blob { blob } => SqlValue::Blob(blob),
    }
}

impl From<Failure> for SqlError {
    fn from(failure: Failure) -> Self {
        let kind = match &failure {
            Failure::Answered { kind: Some(kind), .. } => match kind.as_str() {
                "constraint" => SqlErrorKind::Constraint,
                "syntax" => SqlErrorKind::Syntax,
                "no-such-table" => SqlErrorKind::NoSuchTable,
                "busy" => SqlErrorKind::Busy,
                "too-large" => SqlErrorKind::TooLarge,
                "unavailable" => SqlErrorKind::Unavailable,
                "refused" => SqlErrorKind::Refused,
                "rolled-back" => SqlErrorKind::RolledBack,
                _ => SqlErrorKind::Other,
            },
            Failure::Away(_) => SqlErrorKind::Unavailable,
            Failure::Answered { .. } | Failure::UnexpectedResponse => SqlErrorKind::Other,
        };
        Self::new(kind, failure.to_string())
    }
}
