//! The names by which the records of apps select built-in adapters.
//!
//! A name has the form of a digest: in version 0.2, it is the SHA-256 of the adapter's code. A node
//! refuses a name that it does not know, so a released entry never changes. Further interfaces get
//! a new entry.

use std::borrow::Cow;

use wattle_contracts::id::Digest;

use super::Adapter;

/// A set of interfaces under one name.
pub(super) struct BuiltIn {
    /// The digest, in hexadecimal.
    name: &'static str,
    /// Whether nodes of version 0.2 have it.
    pub(super) is_in_0_2: bool,
    /// The component's imports that it serves.
    imports: &'static [&'static str],
    /// The component's exports that it calls.
    exports: &'static [&'static str],
}

/// Every adapter ever released. A component gets the first one that has its interface.
pub(super) static BUILT_IN: &[BuiltIn] = &[
    BuiltIn {
        // The SHA-256 of "wattle adapters 0.3".
        name: "5b3d2c7e7ec21c23e7c66773f484bd4fe7d3fc41d7eddb4cb2a45ba14998e2b3",
        is_in_0_2: false,
        imports: &[
            // The adapter of 0.2 does not fit components that are built from Spin's WIT.
            "fermyon:spin/llm@2.0.0",
            "fermyon:spin/postgres",
            "fermyon:spin/sqlite",
            "spin:key-value/key-value@3.0.0",
            "spin:mqtt/mqtt@3.0.0",
            "spin:postgres/postgres@4.1.0",
            "spin:postgres/postgres@4.2.0",
            "spin:redis/redis@3.0.0",
            "spin:sqlite/sqlite@3.1.0",
            "spin:variables/variables@3.0.0",
            "wasmcloud:bus/lattice@2.0.1",
            "wasmcloud:postgres/prepared@0.1.1-draft",
            "wasmcloud:postgres/prepared@0.2.0",
            "wasmcloud:postgres/query@0.2.0",
            "wasmcloud:secrets/reveal@2.1.0",
            "wasmcloud:secrets/store@2.1.0",
        ],
        exports: &[
            "fermyon:spin/inbound-redis",
            "spin:redis/inbound-redis@3.0.0",
            super::types::CRON_HANDLER,
        ],
    },
    BuiltIn {
        name: "31d2afa4f90a11dafcc56c64960b3fb34ca77922f44b3a4b7b6b02eb00d073e3",
        is_in_0_2: true,
        imports: &[
            "wasi:config/runtime@0.2.0-draft",
            "wasi:config/store@0.2.0-draft",
            "wasi:config/store@0.2.0-draft-2024-09-27",
        ],
        exports: &[],
    },
    BuiltIn {
        name: "9d8f8433f15c10f3f0a061f88fec2fc3a5c133ee40477dbd8740e2ba83d23869",
        is_in_0_2: true,
        imports: &[
            "wasi:keyvalue/atomics@0.2.0-draft2",
            "wasi:keyvalue/batch@0.2.0-draft2",
            "wasi:keyvalue/store@0.2.0-draft2",
        ],
        exports: &[],
    },
    BuiltIn {
        name: "b0559ff61a61b5cba4df27569cf3dd759c8264ba1c41389c1754d5ca21ba1294",
        is_in_0_2: true,
        imports: &["fermyon:spin/key-value@2.0.0", "fermyon:spin/variables@2.0.0"],
        exports: &[],
    },
    BuiltIn {
        name: "8c0a5ba7b14c4526c6ff5db36288392a5b5667f2179993febfdcc2571c4ed1bb",
        is_in_0_2: true,
        imports: &[
            "fermyon:spin/llm@2.0.0",
            "fermyon:spin/mqtt@2.0.0",
            "fermyon:spin/postgres@2.0.0",
            "fermyon:spin/redis@2.0.0",
            "fermyon:spin/sqlite@2.0.0",
            "spin:postgres/postgres@3.0.0",
            "spin:postgres/postgres@4.0.0",
            "spin:sqlite/sqlite@3.0.0",
        ],
        exports: &[],
    },
    BuiltIn {
        name: "22ca0d17e53eebc213b54748042ccf8ea28ac2fdd91215614c4cd3fb2ebb653f",
        is_in_0_2: true,
        imports: &[
            "fermyon:spin/llm@2.0.0",
            "fermyon:spin/mqtt@2.0.0",
            "fermyon:spin/postgres@2.0.0",
            "fermyon:spin/redis@2.0.0",
            "fermyon:spin/sqlite@2.0.0",
        ],
        exports: &[],
    },
    BuiltIn {
        name: "2b9e054ee73a63400eff17fb7114a573e1c7a943edc280721f1148d70ffa7012",
        is_in_0_2: true,
        imports: &["fermyon:spin/postgres@2.0.0", "fermyon:spin/sqlite@2.0.0"],
        exports: &[],
    },
    BuiltIn {
        name: "61fe25ee33ce4eb74873a60951fc4214dcaa14d9bbfe80df91ce0bd3d583fb42",
        is_in_0_2: true,
        imports: &["fermyon:spin/llm@2.0.0"],
        exports: &[],
    },
    BuiltIn {
        name: "539277afabcd572817374f5d8aaa651ba2f62b304493c4207c7bcfe539e69a93",
        is_in_0_2: true,
        imports: &[
            "wasmcloud:messaging/consumer@0.2.0",
            "wasmcloud:postgres/query@0.1.1-draft",
            "wasmcloud:secrets/reveal@0.1.0-draft",
            "wasmcloud:secrets/store@0.1.0-draft",
        ],
        exports: &[],
    },
    BuiltIn {
        name: "38418c220748017088e397e1374c586fc629b0d0057088409c563b270f81726d",
        is_in_0_2: true,
        imports: &["wasmcloud:bus/lattice@1.0.0", "wasmcloud:bus/lattice@2.0.0"],
        exports: &[],
    },
    BuiltIn {
        name: "a6ad814775c5182a6f3c7c14c457db5aa8abc101c617f4fe17f17d38064706ee",
        is_in_0_2: true,
        imports: &[],
        exports: &["wasmcloud:messaging/handler@0.2.0"],
    },
];

impl BuiltIn {
    pub(super) fn named(digest: &Digest) -> Option<&'static Self> {
        let hex = digest.hex();
        BUILT_IN.iter().find(|one| one.name == hex)
    }

    pub(super) fn adapter(&self) -> Option<Adapter> {
        let digest = format!("sha256:{}", self.name).parse().ok()?;
        Some(Adapter { digest, file: Cow::Borrowed(&[]) })
    }

    pub(super) fn serves(&self, import: &str) -> bool {
        self.imports.contains(&import)
    }

    pub(super) fn calls(&self, export: &str) -> bool {
        self.exports.contains(&export)
    }
}
