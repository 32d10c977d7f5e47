//! The types that a statement's parameters are declared with.
//!
//! PostgreSQL infers the type of an undeclared parameter from its context. That is right for `price = $1`, where a declared
//! `float8` would miss the index of a `numeric` column, but it turns 8.0 into an integer in `cents / $1`. So the server first
//! describes a statement, and only the numbers whose kind it would change are declared.

use std::sync::atomic::AtomicBool;

use postgres_protocol::Oid;
use postgres_protocol::message::backend::Message;
use postgres_protocol::message::frontend;
use tokio_postgres::error::SqlState;
use tokio_postgres::fallible_iterator::FallibleIterator as _;
use tokio_postgres::types::Type;
use wattle_contracts::provider::{SqlError, SqlErrorKind, SqlStatement, SqlValue};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

use super::queue_command;
use crate::postgres::connection::SessionState;
use crate::postgres::connections::InUse;
use crate::postgres::failure::Failure;

/// Leaves a parameter's type to the server.
const INFERRED: Oid = 0;
/// The most parameters of a statement that are tried one by one, if they can't all be declared together.
const MAX_SINGLE_TRIES: usize = 16;

/// The properties of a value that decide its declaration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Null,
    Boolean,
    Int2,
    Int4,
    Int8,
    Real,
    Text,
    Blob,
}

impl Kind {
    fn of(value: &SqlValue) -> Self {
        match value {
            SqlValue::Null => Self::Null,
            SqlValue::Boolean(_) => Self::Boolean,
            SqlValue::Integer(number) if i16::try_from(*number).is_ok() => Self::Int2,
            SqlValue::Integer(number) if i32::try_from(*number).is_ok() => Self::Int4,
            SqlValue::Integer(_) => Self::Int8,
            SqlValue::Real(_) => Self::Real,
            SqlValue::Text(_) => Self::Text,
            SqlValue::Blob(_) => Self::Blob,
        }
    }

    /// The declaration at a `level`: none that can be avoided, the value's own type for numbers, the type of their literals
    /// (many functions take only those), and then types for text and NULL as well.
    fn declaration(self, level: u8) -> Oid {
        let declared = match (self, level) {
            (Self::Boolean, _) => Type::BOOL,
            (Self::Blob, _) => Type::BYTEA,
            (_, 0) | (Self::Null | Self::Text, 1 | 2) => return INFERRED,
            (Self::Int2 | Self::Int4, 2) => Type::INT4,
            (Self::Real, 2) => Type::NUMERIC,
            (Self::Real, _) => Type::FLOAT8,
            (Self::Text, _) | (Self::Null, 3) => Type::TEXT,
            (Self::Int2 | Self::Int4 | Self::Int8 | Self::Null, _) => Type::INT8,
        };
        declared.oid()
    }

    /// Whether a value would change its kind, or overflow, as the type `oid`.
    fn is_changed_by(self, oid: Oid) -> bool {
        let is_integer = matches!(self, Self::Int2 | Self::Int4 | Self::Int8);
        match Type::from_oid(oid) {
            Some(Type::TEXT | Type::VARCHAR | Type::BPCHAR) => is_integer || self == Self::Real,
            Some(Type::INT2) => matches!(self, Self::Int4 | Self::Int8 | Self::Real),
            Some(Type::INT4) => matches!(self, Self::Int8 | Self::Real),
            Some(Type::INT8) => self == Self::Real,
            Some(Type::FLOAT8) => is_integer,
            _ => false,
        }
    }
}

/// The parameter types of one statement, for values of certain kinds.
#[derive(Default)]
pub(super) struct ParameterTypes {
    pub(super) declared: Vec<Oid>,
    /// The types that the server reported with those declarations.
    resolved: Vec<Oid>,
    /// Whether the statement's last execution was quick enough for a pipeline.
    pub(super) is_quick: AtomicBool,
}

impl ParameterTypes {
    /// Identifies a statement's text together with the kinds of its values.
    pub(super) fn cache_key(statement: &SqlStatement) -> u128 {
        let kinds = statement.parameters.iter().map(|value| Kind::of(value) as u8);
        hash(&statement.text, kinds)
    }

    /// Identifies the prepared form of a statement, alike on all nodes.
    pub(super) fn prepared_key(&self, text: &str) -> u128 {
        hash(text, self.resolved.iter().flat_map(|oid| oid.to_be_bytes()))
    }

