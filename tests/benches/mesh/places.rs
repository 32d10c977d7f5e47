//! Paths that the benchmark uses.

use std::env;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use tempfile::TempDir;

/// The root of the repository.
pub(crate) fn root() -> PathBuf {
    // Cargo provides the package's current path at run time. The compiled-in path is for a binary started by hand.
    let package = env::var_os("CARGO_MANIFEST_DIR")
        .map_or_else(|| PathBuf::from(env!("CARGO_MANIFEST_DIR")), PathBuf::from);
    package.parent().map_or_else(|| package.clone(), Path::to_path_buf)
}

/// A folder on the repository's disk, since the temporary folder may be in memory.
pub(crate) fn on_disk(name: &str) -> Result<TempDir> {
    let (prefix, parent) = (format!("bench-{name}-"), root().join("target"));
    let made = tempfile::Builder::new().prefix(&prefix).tempdir_in(&parent);
    made.with_context(|| format!("can't make a folder in {}", parent.display()))
}

/// The node's binary, built with the same profile as this, unless `WATTLE_BENCH_PROGRAM` names another.
pub(crate) fn wattle() -> Result<PathBuf> {
    if let Some(program) = env::var_os("WATTLE_BENCH_PROGRAM") {
        return Ok(program.into());
    }
    wattle_tests::paths::built_wattle()
        .context("the node's binary is not there: run `cargo xtask bench`, which builds it")
}

/// The cargo profile of the node's binary, which is the name of its folder.
pub(crate) fn profile() -> Result<String> {
    let program = wattle()?;
    let folder = program.parent().and_then(Path::file_name).unwrap_or_default();
    Ok(format!("`{}`", folder.display()))
}

/// A component that `cargo xtask guests` builds.
pub(crate) fn guest(name: &str) -> Result<Vec<u8>> {
    let path = guest_path(name);
    fs::read(&path)
        .with_context(|| format!("can't read {}: run `cargo xtask guests`", path.display()))
}

/// A guest with a custom section that makes it another file, which nodes fetch and compile.
pub(crate) fn guest_version(name: &str, version: u32) -> Result<Vec<u8>> {
    Ok([&guest(name)?[..], &[0, 6, 1, b'v'], &version.to_le_bytes()].concat())
}

pub(crate) fn guest_path(name: &str) -> PathBuf {
    root().join("target/guests").join(name).with_extension("wasm")
}

/// The size of all files in `folder` and its subfolders, in bytes.
pub(crate) fn size_below(folder: &Path) -> Result<u64> {
    let size = |entry: std::io::Result<fs::DirEntry>| {
        let path = entry?.path();
        if path.is_dir() { size_below(&path) } else { Ok(path.metadata()?.len()) }
    };
    fs::read_dir(folder)?.map(size).sum()
}
