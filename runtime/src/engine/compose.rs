//! Composes a component with its custom adapters for compilation. The result is neither signed nor stored.

use std::borrow::Cow;
use std::collections::BTreeMap;

use wac_graph::types::Package;
use wac_graph::{CompositionGraph, EncodeOptions, NodeId, PackageId};
use wasmtime::Result;
use wasmtime::error::Context as _;
use wattle_contracts::artifact;
use wattle_contracts::id::{ContractId, Digest};
use wattle_contracts::manifest::ComponentInterfaces;

use crate::adapters::{Adapter, BuiltInAdapters};
use crate::component::LoadError;
use crate::interface_names::InterfaceNames;

/// Change this whenever the same files would compose differently, so that older cached code is not used.
const COMPOSER: &[u8] = b"wattle composer v1\0";

/// The cache key of a component with these adapters. Without adapters, it is the component's own digest.
pub(super) fn code_digest(component: &Digest, adapters: &[Adapter]) -> Digest {
    if adapters.is_empty() {
        return *component;
    }
    let all = std::iter::once(component).chain(adapters.iter().map(|adapter| &adapter.digest));
    Digest::of(&[COMPOSER, &all.flat_map(Digest::as_bytes).copied().collect::<Vec<u8>>()].concat())
}

/// The interfaces of a component with its own `adapters` and the built-in ones that it needs, without compiling it.
pub fn interfaces_of(
    component: &[u8],
    adapters: &[&[u8]],
) -> Result<ComponentInterfaces, LoadError> {
    let own = adapters.iter().filter(|file| artifact::files(file).is_none());
    let own = own.map(|file| Adapter { digest: Digest::of(file), file: file.to_vec().into() });
    let own: Vec<Adapter> = own.collect();
    let built_in = BuiltInAdapters::take(&mut Adapter::needed_by(component, &own));
    let files: Vec<&[u8]> = own.iter().map(|adapter| &*adapter.file).collect();
    let names = InterfaceNames::of(&compose(component, &files).map_err(LoadError::Invalid)?);
    let imports = names.imports.iter().filter_map(|name| name.parse().ok());
    let mut handlers = Vec::new();
    built_in.add_handlers(names.exports.iter().map(String::as_str), &mut handlers);
    let exports = names.exports.iter().filter_map(|name| name.parse().ok());
    Ok(ComponentInterfaces {
        imports: imports.flat_map(|import| built_in.contracts_of(import)).collect(),
        exports: exports.chain(handlers.into_iter().map(|handler| handler.contract)).collect(),
    })
}

/// Composes a component with the `adapters` that satisfy its imports. An adapter that satisfies
/// none wraps the component instead: it calls the component's exports, and exports something else.
pub(super) fn compose<'a>(component: &'a [u8], adapters: &[&[u8]]) -> Result<Cow<'a, [u8]>> {
    if adapters.is_empty() {
        return Ok(Cow::Borrowed(component));
    }
    let names = InterfaceNames::of(component);
    let mut graph = CompositionGraph::new();
    let package = package(&mut graph, "component", component)?;
    let instance = graph.instantiate(package);
    // All exports of the composition, each with the instance that provides it.
    let mut exports: BTreeMap<String, NodeId> =
        names.exports.iter().map(|name| (name.clone(), instance)).collect();
    let mut open = names.imports.clone();
    for (at, file) in adapters.iter().enumerate() {
        let own = InterfaceNames::of(file);
        let adapter = self::package(&mut graph, &format!("adapter-{at}"), file)?;
        let adapter = graph.instantiate(adapter);
        let given = open.iter().filter_map(|import| Some((import.clone(), own.serving(import)?)));
        let given: Vec<(String, &String)> = given.collect();
        for (import, export) in &given {
            let export = graph.alias_instance_export(adapter, export)?;
            graph.set_instantiation_argument(instance, import, export).with_context(|| {
                format!("its import `{import}` does not fit the adapter for it")
            })?;
            open.remove(import);
        }
        if given.is_empty() {
            put_around(&mut graph, (instance, &names), (adapter, &own))?;
            // Top-level types are exported only for the sake of the interfaces.
            let is_interface = |name: &&String| name.parse::<ContractId>().is_ok();
            for name in own.exports.iter().filter(is_interface) {
                exports.entry(name.clone()).or_insert(adapter);
            }
        }
    }
    for (name, instance) in exports {
        let export = graph.alias_instance_export(instance, &name)?;
        graph.export(export, name)?;
    }
    // The compiler validates it.
    let options = EncodeOptions { validate: false, ..EncodeOptions::default() };
    let composed = graph.encode(options).context("it can't be composed with its adapters")?;
    Ok(Cow::Owned(composed))
}

/// Connects a wrapping adapter's imports to the component's exports.
fn put_around(
    graph: &mut CompositionGraph,
    (instance, names): (NodeId, &InterfaceNames),
    (adapter, own): (NodeId, &InterfaceNames),
) -> Result<()> {
    let called = own.imports.iter().filter_map(|import| Some((import, names.serving(import)?)));
    let called: Vec<(&String, &String)> = called.collect();
    if called.is_empty() {
        let exports = own.exports.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
        wasmtime::bail!("its adapter for {exports} is unused: it imports none of these interfaces");
    }
    for (import, export) in called {
        let called = graph.alias_instance_export(instance, export)?;
        graph
            .set_instantiation_argument(adapter, import, called)
            .with_context(|| format!("its export `{export}` does not fit the adapter for it"))?;
    }
    Ok(())
}

fn package(graph: &mut CompositionGraph, name: &str, bytes: &[u8]) -> Result<PackageId> {
    let package = Package::from_bytes(name, None, bytes, graph.types_mut());
    let package = package.map_err(|error| wasmtime::format_err!("{error:#}"))?;
    Ok(graph.register_package(package)?)
}
