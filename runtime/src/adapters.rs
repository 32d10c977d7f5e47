//! Adapters: components that implement another component's imports on top of the interfaces that a
//! node serves.
//!
//! The host has one contract per capability. A component that imports a different interface for it
//! is composed with an adapter before compilation. The built-in adapters are WAT text, so that
//! every build of Wattle has identical ones. Each is identified by the SHA-256 of its text, so a
//! released file must never change. A new version gets its own file, listed before the older one in
//! [`BUILT_IN`].

use std::borrow::Cow;
use std::collections::BTreeSet;

use wattle_contracts::id::{ContractId, Digest};

use crate::host::HostInterface;
use crate::interface_names::InterfaceNames;

/// An adapter, ready to be composed with a component.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Adapter {
    /// The SHA-256 of its file.
    pub digest: Digest,
    /// The file: a component, or the text of one that is built in.
    pub file: Cow<'static, [u8]>,
}

/// An adapter that every node has.
struct BuiltIn {
    /// The SHA-256 of `text`, as apps name it.
    digest: &'static str,
    /// The interfaces that it exports.
    exports: &'static [&'static str],
    /// The component's exports that it calls, if it wraps the component.
    calls: &'static [&'static str],
    text: &'static str,
}

/// The text of an adapter that has a memory: `heap.wat`, followed by these files.
macro_rules! with_memory {
    ($($file:literal),*) => {
        concat!(
            include_str!("adapters/heap.wat"),
            $(include_str!(concat!("adapters/", $file)),)*
            ")"
        )
    };
}

