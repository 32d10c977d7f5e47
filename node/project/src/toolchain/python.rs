//! Python: componentize-py, which puts the interpreter and the program into one component.

mod loader;

use std::path::{Path, PathBuf};

use crate::process::{self, Tool};
use crate::{BuildError, BuildLine, Interfaces, Part};

const COMPONENTIZE: Tool = Tool {
    name: "componentize-py",
    install: "python3 -m venv .venv && .venv/bin/pip install componentize-py",
};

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
    loader::write(&at, &module).map_err(file_error)?;
    let made = scratch.join("component.wasm");
    let Interfaces { folder, world } = part.interfaces();
    let mut componentize = process::command(&part.folder, "componentize-py");
    componentize.args(["--quiet", "--wit-path"]).arg(part.short(&folder));
    if let Some(world) = world {
        componentize.args(["--world", &world]);
    }
    // The loader relies on the order of these two folders.
    componentize.args(["componentize", loader::MAIN, "-p", ".", "-p"]).arg(scratch);
    componentize.arg("--output").arg(&made);
    process::run(componentize, COMPONENTIZE, on_line)?;
    for warning in loader::warnings(&at).map_err(file_error)?.lines() {
        on_line(BuildLine::Output(format!("warning: {warning}")));
    }
    Ok(made)
}
