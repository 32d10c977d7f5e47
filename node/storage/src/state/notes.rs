//! Small values that the node rewrites often. Each write costs the disk one block.

use anyhow::Result;
use redb::{ReadableTable as _, TableDefinition, TableError};

use super::Database;
use super::database::{Routine, Subject};

/// The notes, by name. The table has the type that repairs and backups of every release assume.
pub(super) const NOTES: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("notes");

impl Database {
    /// The note `name`, if there is one. Blocks.
    pub fn note(&self, name: &str) -> Result<Option<Vec<u8>>> {
        let own = Subject::Note(name.to_owned());
        Self::read_again(|| {
            let (read, mut tail) = self.read_with_tail(|subject| *subject == own)?;
            if let Some(Routine::Note(_, note)) = tail.pop() {
                return Ok(Some(note));
            }
            match read.open_table(NOTES) {
                Err(TableError::TableDoesNotExist(_)) => Ok(None),
                table => Ok(table?.get(name)?.map(|row| row.value().to_vec())),
            }
        })
    }

    /// Replaces the note `name` durably.
    pub async fn write_note(&self, name: &str, note: Vec<u8>) -> Result<()> {
        self.write_to_tail(Routine::Note(name.to_owned(), note), None).await
    }
}
