//! `wattle import`.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use clap::Args;
use wattle_contracts::manifest::MAX_TEXT_FILE;
use wattle_node_local::input::read_file;

use super::output::print;

/// Make a manifest of one for Spin or wasmCloud 1.
///
/// The manifest goes to standard output. What has no match in it, and what is left to be done, is said beside it.
#[derive(Args)]
pub(super) struct Import {
    /// The other system's manifest: `spin.toml` or `wadm.yaml`. Files that it names are named as they stand there, so put the new one beside it.
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

impl Import {
    pub(super) fn run(self) -> Result<()> {
        let name = self.file.display().to_string();
        let bytes =
            read_file(&self.file, MAX_TEXT_FILE).with_context(|| format!("can't read {name}"))?;
        let imported = wattle_project::import(&name, &bytes)?;
        print(&imported.manifest.to_string())?;
        for note in imported.notes {
            eprintln!("{note}");
        }
        Ok(())
    }
}
