//! The database that a node keeps its stores in, used directly.

use std::time::Instant;

use anyhow::{Context as _, Result};
use redb::{Database, ReadableDatabase as _, ReadableTable as _, TableDefinition};
use tempfile::TempDir;

use crate::places;
use crate::statistics::nanos_since;
use crate::timed::Timed;

const TABLE: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("values");
const KEY: &str = "key";
const VALUE: [u8; 100] = [b'x'; 100];

/// A database on the same disk as those of nodes.
pub(crate) struct Redb {
    database: Database,
    _folder: TempDir,
}

impl Redb {
    pub(crate) fn new() -> Result<Self> {
        let folder = places::on_disk("redb")?;
        Ok(Self { database: Database::create(folder.path().join("db"))?, _folder: folder })
    }

    /// Performs `times` reads or durable writes, each in its own transaction, as a node does without
    /// concurrent requests.
    pub(crate) fn repeat(&self, operation: &str, times: u32) -> Result<Timed> {
        let operation = if operation == "read" { Self::read } else { Self::write };
        let begun = Instant::now();
        let one = |_| {
            let begun = Instant::now();
            operation(self)?;
            Ok(nanos_since(begun))
        };
        let each = (0..times).map(one).collect::<Result<_>>()?;
        Ok(Timed { all: begun.elapsed(), each })
    }

    fn read(&self) -> Result<()> {
        let table = self.database.begin_read()?.open_table(TABLE)?;
        let value = table.get(KEY)?.context("there is nothing under the key")?;
        std::hint::black_box(value.value().to_vec());
        Ok(())
    }

    fn write(&self) -> Result<()> {
        let transaction = self.database.begin_write()?;
        transaction.open_table(TABLE)?.insert(KEY, VALUE.as_slice())?;
        Ok(transaction.commit()?)
    }
}
