//! `cargo xtask manual`: builds the manual with mdBook.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use crate::{command, conda_package, paths};

const PROGRAM: &str = "mdbook";

/// The version that is installed if the machine has none of the same series. `book.toml` differs between the series.
const VERSION: &str = "0.5.2";

/// Builds the manual into `target/manual`.
pub(crate) fn run() -> Result<()> {
    let folder = paths::root().join("target/manual");
    build(&folder)?;
    println!("the manual is at {}", folder.join("index.html").display());
    Ok(())
}

/// Replaces the content of `folder` with the manual.
pub(crate) fn build(folder: &Path) -> Result<()> {
    let mut mdbook = Command::new(program()?);
    mdbook.arg("build").arg(paths::root().join("docs")).arg("--dest-dir").arg(folder);
    let output = mdbook.env("MDBOOK_LOG", "warn").output().context("failed to start mdbook")?;

    // mdBook only warns of a page that it renders wrongly.
    let warnings = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success() && warnings.is_empty(), "mdbook has reported:\n{warnings}");

    // It copies every file beside the pages.
    fs::remove_file(folder.join("book.toml")).context("failed to remove book.toml from the manual")
}

/// Finds mdBook, or installs it below `target/tools`: from conda-forge if the machine has micromamba, otherwise from source.
fn program() -> Result<PathBuf> {
    let series = VERSION.trim_end_matches(|c: char| c.is_ascii_digit());
    let installed = command::ask(Command::new(PROGRAM).arg("--version")).unwrap_or_default();
    if installed.starts_with(&format!("{PROGRAM} v{series}")) {
        return Ok(PROGRAM.into());
    }

    conda_package::install(PROGRAM, &format!("{PROGRAM}={VERSION}")).or_else(|_| {
        let folder = paths::tools().join(PROGRAM);
        let mut cargo = command::cargo();
        cargo.args(["install", PROGRAM, "--version", VERSION, "--locked", "--debug"]);
        cargo.args(["--no-default-features", "--features", "search", "--root"]).arg(&folder);
        // The wrapper would apply this workspace's lints, and the folder may be locked by its build.
        cargo.env_remove("RUSTC_WORKSPACE_WRAPPER").env_remove("CARGO_TARGET_DIR");
        command::run(&mut cargo).context("failed to install mdBook")?;
        Ok(folder.join("bin").join(PROGRAM))
    })
}
