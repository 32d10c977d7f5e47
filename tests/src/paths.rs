//! Paths of the binaries and files under test.

use std::env;
use std::path::PathBuf;

/// The `wattle` that was built with the tests.
/// `WATTLE_TEST_PROGRAM` names another one, such as the optimised one of `cargo xtask combine`.
pub fn wattle() -> PathBuf {
    if let Some(program) = env::var_os("WATTLE_TEST_PROGRAM") {
        return program.into();
    }
    built_wattle().expect("there is no `wattle`; this builds it: cargo xtask test -- --test nodes")
}

/// The `wattle` of the profile with which this test or benchmark was built, if it exists.
pub fn built_wattle() -> Option<PathBuf> {
    // Cargo puts this program below target/PROFILE/build, and binaries into target/PROFILE.
    let own = env::current_exe().ok()?;
    let build = own.ancestors().find(|folder| folder.ends_with("build"))?;
    Some(build.with_file_name("wattle")).filter(|wattle| wattle.is_file())
}

/// A component made from `tests/guests`, not signed.
pub fn guest(name: &str) -> PathBuf {
    let file = guest_file(name);
    assert!(file.is_file(), "there is no {}; build it: cargo xtask guests", file.display());
    file
}

/// Whether that guest was built: one of them needs a C compiler.
pub fn has_guest(name: &str) -> bool {
    guest_file(name).is_file()
}

/// A file of the repository.
pub fn in_repository(path: &str) -> PathBuf {
    root().join(path)
}

/// The folders of the tools that `cargo xtask setup` has fetched.
pub fn tools() -> Vec<PathBuf> {
    let folders = std::fs::read_dir(in_repository("target/tools"));
    folders.into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

fn guest_file(name: &str) -> PathBuf {
    root().join("target/guests").join(format!("{name}.wasm"))
}

fn root() -> PathBuf {
    // Cargo provides the package's current path at run time. The compiled-in path is for a binary started by hand.
    let package = env::var_os("CARGO_MANIFEST_DIR")
        .map_or_else(|| PathBuf::from(env!("CARGO_MANIFEST_DIR")), PathBuf::from);
    package.parent().expect("the tests are a folder of the repository").to_path_buf()
}
