//! C: zig's clang, which includes a C library for WASI, or the system's clang with Debian's WASI library.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use wit_bindgen_core::Files;

use crate::process::{self, Tool};
use crate::{BuildError, BuildLine, Interfaces, Part, wit};

const COMPILER: Tool =
    Tool { name: "zig", install: "python3 -m venv .venv && .venv/bin/pip install ziglang" };

pub(super) fn compile(
    part: &Part,
    scratch: &Path,
    on_line: &mut dyn FnMut(BuildLine),
) -> Result<PathBuf, BuildError> {
    let bindings = part.folder.join("build/bindings");
    let generated = generate(&part.interfaces(), &bindings)?;
    let made = scratch.join("module.wasm");
    let mut compiler = compiler(&part.folder).ok_or_else(|| COMPILER.missing())?;
    compiler.args(["-mexec-model=reactor", "-Os", "-s", "-Wall", "-Wextra"]);
    compiler.args(["-Isrc", "-isystem", "build/bindings", "-o"]).arg(&made);
    compiler.args(c_files(&part.folder, "src")?).args(generated);
    process::run(compiler, COMPILER, on_line)?;
    Ok(made)
}

/// Generates the C bindings of the component's interfaces. Returns the files to compile and link,
/// relative to the component's folder.
fn generate(interfaces: &Interfaces, folder: &Path) -> Result<Vec<PathBuf>, BuildError> {
    let no_component = |why: String| BuildError::NoComponent { why };
    let (mut resolve, world) =
        wit::read(interfaces).map_err(|error| no_component(error.to_string()))?;
    let mut files = Files::default();
    let done = wit_bindgen_c::Opts::default().build().generate(&mut resolve, world, &mut files);
    done.map_err(|why| no_component(format!("{}: {why:#}", interfaces.folder.display())))?;
    let mut sources = Vec::new();
    for (name, content) in files.iter() {
        let path = folder.join(name);
        let write = || {
            if fs::read(&path).is_ok_and(|old| old == content) {
                Ok(())
            } else {
                fs::create_dir_all(folder).and_then(|()| fs::write(&path, content))
            }
        };
        write().map_err(|why| BuildError::File { path: path.clone(), why })?;
        // The object file contains the type information of the interfaces.
        if name.ends_with(".c") || name.ends_with(".o") {
            sources.push(Path::new("build/bindings").join(name));
        }
    }
    Ok(sources)
}

/// The C files in a folder of the component, relative to the component's.
fn c_files(part: &Path, folder: &str) -> Result<Vec<PathBuf>, BuildError> {
    let path = part.join(folder);
    let entries = fs::read_dir(&path).map_err(|why| BuildError::File { path, why })?;
    let names = entries
        .flatten()
        .filter(|entry| entry.path().is_file())
        .map(|entry| Path::new(folder).join(entry.file_name()));
    let mut files: Vec<PathBuf> =
        names.filter(|name| name.extension().is_some_and(|extension| extension == "c")).collect();
    files.sort();
    Ok(files)
}

fn compiler(folder: &Path) -> Option<Command> {
    // The Python package uses a different name.
    for name in ["zig", "python-zig"] {
        if process::is_installed(folder, name) {
            let mut zig = process::command(folder, name);
            zig.args(["cc", "--target=wasm32-wasi"]);
            return Some(zig);
        }
    }
    let knows = process::output_of(folder, "clang", &["--print-targets"])?.contains("wasm32");
    // The location of Debian's `wasi-libc`.
    (knows && Path::new("/usr/include/wasm32-wasi").is_dir()).then(|| {
        let mut clang = process::command(folder, "clang");
        clang.arg("--target=wasm32-wasi");
        clang
    })
}
