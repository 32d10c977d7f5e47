//! Libraries that replace functions of the C library in a process, through `LD_PRELOAD`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Compiles the C `code` as the library `name` in `folder`, unless that has it. Returns its path.
pub(crate) fn library(folder: &Path, name: &str, code: &str) -> PathBuf {
    let library = folder.join(name).with_extension("so");
    if !library.exists() {
        let source = library.with_extension("c");
        fs::write(&source, code).unwrap();
        let mut cc = Command::new("cc");
        cc.args(["-shared", "-fPIC", "-O", "-Wall", "-Werror", "-o"]).arg(&library).arg(source);
        assert!(cc.status().expect("there is no C compiler: install `cc`").success());
    }
    library
}
