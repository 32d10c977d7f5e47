//! Type-checks the dashboard's scripts, without generating any output.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result};

use crate::command;
use crate::node_js;
use crate::paths;
use crate::skipped;

/// The type checker from npm.
const TYPESCRIPT: &str = "typescript@7.1.2";

/// Checks the scripts. The check is skipped if the type checker is missing and can't be installed.
pub(crate) fn check() -> Result<()> {
    let folder = paths::tools().join(TYPESCRIPT.replace('@', "-"));
    let checker = folder.join("node_modules/typescript/bin/tsc");
    if !checker.is_file()
        && let Err(error) = install(&folder)
    {
        return skipped::left_out("the types of the dashboard's scripts", &format!("{error:#}"));
    }
    let project = paths::root().join("node/cli/src/dashboard/tsconfig.json");
    let mut node = Command::new("node");
    node.env("PATH", node_js::path());
    command::run(node.arg(checker).arg("--project").arg(project))
        .context("type-checking the dashboard's scripts")
}

fn install(folder: &Path) -> Result<()> {
    std::fs::create_dir_all(folder)?;
    let mut npm = Command::new("npm");
    npm.env("PATH", node_js::path());
    npm.args(["install", "--no-save", "--no-audit", "--no-fund", "--ignore-scripts", "--prefix"]);
    command::run(npm.arg(folder).arg(TYPESCRIPT))
}
