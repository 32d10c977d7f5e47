//! The entries of the tables of host interfaces.

use wasmtime::component::Linker;

use crate::StoreData;

/// One interface that the host has.
pub struct HostInterface {
    /// Its package and name.
    pub name: &'static str,
    /// The version that is implemented.
    pub version: &'static str,
    /// Adds it to a linker.
    pub add: fn(&mut Linker<StoreData>) -> wasmtime::Result<()>,
}

/// A slice of [`HostInterface`]s, from lines of the form `"name" version => add;`.
#[macro_export]
macro_rules! interfaces {
    ($($name:literal $version:expr => $add:expr;)*) => {
        &[$($crate::HostInterface { name: $name, version: $version, add: $add }),*]
    };
}