/// Every adapter ever released. Among those with the same exports, the newest comes first.
const BUILT_IN: [BuiltIn; 10] = [
    BuiltIn {
        digest: "31d2afa4f90a11dafcc56c64960b3fb34ca77922f44b3a4b7b6b02eb00d073e3",
        exports: &[
            "wasi:config/runtime@0.2.0-draft",
            "wasi:config/store@0.2.0-draft",
            "wasi:config/store@0.2.0-draft-2024-09-27",
        ],
        calls: &[],
        text: include_str!("adapters/wasi-config.wat"),
    },
    BuiltIn {
        digest: "9d8f8433f15c10f3f0a061f88fec2fc3a5c133ee40477dbd8740e2ba83d23869",
        exports: &[
            "wasi:keyvalue/atomics@0.2.0-draft2",
            "wasi:keyvalue/batch@0.2.0-draft2",
            "wasi:keyvalue/store@0.2.0-draft2",
        ],
        calls: &[],
        text: include_str!("adapters/wasi-keyvalue-draft2.wat"),
    },
    BuiltIn {
        digest: "b0559ff61a61b5cba4df27569cf3dd759c8264ba1c41389c1754d5ca21ba1294",
        exports: &["fermyon:spin/key-value@2.0.0", "fermyon:spin/variables@2.0.0"],
        calls: &[],
        text: include_str!("adapters/fermyon-spin.wat"),
    },
    BuiltIn {
        digest: "8c0a5ba7b14c4526c6ff5db36288392a5b5667f2179993febfdcc2571c4ed1bb",
        exports: &[
            "fermyon:spin/llm@2.0.0",
            "fermyon:spin/mqtt@2.0.0",
            "fermyon:spin/postgres@2.0.0",
            "fermyon:spin/redis@2.0.0",
            "fermyon:spin/sqlite@2.0.0",
            "spin:postgres/postgres@3.0.0",
            "spin:postgres/postgres@4.0.0",
            "spin:sqlite/sqlite@3.0.0",
        ],
        calls: &[],
        text: with_memory!(
            "spin-text.wat",
            "spin-sql.wat",
            "spin-sqlite.wat",
            "spin-sqlite-statements.wat",
            "spin-sqlite-counters.wat",
            "spin-sqlite-3.wat",
            "spin-postgres.wat",
            "spin-postgres-parameters.wat",
            "spin-postgres-rows.wat",
            "spin-postgres-connection.wat",
            "spin-postgres-3.wat",
            "spin-postgres-4.wat",
            "spin-llm.wat",
            "spin-messages.wat",
            "spin-redis-bucket.wat",
            "spin-redis-keys.wat",
            "spin-redis-sets.wat",
            "spin-redis-commands.wat",
            "spin-redis-connection.wat",
            "spin-redis-interface.wat",
            "spin-mqtt.wat"
        ),
    },
    BuiltIn {
        digest: "22ca0d17e53eebc213b54748042ccf8ea28ac2fdd91215614c4cd3fb2ebb653f",
        exports: &[
            "fermyon:spin/llm@2.0.0",
            "fermyon:spin/mqtt@2.0.0",
            "fermyon:spin/postgres@2.0.0",
            "fermyon:spin/redis@2.0.0",
            "fermyon:spin/sqlite@2.0.0",
        ],
        calls: &[],
        text: with_memory!(
            "sql.wat",
            "spin-sqlite.wat",
            "spin-postgres.wat",
            "spin-llm.wat",
            "spin-messages.wat",
            "spin-redis.wat",
            "spin-mqtt.wat"
        ),
    },
    BuiltIn {
        digest: "2b9e054ee73a63400eff17fb7114a573e1c7a943edc280721f1148d70ffa7012",
        exports: &["fermyon:spin/postgres@2.0.0", "fermyon:spin/sqlite@2.0.0"],
        calls: &[],
        text: with_memory!("sql.wat", "spin-sqlite.wat", "spin-postgres.wat"),
    },
    BuiltIn {
        digest: "61fe25ee33ce4eb74873a60951fc4214dcaa14d9bbfe80df91ce0bd3d583fb42",
        exports: &["fermyon:spin/llm@2.0.0"],
        calls: &[],
        text: with_memory!("spin-llm.wat"),
    },
    BuiltIn {
        digest: "539277afabcd572817374f5d8aaa651ba2f62b304493c4207c7bcfe539e69a93",
        exports: &[
            "wasmcloud:messaging/consumer@0.2.0",
            "wasmcloud:postgres/query@0.1.1-draft",
            "wasmcloud:secrets/reveal@0.1.0-draft",
            "wasmcloud:secrets/store@0.1.0-draft",
        ],
        calls: &[],
        text: with_memory!(
            "sql.wat",
            "wasmcloud-messaging.wat",
            "wasmcloud-secrets.wat",
            "wasmcloud-postgres-values.wat",
            "wasmcloud-postgres.wat",
            "wasmcloud-postgres-types.wat"
        ),
    },
    BuiltIn {
        digest: "38418c220748017088e397e1374c586fc629b0d0057088409c563b270f81726d",
        exports: &["wasmcloud:bus/lattice@1.0.0", "wasmcloud:bus/lattice@2.0.0"],
        calls: &[],
        text: with_memory!("wasmcloud-links.wat"),
    },
    BuiltIn {
        digest: "a6ad814775c5182a6f3c7c14c457db5aa8abc101c617f4fe17f17d38064706ee",
        exports: &[],
        calls: &["wasmcloud:messaging/handler@0.2.0"],
        text: with_memory!("wasmcloud-handler.wat"),
    },
];

/// Interfaces that nodes don't serve, or only in other versions, each with the suggested alternative.
const WITHOUT_MATCH: [(&str, &str); 3] = [
    ("fermyon:spin/mysql", "use `fermyon:spin/postgres` or `fermyon:spin/sqlite`"),
    ("spin:postgres/postgres", "use its version 3.0.0 or 4.0.0"),
    ("spin:sqlite/sqlite", "use its version 3.0.0"),
];

/// The imports for which a component gets the host's `wasi:keyvalue@0.2.0-draft2`. Any other one keeps the adapter, with
/// which nodes of version 0.2 can run it too.
const NATIVE_KEY_VALUE: [&str; 2] = ["wasi:keyvalue/atomics@0.2.0-draft2", EXPIRY];
const EXPIRY: &str = "wattle:keyvalue/expiry@";

impl Adapter {
    /// The built-in adapter with this digest, if this version of Wattle has it.
    pub fn built_in(digest: &Digest) -> Option<Self> {
        let hex = digest.hex();
        BUILT_IN.iter().find(|one| one.digest == hex).map(|one| one.adapter(*digest))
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
        let imports = names
            .imports
            .iter()
            .filter(|import| !is_given(import) && !is_served(import, is_native));
        let giving = imports.filter_map(|import| BuiltIn::find(|one| one.exports, import));
        let exports = names.exports.iter().filter(|export| !is_called(export));
        let calling = exports.filter_map(|export| BuiltIn::find(|one| one.calls, export));
        let mut needed: Vec<Self> = Vec::new();
        for adapter in giving.chain(calling) {
            if !needed.contains(&adapter) {
                needed.push(adapter);
            }
        }
        needed
    }
}

