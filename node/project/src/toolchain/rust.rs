//! Rust: cargo, for `wasm32-wasip2`, which makes a component by itself.

use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::process::{self, Tool};
use crate::{BuildError, BuildLine, Part};

const TARGET: &str = "wasm32-wasip2";

const CARGO: Tool = Tool {
    name: "cargo",
    install: "curl --proto '=https' --tlsv1.2 -sSf https://sh.rustup.rs | sh",
};

pub(super) fn compile(
    part: &Part,
    on_line: &mut dyn FnMut(BuildLine),
) -> Result<PathBuf, BuildError> {
    check(part)?;
    let mut cargo = process::command(&part.folder, "cargo");
    cargo.args(["build", "--release", "--target", TARGET]);
    cargo.arg("--message-format=json-render-diagnostics");
    let mut component = None;
    let mut is_shown = |line: &str| match serde_json::from_str::<Value>(line) {
        Ok(message) if message.get("reason").is_some() => {
            component = wasm_file(&message).or(component.take());
            false
        }
        _ => true,
    };
    process::run_with(cargo, CARGO, &mut is_shown, on_line).map_err(explained)?;
    component.ok_or_else(|| BuildError::NoComponent {
        why: "the package has neither a `main.rs` nor a library with `crate-type = [\"cdylib\"]`"
            .into(),
    })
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

/// The component that one of cargo's messages is about.
fn wasm_file(message: &Value) -> Option<PathBuf> {
    let files = message.get("filenames")?.as_array()?;
    let mut files = files.iter().filter_map(Value::as_str);
    files.find(|file| file.ends_with(".wasm")).map(PathBuf::from)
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
