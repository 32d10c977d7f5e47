//! The SDKs and WIT packages that ship inside the binary.

use crate::Language;

/// A relative path and its text.
pub(crate) type File = (&'static str, &'static str);

static FILES: &[File] = include!(concat!(env!("OUT_DIR"), "/embedded.rs"));

/// The licence of the WASI packages.
pub(crate) const WASI_LICENSE: &str = include_str!("../../../contracts/wit/LICENSE-wasi");

/// The version of the embedded WASI packages.
pub(crate) const WASI: &str = "0.2.12";

/// The version of WASI that JavaScript's engine needs. Its packages are the embedded ones with this number.
const JAVASCRIPT_WASI: &str = "0.2.10";

/// The versions in which the WASI packages can be copied.
pub(crate) const WASI_VERSIONS: [&str; 2] = [JAVASCRIPT_WASI, WASI];

/// The SDK's folder in a project, except in Python.
pub(crate) const SDK_FOLDER: &str = "wattle-sdk";

/// The newest version of WASI that a language's toolchain supports.
pub(crate) fn wasi_version(language: Language) -> &'static str {
    match language {
        Language::TypeScript | Language::JavaScript => JAVASCRIPT_WASI,
        _ => WASI,
    }
}

/// The files of all WIT packages, each with the name of its package's folder.
pub(crate) fn wit() -> impl Iterator<Item = (&'static str, File)> {
    let files = below("contracts/wit/").chain(below("contracts/wit-draft2/"));
    files.filter_map(|(path, text)| Some((path.split_once('/')?.0, (path, text))))
}

/// The files of a language's SDK, if it has one.
pub(crate) fn sdk(language: Language) -> Vec<File> {
    let mut files: Vec<File> = match language {
        Language::Rust => below("node/sdk/rust/")
            .chain(below("contracts/").filter(|(path, _)| !path.ends_with(".md")))
            .chain([("rustfmt.toml", include_str!("../../../rustfmt.toml"))])
            .collect(),
        Language::TypeScript | Language::JavaScript => {
            below("node/sdk/typescript/wattle-sdk/").collect()
        }
        Language::Python => below("node/sdk/python/wattle_sdk/").collect(),
        _ => return Vec::new(),
    };
    files.push(("README.md", include_str!("../../sdk/README.md")));
    files
}

/// The package that loads a Python component during its build.
pub(crate) fn python_loader() -> impl Iterator<Item = File> {
    below("node/sdk/python/_wattle_build/")
}

/// The package that adds to the JavaScript engine during a component's build.
pub(crate) fn javascript_engine() -> impl Iterator<Item = File> {
    below("node/sdk/typescript/engine/")
}

fn below(folder: &'static str) -> impl Iterator<Item = File> {
    FILES.iter().filter_map(move |(path, text)| Some((path.strip_prefix(folder)?, *text)))
}
