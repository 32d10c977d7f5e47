//! Tests the dependencies between the crates against `docs/internals/architecture.md`.

use std::fs;

use crate::paths;

/// Each crate's folder and package, with the crates that its arrows lead to. It may use everything below those too.
const LAYERS: &[(&str, &str, &[&str])] = &[
    ("contracts", "wattle-contracts", &[]),
    ("mesh/core", "wattle-mesh-core", &["contracts"]),
    ("mesh/net", "wattle-mesh-net", &["mesh/core"]),
    ("runtime/plain-file", "wattle-plain-file", &[]),
    ("runtime/wasi", "wattle-runtime-wasi", &[]),
    ("runtime", "wattle-runtime", &["contracts", "runtime/plain-file", "runtime/wasi"]),
    ("sim", "wattle-sim", &["mesh/net", "runtime"]),
    ("node/local", "wattle-node-local", &["contracts"]),
    ("node/bundle", "wattle-node-bundle", &["contracts"]),
    ("node/api", "wattle-node-api", &["mesh/core", "node/local"]),
    ("node/storage", "wattle-node-storage", &["mesh/net", "runtime/plain-file", "node/local"]),
    ("node/provider-sdk", "wattle-provider", &[]),
    ("node/providers", "wattle-node-providers", &["node/storage", "runtime", "node/provider-sdk"]),
    ("node/backends", "wattle-node-backends", &["node/providers"]),
    ("node/base", "wattle-node-base", &["node/providers", "node/api"]),
    ("node/stores", "wattle-node-stores", &["node/base"]),
    ("node/daemon", "wattle-node-daemon", &["node/stores", "node/backends", "node/bundle"]),
    ("node/project", "wattle-project", &["contracts"]),
    ("node/cli", "wattle-node", &["node/daemon", "node/project", "sim"]),
];

/// Large libraries, each with the lowest crate that uses it. Only that crate and those above it may.
const LIBRARIES: &[(&str, &str)] =
    &[("libp2p", "mesh/net"), ("wasmtime", "runtime/wasi"), ("redb", "node/storage")];

/// The command line's files that use `node/storage`: they read the audit log, or lock or measure the folder of a stopped node.
const OFFLINE_COMMANDS: [&str; 4] =
    ["audit.rs", "doctor/machine.rs", "rotate_key.rs", "store/check.rs"];

/// Whether the crate in `folder` is `other`, or above it.
fn reaches(folder: &str, other: &str) -> bool {
    let (_, _, below) = LAYERS.iter().find(|(known, ..)| *known == folder).unwrap();
    folder == other || below.iter().any(|next| reaches(next, other))
}

/// The names in the `[dependencies]` of the crate in `folder`.
fn dependencies(folder: &str) -> Vec<String> {
    let manifest = fs::read_to_string(paths::root().join(folder).join("Cargo.toml")).unwrap();
    let table = manifest.lines().skip_while(|line| *line != "[dependencies]").skip(1);
    let lines = table.take_while(|line| !line.starts_with('['));
    lines.filter_map(|line| line.split(['.', ' ']).next()).map(String::from).collect()
}

#[test]
fn a_crate_depends_only_on_those_below_it() {
    for (folder, ..) in LAYERS {
        let dependencies = dependencies(folder);
        assert!(!dependencies.is_empty(), "{folder} has no dependencies");
        for name in dependencies {
            let crates = LAYERS.iter().map(|(folder, package, _)| (*package, *folder));
            let home = crates.chain(LIBRARIES.iter().copied()).find(|(known, _)| *known == name);
            let is_allowed =
                home.map_or(!name.starts_with("wattle-"), |(_, home)| reaches(folder, home));
            assert!(is_allowed, "{folder} depends on {name}");
        }
    }
}

#[test]
fn the_command_line_uses_storage_only_in_commands_that_need_no_node() {
    let source = paths::root().join("node/cli/src");
    let (mut pending, mut found) = (vec![source.clone()], Vec::new());
    while let Some(path) = pending.pop() {
        if path.is_dir() {
            pending.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        } else if fs::read_to_string(&path).is_ok_and(|text| text.contains("wattle_node_storage")) {
            found.push(path.strip_prefix(&source).unwrap().display().to_string());
        }
    }
    found.retain(|file| !OFFLINE_COMMANDS.contains(&file.as_str()));
    assert!(found.is_empty(), "{found:?}");
}
