//! Runs the tests of the Python module.

#![allow(clippy::unwrap_used, reason = "tests")]

use std::path::Path;
use std::process::Command;

use wattle_tests::requirement::left_out;

#[test]
fn the_module_for_python_passes_its_tests() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("python");
    let mut python = Command::new("python3");
    python.args(["-B", "-m", "unittest", "-q", "test_wattle_provider"]).current_dir(folder);
    let Ok(output) = python.output() else {
        return left_out("the module for Python", "this machine has no python3");
    };
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
