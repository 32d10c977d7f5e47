//! Components that import whole interfaces of Spin and wasmCloud, generated from their WIT.

use std::fmt::Write as _;

use wattle_contracts::id::Digest;
use wattle_runtime::{Adapter, Component, interfaces_of};
use wit_bindgen_core::wit_parser::abi::{AbiVariant, WasmType};
use wit_bindgen_core::wit_parser::{Resolve, WorldItem};
use wit_component::{ComponentEncoder, StringEncoding, embed_component_metadata};

use super::{adapted, imports};
use crate::common::{Node, actor, engine};

fn makers_wit() -> Resolve {
    let mut resolve = Resolve::new();
    resolve.push_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/wit")).unwrap();
    resolve
}

/// A component that imports every function of these interfaces.
fn importing(mut resolve: Resolve, interfaces: &[&str]) -> Vec<u8> {
    let world =
        format!("package test:all; world all {{ import {}; }}", interfaces.join("; import "));
    let package = resolve.push_str("all.wit", &world).unwrap();
    let world = resolve.select_world(&[package], None).unwrap();
    let mut text = String::new();
    for (key, item) in &resolve.worlds[world].imports {
        let WorldItem::Interface { id, .. } = item else { continue };
        let interface = resolve.name_world_key(key);
        for (name, function) in &resolve.interfaces[*id].functions {
            let signature = resolve.wasm_signature(AbiVariant::GuestImport, function);
            let (params, results) = (core_types(&signature.params), core_types(&signature.results));
            write!(
                text,
                "(import {interface:?} {name:?} (func (param {params}) (result {results})))"
            )
            .unwrap();
        }
    }
    text += r#"(memory (export "memory") 1)
        (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32) unreachable)"#;
    let mut module = wat::parse_str(format!("(module {text})")).unwrap();
    embed_component_metadata(&mut module, &resolve, world, StringEncoding::UTF8, false).unwrap();
    ComponentEncoder::default().module(&module).unwrap().encode().unwrap()
}

fn core_types(types: &[WasmType]) -> String {
    let name = |ty: &WasmType| match ty {
        WasmType::I32 | WasmType::Pointer | WasmType::Length => "i32 ",
        WasmType::I64 | WasmType::PointerOrI64 => "i64 ",
        WasmType::F32 => "f32 ",
        WasmType::F64 => "f64 ",
    };
    types.iter().map(name).collect()
}

#[test]
fn every_adapter_serves_the_whole_interface_over_contracts_of_the_node() {
    let (engine, wit) = (engine(), makers_wit());
    for interface in Adapter::interfaces() {
        let bytes = importing(wit.clone(), &[&interface]);
        let component = adapted(&engine, &bytes);
        assert_eq!(actor(&component, "t/all", &Node::new()).unsupported_imports(), []);
        let used = imports(&component);
        assert_eq!(used.is_empty(), interface.starts_with("wasmcloud:bus"), "{interface}");
        // The command line finds the same contracts without compiling.
        let listed = interfaces_of(&bytes, &[]).unwrap().imports;
        for contract in used {
            assert!(
                wattle_runtime::is_host_contract(&contract.parse().unwrap())
                    || contract.starts_with("wattle:inference"),
                "{interface}: {contract}"
            );
            assert!(listed.iter().any(|one| *one == *contract), "{interface}: {contract}");
        }
    }
}

#[cfg(feature = "wasi-0-3")]
#[tokio::test]
async fn a_component_that_imports_all_interfaces_of_both_makers_starts() {
    let wit = makers_wit();
    let all: Vec<String> = wit.interfaces.iter().filter_map(|(id, _)| wit.id_of(id)).collect();
    let bytes = importing(wit, &all.iter().map(String::as_str).collect::<Vec<_>>());
    let actor = actor(&adapted(&engine(), &bytes), "t/all", &Node::new());
    actor.instantiate(crate::common::context()).await.unwrap();
    assert!(actor.needs_release_0_3());
}

#[test]
fn the_digests_of_version_0_2_name_their_adapters() {
    let (engine, wit) = (engine(), makers_wit());
    // A digest, one of its interfaces, and whether new records name it too.
    for (digest, interface, is_chosen) in [
        (
            "31d2afa4f90a11dafcc56c64960b3fb34ca77922f44b3a4b7b6b02eb00d073e3",
            "wasi:config/runtime@0.2.0-draft",
            true,
        ),
        (
            "b0559ff61a61b5cba4df27569cf3dd759c8264ba1c41389c1754d5ca21ba1294",
            "fermyon:spin/key-value@2.0.0",
            true,
        ),
        (
            "8c0a5ba7b14c4526c6ff5db36288392a5b5667f2179993febfdcc2571c4ed1bb",
            "fermyon:spin/redis@2.0.0",
            true,
        ),
        (
            "22ca0d17e53eebc213b54748042ccf8ea28ac2fdd91215614c4cd3fb2ebb653f",
            "fermyon:spin/mqtt@2.0.0",
            false,
        ),
        (
            "61fe25ee33ce4eb74873a60951fc4214dcaa14d9bbfe80df91ce0bd3d583fb42",
            "fermyon:spin/llm@2.0.0",
            false,
        ),
        (
            "539277afabcd572817374f5d8aaa651ba2f62b304493c4207c7bcfe539e69a93",
            "wasmcloud:secrets/store@0.1.0-draft",
            true,
        ),
        (
            "38418c220748017088e397e1374c586fc629b0d0057088409c563b270f81726d",
            "wasmcloud:bus/lattice@1.0.0",
            true,
        ),
        (
            "2b9e054ee73a63400eff17fb7114a573e1c7a943edc280721f1148d70ffa7012",
            "fermyon:spin/sqlite@2.0.0",
            false,
        ),
    ] {
        let named = [Adapter::built_in(&format!("sha256:{digest}").parse().unwrap()).unwrap()];
        let bytes = importing(wit.clone(), &[interface]);
        assert_eq!(Adapter::needed_by(&bytes, &[]) == named, is_chosen, "{digest}");
        let component =
            Component::load_adapted(&engine, &Digest::of(&bytes), &bytes, &named).unwrap();
        assert!(!imports(&component).contains(&interface.to_owned()), "{digest}");
        assert!(!actor(&component, "t/old", &Node::new()).needs_release_0_3(), "{digest}");
    }
    assert_eq!(Adapter::built_in(&Digest::of(b"another")), None);
}

#[test]
fn a_custom_adapter_replaces_a_built_in_one() {
    let interface = "fermyon:spin/variables@2.0.0";
    let text = format!("(component (instance $i) (export \"{interface}\" (instance $i)))");
    let file = wat::parse_str(text).unwrap();
    let own = Adapter { digest: Digest::of(&file), file: file.into() };
    assert_eq!(Adapter::needed_by(&importing(makers_wit(), &[interface]), &[own]), []);
}

#[test]
fn atomics_of_the_second_draft_are_adapted_only_beside_nodes_of_version_0_2() {
    let text = r#"(component (import "wasi:keyvalue/atomics@0.2.0-draft2" (instance)))"#;
    let bytes = wat::parse_str(text).unwrap();
    assert_eq!(Adapter::needed_by(&bytes, &[]), []);
    assert_eq!(Adapter::needed_beside_0_2(&bytes, &[]).len(), 1);
}
