//! The default toolchain of each language, from source to a WebAssembly file.

mod c;
mod go;
mod npm;
mod python;
mod rust;

use std::fs;
use std::path::{Path, PathBuf};

pub(crate) use self::rust::CargoInputs;
use crate::process;
use crate::{BuildError, BuildLine, Language, Part};

/// Compiles a component and returns the path of the output, a component or a core module. That path
/// and `scratch`, an empty folder for intermediate files, are absolute or relative to the source.
pub(crate) fn compile(
    part: &Part,
    scratch: &Path,
    on_line: &mut dyn FnMut(BuildLine),
) -> Result<PathBuf, BuildError> {
    match part.language {
        Language::Rust => rust::compile(part, scratch, on_line),
        Language::TypeScript | Language::JavaScript => npm::javascript(part, scratch, on_line),
        Language::AssemblyScript => {
            install_own_packages(part, on_line)?;
            npm::assemblyscript(part, scratch, on_line)
        }
        Language::Python => python::compile(part, scratch, on_line),
        Language::Go => go::compile(part, scratch, on_line),
        Language::C => c::compile(part, scratch, on_line),
        Language::Other => Err(BuildError::NoComponent {
            why: format!("[component.{}] has no `build`", part.component),
        }),
    }
}

/// Installs the packages that `asconfig.json` names by their path. The compiler of a component above would otherwise
/// pass for a complete installation.
fn install_own_packages(part: &Part, on_line: &mut dyn FnMut(BuildLine)) -> Result<(), BuildError> {
    let config = fs::read_to_string(part.folder.join("asconfig.json")).unwrap_or_default();
    let is_missing =
        config.contains("\"./node_modules/") && !part.folder.join("node_modules").exists();
    if !is_missing || !process::is_installed(&part.folder, "asc") {
        return Ok(());
    }
    let mut npm = process::command(&part.folder, "npm");
    npm.args(["install", "--no-fund", "--no-audit"]);
    process::run(npm, npm::NPM, on_line)
}

/// Parses the major and minor version in `text`: `(1, 24)` from `go1.24.3`.
fn version(text: &str) -> Option<(u32, u32)> {
    let mut numbers = text
        .trim_start_matches(|c: char| !c.is_ascii_digit())
        .split(|c: char| !c.is_ascii_digit())
        .map_while(|number| number.parse().ok());
    Some((numbers.next()?, numbers.next().unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_read_as_tools_print_them() {
        for (text, expected) in [
            ("go1.24.3", Some((1, 24))),
            ("v20.20.2", Some((20, 20))),
            ("go1.27rc1", Some((1, 27))),
            ("devel", None),
        ] {
            assert_eq!(version(text), expected, "{text}");
        }
    }
}
