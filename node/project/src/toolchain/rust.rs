//! Rust: cargo, for `wasm32-wasip2`, which makes a component by itself.

mod metadata;
mod workspace;

use std::fs;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde_json::Value;

use self::metadata::{CargoTarget, Metadata};
pub(crate) use self::workspace::CargoInputs;
use crate::line_table::condense;
use crate::process::{self, Tool};
use crate::{BuildError, BuildLine, Part};

const TARGET: &str = "wasm32-wasip2";

const CARGO: Tool = Tool {
    name: "cargo",
    install: "curl --proto '=https' --tlsv1.2 -sSf https://sh.rustup.rs | sh",
};

/// The settings that give the debug information from which the line table is made.
const DEBUG_INFO: [&str; 2] =
    ["--config=profile.release.debug=1", "--config=profile.release.strip=false"];

/// Cargo's message about a built target.
#[derive(Deserialize)]
struct CargoArtifact {
    package_id: String,
    manifest_path: PathBuf,
    target: CargoTarget,
    filenames: Vec<PathBuf>,
}

pub(super) fn compile(
    part: &Part,
    scratch: &Path,
    on_line: &mut dyn FnMut(BuildLine),
) -> Result<PathBuf, BuildError> {
    check(part)?;
    let metadata = metadata(part, on_line)?;
    let (package, target) = metadata.choose(part.component.as_str())?;
    let mut cargo = process::command(&part.folder, "cargo");
    // The name alone may also be that of a dependency.
    let selected = format!("{}@{}", package.name, package.version);
    cargo.args(["build", "--release", "--target", TARGET, "-p", &selected]);
    // Only this target: the others may not compile for WebAssembly.
    cargo.arg(if target.is("bin") { format!("--bin={}", target.name) } else { "--lib".into() });
    cargo.args(DEBUG_INFO).arg("--message-format=json-render-diagnostics");
    let mut artifacts = Vec::new();
    let mut is_shown = |line: &str| match serde_json::from_str::<Value>(line) {
        Ok(message) if message.get("reason").is_some() => {
            artifacts.extend(CargoArtifact::deserialize(message));
            false
        }
        _ => true,
    };
    process::run_with(cargo, CARGO, &mut is_shown, on_line).map_err(explained)?;
    let no_component = |why| BuildError::NoComponent { why };
    let built = artifacts
        .iter()
        .filter(|one| one.package_id == package.id && one.target.kind == target.kind)
        .flat_map(|one| &one.filenames)
        .find(|file| file.extension().is_some_and(|extension| extension == "wasm"))
        .ok_or_else(|| no_component(format!("cargo wrote no .wasm file for `{}`", target.name)))?;
    let built = fs::read(built).map_err(|why| BuildError::File { path: built.clone(), why })?;
    let own_file = |file: &Path| own_file(file, &metadata.workspace_root, &artifacts);
    let component = condense(&built, &own_file, &mut |why| {
        on_line(BuildLine::Output(format!("warning: this component logs no stack traces: {why}")));
    });
    let component = component.map_err(|why| no_component(why.to_string()))?;
    let made = part.folder.join(scratch).join("component.wasm");
    fs::write(&made, component).map_err(|why| BuildError::File { path: made.clone(), why })?;
    Ok(made)
}

/// Queries the packages and their targets. Cargo's output is shown only if it fails.
fn metadata(part: &Part, on_line: &mut dyn FnMut(BuildLine)) -> Result<Metadata, BuildError> {
    let mut cargo = process::command(&part.folder, "cargo");
    cargo.args(["metadata", "--no-deps", "--format-version=1"]);
    let (mut metadata, mut lines) = (None, Vec::new());
    let mut is_shown = |line: &str| serde_json::from_str(line).map(|read| metadata = read).is_err();
    let ran = process::run_with(cargo, CARGO, &mut is_shown, &mut |line| lines.push(line));
    ran.inspect_err(|_| lines.into_iter().for_each(on_line))?;
    let cargo = Tool { name: "cargo", install: "rustup update" };
    metadata.ok_or_else(|| cargo.lacks("this cargo is too old"))
}

/// The name of a source file in stack traces, if it belongs to a local package other than Wattle's SDK. The name is
/// relative, so it reveals nothing about the build machine.
fn own_file(file: &Path, root: &Path, artifacts: &[CargoArtifact]) -> Option<String> {
    let file = Some(root.join(file)).filter(|file| file.is_file())?;
    let packages = artifacts.iter().filter_map(|one| Some((one.manifest_path.parent()?, one)));
    let (folder, artifact) = packages
        .filter(|(folder, _)| file.starts_with(folder))
        .max_by_key(|(folder, _)| folder.as_os_str().len())?;
    let name =
        file.strip_prefix(if folder.starts_with(root) { root } else { folder.parent()? }).ok()?;
    let is_hidden =
        name.iter().any(|part| part != ".." && part.as_encoded_bytes().starts_with(b"."));
    let is_sdk = matches!(artifact.target.name.as_str(), "wattle" | "wattle_sdk");
    let is_own = artifact.package_id.contains("path+file:") && !is_hidden && !is_sdk;
    is_own.then(|| name.display().to_string())
}

/// Explains a missing linker. Macros and build scripts run on the host, so they need a native one.
fn explained(error: BuildError) -> BuildError {
    match &error {
        BuildError::Failed { output, .. }
            if output.iter().any(|line| line.contains("linker `cc` not found")) =>
        {
            Tool { name: "cc", install: "sudo apt install build-essential" }.missing()
        }
        _ => error,
    }
}

/// Reports a missing toolchain or target before cargo fails to find the crate `std`.
fn check(part: &Part) -> Result<(), BuildError> {
    let ask = ["--print", "target-libdir", "--target", TARGET];
    let rustup = |what: String, install| Tool { name: "rustc", install }.lacks(what);
    match process::output_of(&part.folder, "rustc", &ask) {
        Some(folder) if Path::new(&folder).is_dir() => Ok(()),
        Some(_) => Err(rustup(
            format!("Rust's standard library for `{TARGET}` is missing"),
            "rustup target add wasm32-wasip2",
        )),
        None if process::is_installed(&part.folder, "rustc") => {
            Err(rustup(format!("this Rust toolchain is too old for `{TARGET}`"), "rustup update"))
        }
        None => Err(CARGO.missing()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_linker_is_reported_with_an_install_hint() {
        let failed = |line: &str| BuildError::Failed {
            command: "cargo build".into(),
            status: "exit status: 101".into(),
            output: vec!["   Compiling proc-macro2 v1.0.103".into(), line.into()],
        };
        let said = explained(failed("error: linker `cc` not found")).to_string();
        assert_eq!(said, "`cc` is missing. Install it: sudo apt install build-essential");
        let said = explained(failed("error[E0425]: cannot find value `a`")).to_string();
        assert!(said.starts_with("`cargo build` failed"), "{said}");
    }
}
