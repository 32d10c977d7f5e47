//! Binds all imports of a component once, so that no linking is needed at call time.
//!
//! Host interfaces are defined if the component imports them. Every other interface becomes a set
//! of functions that resolve their target on each call. This needs no generated code, and works for
//! any WIT without resources. The remaining imports fail when they are called.

mod known;
pub(crate) mod out;
mod unsupported;

use std::sync::Arc;

use wasmtime::component::types::{ComponentInstance, ComponentItem};
use wasmtime::component::{InstancePre, Linker, LinkerInstance, ResourceType};
use wattle_contracts::id::{ComponentId, ContractId};
use wattle_runtime_wasi::wasi_2::candidates::Candidate;
use wattle_runtime_wasi::{HostInterface, StoreData};

use crate::component::Component;
use crate::host::sockets::simulated;
use crate::host::{find_interface, serves};
use crate::value::FunctionSignature;

pub(crate) use self::known::KnownSignature;
pub(crate) use self::out::ImportedFunction;
pub use self::unsupported::UnsupportedImport;

/// Why a component can't be run with these settings.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// It imports something that can't be linked in a mesh.
    #[error(
        "{id} imports `{name}`, which is not an interface of a package (`namespace:package/interface`): \
         nothing can be linked to it"
    )]
    NotAnInterface {
        /// The component.
        id: ComponentId,
        /// The name of the import.
        name: String,
    },
    /// Its memory limit exceeds what the engine supports.
    #[error(
        "{id} is allowed {wanted} MiB of memory, and WebAssembly addresses at most 4 GiB: lower `limits.memory`"
    )]
    Memory {
        /// The component.
        id: ComponentId,
        /// Its limit in MiB.
        wanted: usize,
    },
    /// The engine refuses it.
    #[error("{id} can't be prepared: {error:#}")]
    Engine {
        /// The component.
        id: ComponentId,
        /// The engine's error.
        error: wasmtime::Error,
    },
}

/// A component with all its imports bound, and those of them that nothing can serve.
pub(crate) fn bind(
    id: &ComponentId,
    component: &Component,
) -> Result<(InstancePre<StoreData>, Vec<UnsupportedImport>), BindError> {
    let engine = component.engine().wasmtime();
    let failed = |error| BindError::Engine { id: id.clone(), error };
    let mut linker = Linker::<StoreData>::new(engine);
    let mut defined: Vec<(&'static str, &'static str)> = Vec::new();
    let mut unsupported = Vec::new();
    // A world or interface that `use`s one of these only aliases it.
    let mut host_resources: Vec<ResourceType> = Vec::new();
    for (name, item) in component.wasmtime().component_type().imports(engine) {
        if let Some(module) = component.shared_module(name) {
            linker.root().module(name, module).map_err(failed)?;
            continue;
        }
        let (ComponentItem::ComponentInstance(instance), Ok(contract)) =
            (&item.ty, name.parse::<ContractId>())
        else {
            // A top-level type import needs no binding.
            match &item.ty {
                ComponentItem::Type(_) => continue,
                ComponentItem::Resource(resource) if host_resources.contains(resource) => continue,
                _ => {}
            }
            return Err(BindError::NotAnInterface { id: id.clone(), name: name.into() });
        };
        let native = find_interface(&contract).filter(|host| serves(host, &contract));
        // An interface that only names types needs no adapter, whose functions might need another engine.
        let is_used =
            instance.exports(engine).any(|(_, item)| !matches!(item.ty, ComponentItem::Type(_)));
        let adapted = || component.adapters().implementation(&contract).filter(|_| is_used);
        if let Some(host) = native.or_else(adapted) {
            // A component can import two versions of an interface that map to the same implementation.
            if !defined.contains(&(host.name, host.version)) {
                add_interface(&mut linker, host, component).map_err(failed)?;
                defined.push((host.name, host.version));
            }
        } else if let Some(candidate) = Candidate::named(name).filter(|candidate| {
            // A rehearsal must not reach the machine's sockets.
            !(component.engine().is_deterministic() && candidate.name.starts_with("wasi:sockets/"))
        }) {
            // The candidate replaces all of these, except the functions that the release has dropped.
            let hint = "WASI 0.2 has dropped that function: use a newer SDK".into();
            let functions = linker.instance(name).map_err(failed)?;
            let dropped = UnsupportedImport { contract, hint };
            dropped.define(instance, &host_resources, engine, functions).map_err(failed)?;
            candidate.add_to(&mut linker).map_err(failed)?;
        } else if let Some(import) =
            UnsupportedImport::of(&contract, instance, &host_resources, engine)
        {
            let functions = linker.instance(name).map_err(failed)?;
            import.define(instance, &host_resources, engine, functions).map_err(failed)?;
            unsupported.push(import);
        } else if is_used {
            let functions = linker.instance(name).map_err(failed)?;
            dynamic(id, &contract, instance, engine, functions).map_err(failed)?;
        }
        host_resources.extend(instance.exports(engine).filter_map(|(_, item)| match item.ty {
            ComponentItem::Resource(resource) => Some(resource),
            _ => None,
        }));
    }
    Ok((linker.instantiate_pre(component.wasmtime()).map_err(failed)?, unsupported))
}

/// Defines an interface of the host. A deterministic engine gets simulated sockets instead of the machine's.
fn add_interface(
    linker: &mut Linker<StoreData>,
    host: &HostInterface,
    component: &Component,
) -> wasmtime::Result<()> {
    match simulated::definition(host.name).filter(|_| component.engine().is_deterministic()) {
        Some(define) => define(&mut linker.instance(&format!("{}@{}", host.name, host.version))?),
        None => (host.add)(linker),
    }
}

/// Defines each function of `instance` to resolve its target on each call.
fn dynamic(
    id: &ComponentId,
    contract: &ContractId,
    instance: &ComponentInstance,
    engine: &wasmtime::Engine,
    mut functions: LinkerInstance<'_, StoreData>,
) -> wasmtime::Result<()> {
    for (function, item) in instance.exports(engine) {
        let ComponentItem::ComponentFunc(ty) = &item.ty else { continue };
        let mut import =
            ImportedFunction::new(contract.clone(), function, FunctionSignature::of(ty)?);
        if is_of_platform(contract) {
            import.unlinked =
                unsupported::error_value(ty, &format!("{id} has no link for {contract}"));
        }
        let define: fn(&mut LinkerInstance<'_, StoreData>, Arc<ImportedFunction>) -> _ =
            match KnownSignature::find(&import.signature) {
                #[cfg(feature = "wasi-0-3")]
                _ if ty.async_() => out::define_async,
                Some(known) => known.define,
                None => out::define,
            };
        define(&mut functions, Arc::new(import))?;
    }
    Ok(())
}

/// Whether the errors of this interface come from a platform. Those of an app's own interface come from its callee,
/// and are never made up.
fn is_of_platform(contract: &ContractId) -> bool {
    matches!(
        (contract.namespace(), contract.package()),
        ("fermyon" | "spin" | "wasi" | "wasmcloud", _) | ("wattle", "inference")
    )
}
