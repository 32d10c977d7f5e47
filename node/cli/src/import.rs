//! `wattle app import`.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use clap::Args;
use wattle_contracts::manifest::MAX_TEXT_FILE;
use wattle_node_local::input::read_file;
use wattle_project::ImportOptions;

use super::output::print;

/// Convert a Spin or wasmCloud manifest.
///
/// The new manifest is written to standard output. Changes of meaning, and the remaining manual steps, are written to
/// standard error. Files that need another layout are copied to the folder `imported`.
#[derive(Args)]
pub(super) struct Import {
    /// The manifest to convert: `spin.toml` (version 1 or 2), `wadm.yaml` of wasmCloud 1, or `.wash/config.yaml` or a
    /// WorkloadDeployment of wasmCloud 2. Its paths are kept, so save the new manifest in the app's folder.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The value of a Spin variable, instead of its default. May be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = variable)]
    variable: Vec<(String, String)>,
    /// An SQL file of a Spin app, which becomes a migration. May be repeated. Default: the SQL files in the app's
    /// folder.
    #[arg(long, value_name = "FILE[:DATABASE]")]
    sqlite: Vec<String>,
}

impl Import {
    pub(super) fn run(self) -> Result<()> {
        let name = self.file.display().to_string();
        let bytes =
            read_file(&self.file, MAX_TEXT_FILE).with_context(|| format!("can't read {name}"))?;
        let options = ImportOptions {
            variables: self.variable.into_iter().collect(),
            sqlite: self.sqlite.iter().map(|text| sql_file(text)).collect(),
        };
        let imported = wattle_project::import(&name, &bytes, &options)?;
        imported.copy_files().context("can't copy the app's files to the folder `imported`")?;
        print(&imported.manifest.to_string())?;
        for note in imported.notes {
            eprintln!("{note}");
        }
        Ok(())
    }
}

fn variable(text: &str) -> Result<(String, String)> {
    let (name, value) = text.split_once('=').context("expected NAME=VALUE")?;
    Ok((name.into(), value.into()))
}

/// A file and its database. The `@` of `spin up --sqlite @FILE` is accepted.
fn sql_file(text: &str) -> (PathBuf, String) {
    let text = text.strip_prefix('@').unwrap_or(text);
    let (file, database) = text.rsplit_once(':').unwrap_or((text, "default"));
    (file.into(), database.into())
}
