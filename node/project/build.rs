//! Lists the files of the SDKs and the WIT packages for `src/embedded.rs`.

use std::fmt::Write as _;
use std::path::Path;
use std::{env, fs, io};

/// The embedded files and folders, relative to the repository.
const SOURCES: &[&str] = &[
    "contracts/wit",
    "contracts/wit-draft2",
    "node/sdk/python/_wattle_build",
    "node/sdk/python/wattle_sdk",
    "node/sdk/rust/Cargo.toml",
    "node/sdk/rust/src",
    "node/sdk/typescript/engine",
    "node/sdk/typescript/wattle-sdk",
];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut files = Vec::new();
    for source in SOURCES {
        println!("cargo::rerun-if-changed=../../{source}");
        list(source, &mut files)?;
    }
    files.sort();
    let mut code = String::new();
    for file in files {
        writeln!(
            code,
            r#"({file:?}, include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../", {file:?}))),"#
        )?;
    }
    Ok(fs::write(Path::new(&env::var("OUT_DIR")?).join("embedded.rs"), format!("&[{code}]"))?)
}

fn list(source: &str, files: &mut Vec<String>) -> io::Result<()> {
    let path = Path::new("../..").join(source);
    if path.is_file() {
        files.push(source.into());
        return Ok(());
    }
    for entry in fs::read_dir(path)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if !name.starts_with('.') && !name.ends_with('~') && name != "__pycache__" {
            list(&format!("{source}/{name}"), files)?;
        }
    }
    Ok(())
}