impl BuiltIn {
    /// The newest one that has `interface` in this list.
    fn find(list: fn(&Self) -> &'static [&'static str], interface: &str) -> Option<Adapter> {
        let found = BUILT_IN.iter().find(|one| list(one).contains(&interface))?;
        Some(found.adapter(found.digest()?))
    }

    fn digest(&self) -> Option<Digest> {
        format!("sha256:{}", self.digest).parse().ok()
    }

    fn adapter(&self, digest: Digest) -> Adapter {
        Adapter { digest, file: Cow::Borrowed(self.text.as_bytes()) }
    }
}

/// The interfaces that components get through built-in adapters, for users.
pub(crate) fn adapted() -> String {
    let all: BTreeSet<&str> = BUILT_IN.iter().flat_map(|one| one.exports).copied().collect();
    Vec::from_iter(all).join(", ")
}

/// The suggested alternative to a contract that nodes don't serve.
pub fn instead_of(contract: &ContractId) -> Option<&'static str> {
    let name = contract.unversioned().to_string();
    WITHOUT_MATCH.iter().find(|(other, _)| *other == name).map(|(_, instead)| *instead)
}

/// Whether the host serves this interface in this version directly.
fn is_served(name: &str, has_draft2: bool) -> bool {
    let contract: Option<ContractId> = name.parse().ok();
    contract.filter(|contract| has_draft2 || !contract.is_key_value_draft2()).is_some_and(
        |contract| {
            HostInterface::find(&contract).is_some_and(|interface| interface.serves(&contract))
        },
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn importing(interface: &str) -> Vec<u8> {
        wat::parse_str(format!("(component (import \"{interface}\" (instance)))")).unwrap()
    }

    /// Apps refer to adapters by these digests. To change a released file, add a new one instead.
    #[test]
    fn built_in_adapters_match_their_pinned_digests() {
        for one in &BUILT_IN {
            let digest = Digest::of(one.text.as_bytes());
            assert_eq!(one.digest, digest.hex(), "{:?}", one.exports);
            assert_eq!(Adapter::built_in(&digest), Some(one.adapter(digest)));
        }
        assert_eq!(Adapter::built_in(&Digest::of(b"another")), None);
    }

    #[test]
    fn a_component_gets_adapters_for_imports_that_the_host_lacks() {
        let needed = |interface: &str| Adapter::needed_by(&importing(interface), &[]).len();
        for one in BUILT_IN.iter().flat_map(|one| one.exports) {
            assert_eq!(needed(one), usize::from(!NATIVE_KEY_VALUE.contains(one)), "{one}");
            assert_eq!(Adapter::needed_beside_0_2(&importing(one), &[]).len(), 1, "{one}");
        }
        for other in ["wasi:config/store@0.2.0-rc.1", "wasi:io/poll@0.2.0", "example:shop/price"] {
            assert_eq!(needed(other), 0, "{other}");
        }
    }

    #[test]
    fn a_component_gets_the_adapters_that_call_what_it_exports() {
        let exporting = |interface: &str| {
            let text = format!("(component (instance $i) (export \"{interface}\" (instance $i)))");
            Adapter::needed_by(&wat::parse_str(text).unwrap(), &[]).len()
        };
        assert_eq!(exporting("wasmcloud:messaging/handler@0.2.0"), 1);
        assert_eq!(exporting("wattle:messaging/incoming-handler@0.1.0"), 0);
    }

    #[test]
    fn a_supplied_adapter_replaces_a_built_in_one() {
        let interface = "fermyon:spin/variables@2.0.0";
        let text = format!("(component (instance $i) (export \"{interface}\" (instance $i)))");
        let file = wat::parse_str(text).unwrap();
        let own = Adapter { digest: Digest::of(&file), file: file.into() };
        assert_eq!(Adapter::needed_by(&importing(interface), &[own]), []);
    }
}
