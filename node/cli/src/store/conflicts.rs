//! `wattle store conflicts`.

use anyhow::Result;
use clap::Args;
use wattle_contracts::id::ComponentId;
use wattle_node_api::{Base64Bytes, CONFLICTS_QUESTION, ConflictingWrite, DataLine};

use super::bytes;
use crate::data_access::StoreArgs;
use crate::output::{print, print_json, rfc3339, shown, table};

/// The largest value that the table shows, in bytes.
const MAX_SHOWN: usize = 80;

#[derive(Args)]
pub(crate) struct Conflicts {
    /// The store, named by its provider.
    #[arg(value_name = "APP/STORE")]
    store: ComponentId,
    #[command(flatten)]
    at: StoreArgs,
}

impl Conflicts {
    pub(super) async fn run(self) -> Result<()> {
        let mut writes = Vec::new();
        let mut on_line = |line| {
            if let DataLine::Conflict(write) = line {
                writes.push(write);
            }
            Ok(true)
        };
        self.at.ask(&self.store, (CONFLICTS_QUESTION, &()), &mut on_line).await?;
        if self.at.node.json {
            return print_json(&writes);
        }
        if writes.is_empty() {
            return print(&format!("{} has no conflicts\n", self.store));
        }
        let rows: Vec<_> = writes.iter().map(row).collect();
        print(&table(["BUCKET", "KEY", "OUTCOME", "WRITTEN", "VALUE"], &rows))
    }
}

fn row(write: &ConflictingWrite) -> [String; 5] {
    let short = write.value.as_ref().filter(|Base64Bytes(value)| value.len() <= MAX_SHOWN);
    let text = short.and_then(|Base64Bytes(value)| str::from_utf8(value).ok());
    [
        shown(&write.bucket),
        shown(&write.key),
        if write.kept { "kept" } else { "lost" }.into(),
        rfc3339(write.written_ms),
        text.map_or_else(|| format!("({})", bytes(write.bytes)), shown),
    ]
}
