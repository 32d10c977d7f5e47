//! Finds a C compiler for WebAssembly: the machine's clang, then zig from a Python package (which needs no root),
//! then Debian's clang.

use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, bail};

use crate::command;
use crate::packages;
use crate::paths;
use crate::python_package;

/// The Python package with zig, which includes a clang.
const ZIG: &str = "ziglang==0.15.2";

/// The environment variable that selects a clang.
const VARIABLE: &str = "CLANG";

pub(crate) enum Compiler {
    Clang(PathBuf),
    Zig(PathBuf),
}

impl Compiler {
    pub(crate) fn find_or_install() -> Result<Self> {
        if let Some(found) = Self::clang().or_else(Self::zig) {
            return Ok(found);
        }
        eprintln!("found no clang with WebAssembly support: installing the Python package {ZIG}");
        let fetched = python_package::install(ZIG);
        if let Some(found) = Self::zig() {
            return Ok(found);
        }
        if let Err(error) = fetched {
            eprintln!("that failed ({error:#}): trying Debian's clang");
        }
        let installed = packages::install(&["clang"]);
        if let Some(found) = Self::clang() {
            return Ok(found);
        }
        let why = installed.err().map(|error| format!(" ({error:#})")).unwrap_or_default();
        bail!(
            "the C guest needs a C compiler for WebAssembly{why}. Install one of these and try again: Debian's \
             `clang`; Debian's `python3-pip`, with which {ZIG} is fetched; any clang, named by the variable {VARIABLE}. \
             Or skip that guest: `cargo xtask guests --without-c`"
        )
    }

    pub(crate) fn compile(&self, source: &Path, headers: &[PathBuf], object: &Path) -> Result<()> {
        if let Some(folder) = object.parent() {
            fs::create_dir_all(folder).with_context(|| format!("creating {}", folder.display()))?;
        }
        let mut compile = self.command();
        compile.args([
            "-c",
            "-Oz",
            "-std=c11",
            "-Wall",
            "-Wextra",
            "-Wno-unused-parameter",
            "-mbulk-memory",
        ]);
        // There is no C library: the guest defines the few functions that the bindings call.
        compile.args(["-ffreestanding", "-fno-builtin", "-nostdlib"]);
        for folder in headers {
            compile.arg("-I").arg(folder);
        }
        command::run(compile.arg("-o").arg(object).arg(source))
            .context("compiling the C guest in examples/counter-c")
    }

    fn command(&self) -> Command {
        match self {
            Self::Clang(path) => {
                let mut clang = Command::new(path);
                clang.arg("--target=wasm32-unknown-unknown");
                clang
            }
            Self::Zig(path) => {
                let cache = paths::tools().join("zig-cache");
                let mut zig = Command::new(path);
                zig.args(["cc", "--target=wasm32-freestanding"]);
                zig.env("ZIG_GLOBAL_CACHE_DIR", &cache).env("ZIG_LOCAL_CACHE_DIR", cache);
                zig
            }
        }
    }

    /// Finds a clang that supports WebAssembly, which not every build does.
    fn clang() -> Option<Self> {
        let path = env::var_os(VARIABLE).map_or_else(|| PathBuf::from("clang"), PathBuf::from);
        let targets = command::ask(Command::new(&path).arg("--print-targets"))?;
        targets.contains("wasm32").then_some(Self::Clang(path))
    }

    fn zig() -> Option<Self> {
        let path = python_package::folder(ZIG).join("ziglang/zig");
        path.is_file().then_some(Self::Zig(path))
    }
}
