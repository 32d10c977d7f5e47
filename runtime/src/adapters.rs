//! Adapters: implementations of other systems' interfaces on top of the contracts that a node serves.
//!
//! A built-in adapter is host code, which an app's record selects by its name ([`names`]). Links,
//! grants and publisher rules see the contracts that it uses ([`contracts`]). A custom adapter is a
//! component, which is composed with its user before compilation.

mod caller;
mod config;
mod contracts;
mod error;
mod functions;
mod key_value;
mod links;
mod llm;
mod messaging;
mod names;
mod redis;
mod secrets;
pub(crate) mod sql;
pub(crate) mod types;

use std::borrow::Cow;

use wattle_contracts::id::{ContractId, Digest};
use wattle_runtime_wasi::{HostInterface, interfaces};

use self::names::{BUILT_IN, BuiltIn};
use crate::host::{all_interfaces, serves};
use crate::interface_names::InterfaceNames;

/// An adapter of a component.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Adapter {
    /// The SHA-256 of its file, or the name of a built-in adapter.
    pub digest: Digest,
    /// The file: a component. Empty for a built-in adapter.
    pub file: Cow<'static, [u8]>,
}

/// The built-in adapters of one component.
#[derive(Clone)]
pub(crate) struct BuiltInAdapters(Vec<&'static BuiltIn>);

/// The adapted interfaces, except those for SQL. The host itself implements `wasi:keyvalue@0.2.0-draft2`.
const INTERFACES: &[HostInterface] = interfaces! {
    "fermyon:spin/key-value" "2.0.0" => key_value::add;
    "fermyon:spin/llm" "2.0.0" => llm::add;
    "fermyon:spin/mqtt" "2.0.0" => messaging::add_mqtt;
    "fermyon:spin/redis" "2.0.0" => redis::add;
    "fermyon:spin/variables" "2.0.0" => config::add_variables;
    "wasi:config/runtime" "0.2.0-draft" => |l| config::add_draft(l, "runtime@0.2.0-draft");
    "wasi:config/store" "0.2.0-draft" => |l| config::add_draft(l, "store@0.2.0-draft");
    "wasi:config/store" "0.2.0-draft-2024-09-27" =>
        |l| config::add_draft(l, "store@0.2.0-draft-2024-09-27");
    "wasmcloud:bus/lattice" "1.0.0" => links::add_version_1;
    "wasmcloud:bus/lattice" "2.0.0" => links::add_version_2;
    "wasmcloud:messaging/consumer" "0.2.0" => messaging::add_consumer;
    "wasmcloud:secrets/reveal" "0.1.0-draft" => secrets::add_reveal;
    "wasmcloud:secrets/store" "0.1.0-draft" => secrets::add_store;
};

/// Those with `async` functions, which need the engine for WASI 0.3.
#[cfg(feature = "wasi-0-3")]
const ASYNC_INTERFACES: &[HostInterface] = interfaces! {
    "spin:key-value/key-value" "3.0.0" => key_value::concurrent::add;
    "spin:mqtt/mqtt" "3.0.0" => messaging::add_async_mqtt;
    "spin:redis/redis" "3.0.0" => redis::add_async;
    "spin:variables/variables" "3.0.0" => config::add_async_variables;
    "wasmcloud:secrets/reveal" "2.1.0" => secrets::add_async_reveal;
    "wasmcloud:secrets/store" "2.1.0" => secrets::add_async_store;
};

/// The imports for which a component's record names `wasi:keyvalue@0.2.0-draft2` itself. Any other one names the adapter,
/// with which nodes of version 0.2 can run it too.
const NATIVE_KEY_VALUE: [&str; 2] = ["wasi:keyvalue/atomics@0.2.0-draft2", EXPIRY];
const EXPIRY: &str = "wattle:keyvalue/expiry@";

impl Adapter {
    /// The built-in adapter with this name, if this version of Wattle has it.
    pub fn built_in(digest: &Digest) -> Option<Self> {
        BuiltIn::named(digest)?.adapter()
    }

    /// The interfaces that components can import through built-in adapters.
    pub fn interfaces() -> impl Iterator<Item = String> {
        implementations().map(full_name)
    }

    /// The built-in adapters that a component needs in addition to the `given` ones.
    pub fn needed_by(component: &[u8], given: &[Self]) -> Vec<Self> {
        Self::needed(component, given, &NATIVE_KEY_VALUE)
    }

    /// The same in a mesh with nodes of version 0.2, which can run the second draft's `atomics` only with the adapter.
    pub fn needed_beside_0_2(component: &[u8], given: &[Self]) -> Vec<Self> {
        Self::needed(component, given, &[EXPIRY])
    }

    fn needed(component: &[u8], given: &[Self], native: &[&str]) -> Vec<Self> {
        let given: Vec<_> = given.iter().map(|adapter| InterfaceNames::of(&adapter.file)).collect();
        let is_given = |import: &str| given.iter().any(|names| names.serving(import).is_some());
        let is_called = |export: &str| given.iter().any(|names| names.imports.contains(export));
        let names = InterfaceNames::of(component);
        let is_native =
            native.iter().any(|one| names.imports.iter().any(|import| import.starts_with(one)));
        let is_served = |import: &str| is_native && import.starts_with("wasi:keyvalue/");
        let imports = names.imports.iter().filter(|import| !is_given(import) && !is_served(import));
        let giving = imports.filter_map(|import| BUILT_IN.iter().find(|one| one.serves(import)));
        let exports = names.exports.iter().filter(|export| !is_called(export));
        let calling = exports.filter_map(|export| BUILT_IN.iter().find(|one| one.calls(export)));
        let mut needed: Vec<Self> = Vec::new();
        for adapter in giving.chain(calling).filter_map(BuiltIn::adapter) {
            if !needed.contains(&adapter) {
                needed.push(adapter);
            }
        }
        needed
    }
}

impl BuiltInAdapters {
    /// Removes the built-in ones from `adapters`.
    pub(crate) fn take(adapters: &mut Vec<Adapter>) -> Self {
        let built_in = adapters.extract_if(.., |one| BuiltIn::named(&one.digest).is_some());
        Self(built_in.filter_map(|one| BuiltIn::named(&one.digest)).collect())
    }

    /// Whether nodes of version 0.2 lack one of them.
    pub(crate) fn need_release_0_3(&self) -> bool {
        self.0.iter().any(|one| !one.is_in_0_2)
    }

    /// The implementation of `import`, if one of them serves it: that of its version, or else of a compatible one.
    pub(crate) fn implementation(&self, import: &ContractId) -> Option<&'static HostInterface> {
        let exact = implementations().find(|one| *import == *full_name(one));
        let compatible = || implementations().find(|one| serves(one, import));
        exact.or_else(compatible).filter(|_| self.serve(import))
    }

    fn serve(&self, import: &ContractId) -> bool {
        self.0.iter().any(|one| one.serves(&import.to_string()))
    }
}

fn implementations() -> impl Iterator<Item = &'static HostInterface> {
    let all = INTERFACES.iter().chain(sql::INTERFACES);
    #[cfg(feature = "wasi-0-3")]
    let all = all.chain(ASYNC_INTERFACES).chain(sql::ASYNC_INTERFACES);
    all
}

fn full_name(HostInterface { name, version, .. }: &HostInterface) -> String {
    if version.is_empty() { (*name).into() } else { format!("{name}@{version}") }
}

/// The suggested alternative to a contract that nodes don't serve.
pub(crate) fn instead_of(contract: &ContractId) -> Option<String> {
    let name = contract.unversioned().to_string();
    let all = implementations().chain(all_interfaces()).filter(|one| !one.version.is_empty());
    let versions: Vec<_> = all.filter(|one| one.name == name).map(|one| one.version).collect();
    match &*name {
        _ if !versions.is_empty() => Some(format!("use version {}", versions.join(" or "))),
        "fermyon:spin/mysql" => Some("use `fermyon:spin/postgres` or `fermyon:spin/sqlite`".into()),
        "spin:mysql/mysql" => Some("use `spin:postgres` or `spin:sqlite`".into()),
        _ => None,
    }
}
