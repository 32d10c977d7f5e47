//! An operator's SQL statements. They don't wait for migrations, whose failure they may have to repair.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::stream;
use tokio::time::timeout;
use wattle_contracts::call::CallError;
use wattle_contracts::id::ComponentId;
use wattle_contracts::provider::{
    ScriptStatement, SqlDialect, SqlErrorKind, SqlReply, SqlRequest, SqlRows,
};
use wattle_contracts::record::{Backend, LimitSpec};
use wattle_contracts::wire::reasons::Reason;
use wattle_mesh_core::desired_state::Target;
use wattle_mesh_net::BodyStream;
use wattle_node_api::{DataLine, READ_ONLY_SQL_QUESTION, SqlQuery};
use wattle_node_base::question::Question;
use wattle_node_providers::sql::{ScriptFailure, open_databases, run_queries, run_script};

use super::{DataAccess, invalid, response};
use crate::ProviderAccess;

/// Number of rows in one line of the response.
const ROWS_PER_LINE: usize = 200;

/// The first words that the audit log repeats. Any other may be a secret that was pasted by mistake.
const KEYWORDS: [&str; 12] = [
    "ALTER", "CREATE", "DELETE", "DROP", "EXPLAIN", "INSERT", "PRAGMA", "REPLACE", "SELECT",
    "TRUNCATE", "UPDATE", "WITH",
];

impl DataAccess {
    /// Runs the statements of an [`SqlQuery`].
    pub fn answer_sql(&self, question: &Question) -> Result<BodyStream, CallError> {
        let (query, provider) = (question.read::<SqlQuery>()?, question.target.clone());
        if let Some(copy) = self.copy_named(&provider) {
            self.admit_to_copy(question, &copy, &query.database, "query")?;
            let access = self.clone();
            return Ok(in_time(query.timeout_millis, async move {
                let statements =
                    split(SqlDialect::Sqlite, &query.script).map_err(|error| error.message)?;
                let opened = access.open_database_of(copy, &query.database).await;
                let (opened, _files) = opened.map_err(|error| format!("{error:#}"))?;
                lines_of(&statements, run_script(&*opened, &query.database, &statements).await)
            }));
        }
        let desired = self.refresher.fresh_desired_state();
        let (backend, is_declared) = match desired.target(&provider)? {
            Target::Provider(spec) if spec.kind.is_sql() => {
                let name = query.database.as_str();
                let has_migrations = spec
                    .migrations
                    .as_ref()
                    .is_some_and(|all| all.by_database().contains_key(name));
                let backend = self.providers.served_backend(&provider, spec)?.clone();
                (backend, has_migrations || name == SqlRequest::DEFAULT)
            }
            _ => return Err(invalid(format!("`{provider}` is not a provider of SQL databases"))),
        };
        SqlRequest::check_name(&query.database).map_err(invalid)?;
        let kind = |statement: &ScriptStatement<'_>| {
            KEYWORDS
                .into_iter()
                .find(|known| statement.keyword().eq_ignore_ascii_case(known))
                .unwrap_or("other")
        };
        let kinds: BTreeSet<&str> =
            split(dialect_of(&backend), &query.script)?.iter().map(kind).collect();
        let has_write = kinds
            .iter()
            .any(|kind| !matches!(*kind, "EXPLAIN" | "PRAGMA" | "SELECT" | "WITH" | "other"));
        self.admit(question, &query.database, Vec::from_iter(kinds).join(", "))?;
        // Only the database can tell whether the other statements write.
        let allowed = self.state.check_writing_question(question);
        let may_write = question.name != READ_ONLY_SQL_QUESTION && allowed.is_ok();
        if has_write {
            allowed?;
        }

        let providers = Arc::clone(&self.providers);
        Ok(in_time(query.timeout_millis, async move {
            run(&*providers, &provider, &backend, &query, is_declared, may_write).await
        }))
    }
}

/// The response with the lines of `work`, which is cancelled after the timeout.
fn in_time(
    timeout_millis: u64,
    work: impl Future<Output = Result<Vec<DataLine>, String>> + Send + 'static,
) -> BodyStream {
    response(stream::once(async move {
        let time = Duration::from_millis(timeout_millis).min(LimitSpec::MAX_TIME);
        let late = |_| {
            Err(format!(
                "no result within {time:?}, so the statements were cancelled: raise --timeout. A commit that had begun may have succeeded"
            ))
        };
        let lines = timeout(time, work).await.unwrap_or_else(late);
        lines.unwrap_or_else(|why| vec![DataLine::Failed(why)])
    }))
}

/// PostgreSQL's rules are closest to the standard.
fn dialect_of(backend: &Backend) -> SqlDialect {
    SqlDialect::of(backend).unwrap_or(SqlDialect::Postgres)
}

fn split(dialect: SqlDialect, script: &str) -> Result<Vec<ScriptStatement<'_>>, CallError> {
    match dialect.split(script) {
        Ok(statements) if statements.is_empty() => Err(invalid("there is no statement")),
        statements => statements.map_err(|error| invalid(format!("line {}: {error}", error.line))),
    }
}

/// Runs the statements. They create their database only if it `is_declared`.
async fn run(
    providers: &dyn ProviderAccess,
    provider: &ComponentId,
    backend: &Backend,
    query: &SqlQuery,
    is_declared: bool,
    may_write: bool,
) -> Result<Vec<DataLine>, String> {
    let statements = split(dialect_of(backend), &query.script).map_err(|error| error.message)?;
    let databases =
        open_databases(providers, provider, backend).await.map_err(|error| error.why)?;
    if !is_declared
        && let Some(names) = databases.names()
        && !names.contains(&query.database)
    {
        let names = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
        return Err(format!(
            "`{provider}` has no database `{}` (it has: {names}); a component or a migration creates one",
            query.database
        ));
    }
    if !may_write {
        return lines_of(&statements, run_queries(&*databases, &query.database, &statements).await);
    }

    let lines = lines_of(&statements, run_script(&*databases, &query.database, &statements).await)?;
    if statements.iter().any(|statement| !statement.keyword().eq_ignore_ascii_case("select")) {
        providers.forget_failed_migrations(provider);
        providers.reread_outbox(provider);
    }
    Ok(lines)
}

/// The lines with the results of `statements`.
fn lines_of(
    statements: &[ScriptStatement<'_>],
    replies: Result<Vec<SqlReply>, ScriptFailure>,
) -> Result<Vec<DataLine>, String> {
    let replies = replies.map_err(|ScriptFailure { line, error }| {
        if Reason::NotLeading.matches(&error.why) {
            return error.why;
        }
        let line = line.filter(|_| statements.len() > 1).map(|line| format!("line {line}: "));
        let effect = if error.kind == SqlErrorKind::Unavailable {
            "the outcome is unknown"
        } else {
            "nothing was changed"
        };
        format!("{}{error}; {effect}", line.unwrap_or_default())
    })?;
    let mut lines = Vec::new();
    for (&ScriptStatement { line, .. }, reply) in statements.iter().zip(replies) {
        let (SqlRows { columns, rows, .. }, changed) = match reply {
            SqlReply::Rows(found) => (found, None),
            SqlReply::Changed(count) => (SqlRows::default(), Some(count)),
            _ => (SqlRows::default(), None),
        };
        lines.push(DataLine::Statement { line, columns, changed });
        let mut rows =
            rows.into_iter().map(|row| row.into_iter().map(Into::into).collect()).peekable();
        while rows.peek().is_some() {
            lines.push(DataLine::Rows(rows.by_ref().take(ROWS_PER_LINE).collect()));
        }
    }
    lines.push(DataLine::Done);
    Ok(lines)
}
