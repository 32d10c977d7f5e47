//! Python: componentize-py, which puts the interpreter and the program into one component.

mod loader;
mod staging;

use std::fs;
use std::path::{Path, PathBuf};

use crate::process::{self, Tool};
use crate::{BuildError, BuildLine, Interfaces, Part};

const COMPONENTIZE: Tool = Tool {
    name: "componentize-py",
    install: "python3 -m venv .venv && .venv/bin/pip install componentize-py",
};

/// Where the loader keeps bytecode between builds, relative to the source.
const BYTECODE: &str = "__pycache__/wattle";

pub(super) fn compile(
    part: &Part,
    scratch: &Path,
    on_line: &mut dyn FnMut(BuildLine),
) -> Result<PathBuf, BuildError> {
    let module = part.component.as_str().replace('-', "_");
    let is_module = part.folder.join(format!("{module}.py")).is_file()
        || part.folder.join(&module).join("__init__.py").is_file();
    if !is_module {
        let why = format!(
            "there is no {module}.py in {}: the component `{}` is the module of the same name",
            part.folder.display(),
            part.component
        );
        return Err(BuildError::NoComponent { why });
    }
    let at = part.folder.join(scratch);
    let file_error = |why| BuildError::File { path: at.clone(), why };
    loader::write(&at, &module, &ignored_by_git(&part.folder)).map_err(file_error)?;
    let bytecode = part.folder.join(BYTECODE);
    fs::create_dir_all(&bytecode).map_err(|why| BuildError::File { path: bytecode, why })?;
    let mut source = PathBuf::from(".");
    if staging::is_needed(&part.folder) {
        source = scratch.join("staged.source");
        staging::stage(&part.folder, &part.folder.join(&source)).map_err(file_error)?;
    }
    let made = scratch.join("component.wasm");
    let Interfaces { folder, world } = part.interfaces();
    let mut componentize = process::command(&part.folder, "componentize-py");
    componentize.args(["--quiet", "--wit-path"]).arg(part.short(&folder));
    if let Some(world) = world {
        componentize.args(["--world", &world]);
    }
    // The loader relies on the order of these folders.
    componentize.args(["componentize", loader::MAIN]);
    for folder in [&source, scratch, Path::new(BYTECODE)] {
        componentize.arg("-p").arg(folder);
    }
    componentize.arg("--output").arg(&made);
    process::run(componentize, COMPONENTIZE, on_line)?;
    for line in loader::report(&at).map_err(file_error)?.lines() {
        on_line(BuildLine::Output(line.to_owned()));
    }
    Ok(made)
}

/// Empty outside of a repository, or without Git.
fn ignored_by_git(folder: &Path) -> String {
    let list = ["ls-files", "-z", "--others", "--ignored", "--exclude-standard", "--directory"];
    process::output_of(folder, "git", &list).unwrap_or_default()
}
