//! Paths in the repository and its build folders.

use std::env;
use std::path::{Path, PathBuf};

/// The repository root.
pub(crate) fn root() -> PathBuf {
    // Cargo passes the package's current location at run time. The compiled-in one is for a binary started by hand.
    let package = env::var_os("CARGO_MANIFEST_DIR")
        .map_or_else(|| PathBuf::from(env!("CARGO_MANIFEST_DIR")), Into::into);
    package.ancestors().nth(2).map_or_else(|| package.clone(), Path::to_path_buf)
}

/// Cargo's target folder for native code.
pub(crate) fn target() -> PathBuf {
    env::var_os("CARGO_TARGET_DIR").map_or_else(|| root().join("target"), |dir| root().join(dir))
}

/// The finished components. Tests and scenarios name this folder, so it does not move with `CARGO_TARGET_DIR`.
pub(crate) fn guests() -> PathBuf {
    root().join("target/guests")
}

/// The package of the fuzz targets.
pub(crate) fn fuzz() -> PathBuf {
    root().join("fuzz")
}

/// Cargo's target folder, shared by the guests and examples in Rust. It is below [`target`], so that CI caches their
/// compiled dependencies.
pub(crate) fn guests_build() -> PathBuf {
    target().join("guests-build")
}

/// The build folder of the guest in C. It is beside [`tools`], because building the guest installs the compiler there.
pub(crate) fn c_guest_build() -> PathBuf {
    root().join("target/guests-build/counter-c")
}

/// The folder for downloaded tools.
pub(crate) fn tools() -> PathBuf {
    root().join("target/tools")
}