    /// Asks the server, without executing the statement.
    pub(super) async fn resolve(
        connection: &mut InUse,
        statement: &SqlStatement,
    ) -> Result<Self, Failure> {
        let (text, count) = (&*statement.text, statement.parameters.len());
        // The server accepts surplus parameters once they are declared.
        if !text.contains(&format!("${count}")) {
            let why = format!("the statement was given {count} parameters, but has no `${count}`");
            return Err(SqlError::new(SqlErrorKind::Syntax, why).into());
        }
        let kinds: Vec<Kind> = statement.parameters.iter().map(Kind::of).collect();
        let mut types = Self::first_accepted(connection, text, &kinds).await?;
        let mut is_tried = vec![false; count];
        // A declaration may change the types that are inferred for other parameters.
        loop {
            let mut changed = Vec::new();
            let all = kinds.iter().zip(&types.declared).zip(&types.resolved).zip(&mut is_tried);
            for (index, (((kind, declared), resolved), is_tried)) in all.enumerate() {
                if *declared == INFERRED && kind.is_changed_by(*resolved) && !*is_tried {
                    *is_tried = true;
                    changed.push((index, *kind));
                }
            }
            if changed.is_empty() {
                return Ok(types);
            }
            if changed.len() > 1 && types.try_declare(connection, text, &changed, 1).await? {
                continue;
            }
            // A context that rejects both declarations, such as `text_column = $1`, keeps the inferred type.
            changed.sort_by_key(|(_, kind)| *kind != Kind::Real);
            for one in changed.chunks(1).take(MAX_SINGLE_TRIES) {
                if !types.try_declare(connection, text, one, 1).await? {
                    types.try_declare(connection, text, one, 2).await?;
                }
            }
        }
    }

    /// Whether the types that the server reports now, after a change of the schema, would change one of `values`.
    pub(super) fn are_outdated_by(&self, reported: &[Oid], values: &[SqlValue]) -> bool {
        let mut all = reported.iter().zip(&self.resolved).zip(values);
        all.any(|((now, before), value)| now != before && Kind::of(value).is_changed_by(*now))
    }

    /// Declares more and more until the server accepts the statement; it can infer nothing from `$1 + $2`.
    async fn first_accepted(
        connection: &mut InUse,
        text: &str,
        kinds: &[Kind],
    ) -> Result<Self, Failure> {
        let at = |level| kinds.iter().map(|kind| kind.declaration(level)).collect::<Vec<_>>();
        let failure = match describe(connection, text, at(0)).await {
            Err(failure) if is_type_error(&failure) => failure,
            outcome => return outcome,
        };
        for level in (1..=4).filter(|level| at(*level) != at(level - 1)) {
            match describe(connection, text, at(level)).await {
                Err(failure) if is_type_error(&failure) => {}
                outcome => return outcome,
            }
        }
        Err(failure)
    }

    /// Declares the `parameters` at `level` if the server accepts that, and returns whether it does.
    async fn try_declare(
        &mut self,
        connection: &mut InUse,
        text: &str,
        parameters: &[(usize, Kind)],
        level: u8,
    ) -> Result<bool, Failure> {
        let mut declared = self.declared.clone();
        for (index, kind) in parameters {
            if let Some(oid) = declared.get_mut(*index) {
                *oid = kind.declaration(level);
            }
        }
        match describe(connection, text, declared).await {
            Ok(types) => *self = types,
            Err(Failure::Server(error)) if matches!(error.class(), "22" | "42") => {
                return Ok(false);
            }
            Err(failure) => return Err(failure),
        }
        Ok(true)
    }
}

fn hash(text: &str, details: impl Iterator<Item = u8>) -> u128 {
    xxh3_128_with_seed(text.as_bytes(), xxh3_64(&details.collect::<Vec<_>>()))
}

fn is_type_error(failure: &Failure) -> bool {
    let codes = [
        SqlState::AMBIGUOUS_FUNCTION,
        SqlState::AMBIGUOUS_PARAMETER,
        SqlState::CANNOT_COERCE,
        SqlState::DATATYPE_MISMATCH,
        SqlState::INDETERMINATE_DATATYPE,
        SqlState::UNDEFINED_FUNCTION,
    ];
    failure.code().is_some_and(|code| codes.contains(code))
}

/// Has the server parse a statement. A savepoint keeps a failure from aborting an open transaction.
async fn describe(
    connection: &mut InUse,
    text: &str,
    declared: Vec<Oid>,
) -> Result<ParameterTypes, Failure> {
    let is_in_transaction = connection.state() != SessionState::Idle;
    let wire = &mut connection.wire;
    if is_in_transaction {
        queue_command(wire, "SAVEPOINT wattle_describe")?;
    }
    frontend::parse("", text, declared.iter().copied(), &mut wire.output)?;
    frontend::describe(b'S', "", &mut wire.output)?;
    if is_in_transaction {
        queue_command(wire, "RELEASE wattle_describe")?;
    }
    frontend::sync(&mut wire.output);
    let mut resolved = Vec::new();
    let outcome = connection.exchange(|message| {
        if let Message::ParameterDescription(description) = message {
            resolved = description.parameters().collect()?;
        }
        Ok(())
    });
    let outcome = outcome.await;
    if is_in_transaction && matches!(outcome, Err(Failure::Server(_))) {
        let undo = "ROLLBACK TO wattle_describe; RELEASE wattle_describe";
        frontend::query(undo, &mut connection.wire.output)?;
        connection.exchange(|_| Ok(())).await?;
    }
    outcome.map(|()| ParameterTypes { declared, resolved, ..ParameterTypes::default() })
}
