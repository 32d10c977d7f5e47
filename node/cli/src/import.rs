//! `wattle import`.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use clap::Args;
use wattle_contracts::manifest::MAX_TEXT_FILE;
use wattle_node_local::input::read_file;

use super::output::print;

/// Convert a Spin or wasmCloud 1 manifest.
///
/// The new manifest is written to standard output. Settings without an equivalent, and the remaining manual steps,
/// are reported with it.
#[derive(Args)]
pub(super) struct Import {
    /// The manifest to convert: `spin.toml` or `wadm.yaml`. Its paths are copied unchanged, so save the new manifest
    /// in the same folder.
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
