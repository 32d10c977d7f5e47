//! Litestream with its default settings, and a replica in a folder.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
use jiff::Timestamp;
use rusqlite::Connection;

use crate::node::run;
use crate::places;

pub(super) const MISSING: &str = "not there: install litestream, or set WATTLE_LITESTREAM";

pub(super) struct Litestream {
    pub(super) version: String,
    /// Closing the last connection would delete the write-ahead log, after which Litestream copies everything.
    connection: Connection,
    database: PathBuf,
    replica: PathBuf,
}

impl Litestream {
    /// Replicates `database`. Returns `None` if Litestream is not installed.
    pub(super) fn start(database: &Path) -> Result<Option<Self>> {
        let Ok(version) = run(program().arg("version")) else { return Ok(None) };
        let this = Self {
            version: version.trim().into(),
            connection: Connection::open(database)?,
            database: database.into(),
            replica: database.with_extension("replica"),
        };
        this.write(
            "PRAGMA journal_mode = WAL; PRAGMA wal_autocheckpoint = 0; PRAGMA user_version = 1",
        )?;
        Ok(Some(this))
    }

    /// Runs `statements`, and returns the bytes that they add to the replica.
    pub(super) fn write(&self, statements: &str) -> Result<u64> {
        let before = places::size_below(&self.replica).unwrap_or_default();
        self.connection.execute_batch(statements)?;
        run(program().args(["replicate", "-once"]).arg(&self.database).arg(self.url()))?;
        Ok(places::size_below(&self.replica)?.saturating_sub(before))
    }

    /// The command that writes the state at `time` to `file`.
    pub(super) fn restore(&self, time: Timestamp, file: &Path) -> Command {
        let mut command = program();
        command.args(["restore", "-timestamp", &time.to_string(), "-o"]).arg(file).arg(self.url());
        command
    }

    fn url(&self) -> String {
        format!("file://{}", self.replica.display())
    }
}

fn program() -> Command {
    Command::new(std::env::var_os("WATTLE_LITESTREAM").unwrap_or_else(|| "litestream".into()))
}
