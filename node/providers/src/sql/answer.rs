//! Collects the rows of a query's result.

use wattle_contracts::provider::{SqlError, SqlErrorKind, SqlReply, SqlRows, SqlValue};

/// The rows of a result, within the limits of a response.
#[derive(Default)]
pub struct RowCollector {
    rows: SqlRows,
    /// The total size of their values, in bytes.
    bytes: usize,
}

impl RowCollector {
    /// Validates the rows that a component or a process has returned.
    pub(crate) fn checked(found: SqlRows) -> Result<SqlReply, SqlError> {
        let SqlRows { columns, mut types, rows } = found;
        if rows.iter().any(|row| row.len() != columns.len()) {
            let why = "a row in the provider's response does not have one value for each column";
            return Err(SqlError::new(SqlErrorKind::Other, why));
        }
        types.resize(columns.len(), String::new());
        let mut answer = Self::default();
        answer.describe(columns.into_iter().zip(types));
        rows.into_iter().try_for_each(|row| answer.push(row))?;
        Ok(answer.into())
    }

    /// Sets the columns: the name of each, and the database's name for its type.
    pub fn describe(&mut self, columns: impl Iterator<Item = (String, String)>) {
        (self.rows.columns, self.rows.types) = columns.unzip();
    }

    /// Whether it has a row.
    pub fn has_rows(&self) -> bool {
        !self.rows.rows.is_empty()
    }

    /// Adds a row.
    pub fn push(&mut self, row: Vec<SqlValue>) -> Result<(), SqlError> {
        self.bytes += row.iter().map(SqlValue::size).sum::<usize>();
        let too_large = |what: String| {
            let why = format!("the result has more than {what}: select less, with LIMIT");
            SqlError::new(SqlErrorKind::TooLarge, why)
        };
        if self.rows.rows.len() == SqlRows::MAX_ROWS {
            return Err(too_large(format!("{} rows", SqlRows::MAX_ROWS)));
        }
        if self.bytes > SqlRows::MAX_BYTES {
            return Err(too_large(format!("{} bytes", SqlRows::MAX_BYTES)));
        }
        self.rows.rows.push(row);
        Ok(())
    }
}

impl From<RowCollector> for SqlReply {
    fn from(answer: RowCollector) -> Self {
        Self::Rows(answer.rows)
    }
}
