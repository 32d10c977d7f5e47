//! The guests in Rust: the workspace `tests/guests` and the examples, which share one target folder.

use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};

use crate::command;
use crate::paths;

/// The compilation target of the guests.
pub(crate) const TARGET: &str = "wasm32-wasip2";

/// Compiles every workspace.
pub(crate) fn build() -> Result<()> {
    install_target()?;
    for folder in workspaces()? {
        command::run(cargo(&folder).args(["build", "--release", "--locked", "--workspace"]))
            .with_context(|| format!("compiling the guests in {}", folder.display()))?;
    }
    Ok(())
}

/// Reads a built component.
pub(crate) fn component(package: &str) -> Result<Vec<u8>> {
    let path = paths::guests_build().join(TARGET).join("release").join(format!("{package}.wasm"));
    fs::read(&path).with_context(|| format!("reading {}", path.display()))
}

/// Returns a `cargo` command for one of the [`workspaces`].
pub(crate) fn cargo(workspace: &Path) -> Command {
    let mut cargo = command::cargo();
    cargo.current_dir(workspace);
    cargo.env("CARGO_BUILD_TARGET", TARGET).env("CARGO_TARGET_DIR", paths::guests_build());
    // Flags for native code don't apply to WebAssembly, so replace them instead of adding to them.
    cargo.env_remove("RUSTFLAGS").env("CARGO_ENCODED_RUSTFLAGS", remap_path_flags());
    // Clippy generates different code, and a component must be the same on every machine.
    cargo.env_remove("RUSTC_WORKSPACE_WRAPPER");
    cargo
}

/// Downloads the target's standard library when it is missing.
pub(crate) fn install_target() -> Result<()> {
    let sysroot =
        command::ask(Command::new("rustc").args(["--print", "sysroot"])).map(PathBuf::from);
    let installed = |sysroot: &Path| sysroot.join("lib/rustlib").join(TARGET).join("lib").is_dir();
    if sysroot.as_deref().is_some_and(installed) {
        return Ok(());
    }
    command::run(Command::new("rustup").args(["target", "add", TARGET])).with_context(|| {
        format!("the Rust target {TARGET} is missing: install Rust with rustup, then run `rustup target add {TARGET}`")
    })
}

/// Compiler flags that keep this machine's paths out of the components, whose panic messages name source files.
fn remap_path_flags() -> String {
    let home = env::var_os("CARGO_HOME").map(PathBuf::from);
    let home = home.or_else(|| env::var_os("HOME").map(|home| PathBuf::from(home).join(".cargo")));
    let mut places = vec![(paths::root(), "wattle")];
    places.extend(home.map(|home| (home, "cargo")));
    let flag =
        |(place, name): (PathBuf, &str)| format!("--remap-path-prefix={}={name}", place.display());
    places.into_iter().map(flag).collect::<Vec<_>>().join("\u{1f}")
}

/// Returns the folders of the Cargo workspaces with guests: `tests/guests`, each example in Rust, and the SDK.
pub(crate) fn workspaces() -> Result<Vec<PathBuf>> {
    let examples = fs::read_dir(paths::root().join("examples")).context("listing the examples")?;
    let mut folders = Vec::new();
    for entry in examples {
        folders.push(entry?.path());
    }
    folders.retain(|folder| folder.join("Cargo.toml").is_file());
    folders.sort();
    folders.insert(0, paths::root().join("tests/guests"));
    folders.push(paths::root().join("node/sdk"));
    Ok(folders)
}
