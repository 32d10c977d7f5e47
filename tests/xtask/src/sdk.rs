//! `cargo xtask sdk`: lints, type-checks and unit-tests the SDKs, and the example that uses one.

use std::process::Command;

use anyhow::Result;

use crate::guests::rust;
use crate::{command, node_js, paths, skipped};

/// Cargo workspaces. They share a target folder and the versions in their lock files, so SQLite is compiled once.
const WORKSPACES: [&str; 2] = ["node/sdk", "examples/retail"];

const PYTHON_TOOLS: [&str; 4] =
    ["argon2-cffi==25.1.0", "mypy==2.5.0", "ruff==0.17.8", "sqlalchemy==2.0.59"];

pub(crate) fn run() -> Result<()> {
    in_rust().and(in_typescript()).and(in_python())
}

fn in_rust() -> Result<()> {
    rust::install_target()?;
    for folder in WORKSPACES.map(|folder| paths::root().join(folder)) {
        let cargo = || command::at_low_priority(&rust::cargo(&folder));
        command::run(cargo().args(["fmt", "--all", "--check"]))?;
        command::run(cargo().args(["clippy", "--release", "--locked", "--", "-Dwarnings"]))?;
        // The fakes are native code, which is linted while it is compiled.
        let mut test = cargo();
        test.env_remove("CARGO_BUILD_TARGET").env("CARGO_PROFILE_DEV_DEBUG", "0");
        test.env("RUSTC_WORKSPACE_WRAPPER", "clippy-driver");
        test.env("CLIPPY_ARGS", "-Dwarnings__CLIPPY_HACKERY__");
        command::run(test.args(["test", "--quiet", "--locked"]))?;
    }
    Ok(())
}

fn in_typescript() -> Result<()> {
    let folder = paths::root().join("node/sdk/typescript");
    let path = node_js::path();
    let npm = |args: &[&str]| {
        command::run(Command::new("npm").env("PATH", &path).current_dir(&folder).args(args))
    };
    let install = ["install", "--no-package-lock", "--no-audit", "--no-fund", "--ignore-scripts"];
    match node_js::install().and_then(|()| npm(&install)) {
        Ok(()) => npm(&["test"]),
        Err(error) => skipped::left_out("the TypeScript SDK", &format!("{error:#}")),
    }
}

fn in_python() -> Result<()> {
    let tools = paths::tools().join(PYTHON_TOOLS.join("-").replace("==", "-"));
    let python = |args: &[&str]| {
        let mut python = Command::new("python3");
        python.current_dir(paths::root().join("node/sdk/python"));
        python.env("PYTHONPATH", &tools).env("MYPY_CACHE_DIR", tools.join("cache"));
        command::run(python.args(["-B", "-m"]).args(args))
    };
    let folder = tools.to_string_lossy();
    let install = ["pip", "install", "--quiet", "--no-compile", "--target", &folder];
    if !tools.is_dir()
        && let Err(error) = python(&[install.as_slice(), &PYTHON_TOOLS].concat())
    {
        return skipped::left_out("the Python SDK", &format!("{error:#}"));
    }
    python(&["ruff", "format", "--check", "--no-cache"])?;
    python(&["ruff", "check", "--no-cache"])?;
    python(&["mypy"])?;
    python(&["mypy", "../../../tests/tests/nodes/grpc/peer.py"])?;
    python(&["mypy", "--config-file", "../../../tests/integrations/mypy.ini"])?;
    let fixtures = "../../../tests/released/make.py";
    python(&["ruff", "format", "--check", "--no-cache", "--config", "pyproject.toml", fixtures])?;
    python(&["ruff", "check", "--no-cache", "--config", "pyproject.toml", fixtures])?;
    python(&["mypy", fixtures])?;
    python(&["unittest"])
}
