//! JavaScript and TypeScript with jco, and AssemblyScript with its own compiler: both from npm.

mod bundler;

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;

use super::version;
use crate::process::{self, Tool};
use crate::{BuildError, BuildLine, Part};

/// Debian's package is too old.
pub(super) const NPM: Tool =
    Tool { name: "npm", install: "get Node.js 26 from https://nodejs.org" };

/// The oldest Node.js that the tools run on. New projects require a later one, but those of earlier releases must still build.
const OLDEST: u32 = 20;

pub(super) fn javascript(
    part: &Part,
    scratch: &Path,
    on_line: &mut dyn FnMut(BuildLine),
) -> Result<PathBuf, BuildError> {
    install(part, "jco", on_line)?;
    let made = scratch.join("component.wasm");
    bundler::write(&part.folder.join(scratch), &part.interfaces())?;
    let mut jco = process::command(&part.folder, "jco");
    jco.arg("componentize").arg(main(part)?);
    jco.args(["--bundle", "--bundle-config"]).arg(scratch.join(bundler::CONFIG));
    jco.arg("--wit").arg(scratch.join(bundler::WIT)).args(["--world-name", bundler::WORLD]);
    jco.arg("--out").arg(&made);
    process::run(jco, NPM, on_line)?;
    Ok(made)
}

pub(super) fn assemblyscript(
    part: &Part,
    scratch: &Path,
    on_line: &mut dyn FnMut(BuildLine),
) -> Result<PathBuf, BuildError> {
    install(part, "asc", on_line)?;
    let made = scratch.join("module.wasm");
    let mut asc = process::command(&part.folder, "asc");
    asc.arg("--outFile").arg(&made);
    process::run(asc, NPM, on_line)?;
    Ok(made)
}

/// Installs the dependencies in the project's `package.json`, unless they are already installed.
fn install(
    part: &Part,
    program: &str,
    on_line: &mut dyn FnMut(BuildLine),
) -> Result<(), BuildError> {
    let Some(node) = process::output_of(&part.folder, "node", &["--version"]) else {
        return Err(NPM.lacks("Node.js is missing"));
    };
    if version(&node).is_some_and(|(major, _)| major < OLDEST) {
        return Err(NPM.lacks(format!("Node.js {node} is too old")));
    }
    if process::is_installed(&part.folder, program) {
        return Ok(());
    }
    let mut npm = process::command(&part.folder, "npm");
    npm.args(["install", "--no-fund", "--no-audit"]);
    process::run(npm, NPM, on_line)?;
    if process::is_installed(&part.folder, program) {
        Ok(())
    } else {
        Err(BuildError::NoComponent {
            why: format!(
                "package.json does not install `{program}`; `wattle new` creates one that does"
            ),
        })
    }
}

/// The file that `package.json` names as `main`.
fn main(part: &Part) -> Result<String, BuildError> {
    let path = part.folder.join("package.json");
    let text = fs::read(&path).map_err(|why| BuildError::File { path: path.clone(), why })?;
    let package: Value = serde_json::from_slice(&text)
        .map_err(|why| BuildError::File { path: path.clone(), why: why.into() })?;
    let main = package.get("main").and_then(Value::as_str).unwrap_or("index.js");
    Ok(main.to_owned())
}
