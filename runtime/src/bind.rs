//! Binds all imports of a component once, so that no linking is needed at call time.
//!
//! Host interfaces are defined if the component imports them. Every other interface becomes a set
//! of functions that resolve their target on each call. This needs no generated code, and works for
//! any WIT without resources.

mod known;
mod out;

use std::sync::Arc;

use wasmtime::component::types::{ComponentInstance, ComponentItem};
use wasmtime::component::{InstancePre, Linker, LinkerInstance, ResourceType};
use wattle_contracts::id::{ComponentId, ContractId};

use crate::adapters::{adapted, instead_of};
use crate::component::Component;
use crate::host::{HostInterface, INTERFACES};
use crate::state::State;
use crate::value::{FunctionSignature, ShapeError};

pub(crate) use self::known::KnownSignature;
pub(crate) use self::out::ImportedFunction;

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
    /// It imports an interface that passes process-local handles, and that the host does not implement.
    #[error(
        "{id} imports {contract}, and `{item}` can't be linked to another component: {why}. \
         Interfaces like that must come from the host, which implements {available}"
    )]
    Handle {
        /// The component.
        id: ComponentId,
        /// The interface.
        contract: Box<ContractId>,
        /// The function or resource.
        item: String,
        /// The reason why it can't be linked.
        why: String,
        /// The interfaces that the host implements.
        available: String,
    },
    /// It imports an interface for which nodes have no equivalent.
    #[error("{id} imports {contract}, which no node serves: {instead}")]
    WithoutMatch {
        /// The component.
        id: ComponentId,
        /// The interface.
        contract: Box<ContractId>,
        /// The suggested alternative.
        instead: &'static str,
    },
    /// It imports another version of an interface that the host implements.
    #[error("{id} imports {contract}; this host implements version {available} of it")]
    Version {
        /// The component.
        id: ComponentId,
        /// The interface.
        contract: Box<ContractId>,
        /// The version that the host implements.
        available: &'static str,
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

/// A component with all its imports bound.
pub(crate) fn bind(
    id: &ComponentId,
    component: &Component,
) -> Result<InstancePre<State>, BindError> {
    let engine = component.engine().wasmtime();
    let failed = |error| BindError::Engine { id: id.clone(), error };
    let mut linker = Linker::<State>::new(engine);
    let mut defined: Vec<(&'static str, &'static str)> = Vec::new();
    // A world or interface that `use`s one of these only aliases it.
    let mut host_resources: Vec<ResourceType> = Vec::new();
    for (name, item) in component.wasmtime().component_type().imports(engine) {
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
        match HostInterface::find(&contract) {
            Some(host) if host.serves(&contract) => {
                // A component can import two versions of an interface that map to the same implementation.
                if !defined.contains(&(host.name, host.version)) {
                    host.add(&mut linker).map_err(failed)?;
                    defined.push((host.name, host.version));
                }
                host_resources.extend(instance.exports(engine).filter_map(
                    |(_, item)| match item.ty {
                        ComponentItem::Resource(resource) => Some(resource),
                        _ => None,
                    },
                ));
            }
            Some(host) => {
                let (id, contract) = (id.clone(), Box::new(contract));
                return Err(BindError::Version { id, contract, available: host.version });
            }
            None => dynamic(id, name, &contract, instance, &host_resources, engine, &mut linker)?,
        }
    }
    linker.instantiate_pre(component.wasmtime()).map_err(failed)
}

/// Defines each function of `instance` to resolve its target on each call.
fn dynamic(
    id: &ComponentId,
    name: &str,
    contract: &ContractId,
    instance: &ComponentInstance,
    host_resources: &[ResourceType],
    engine: &wasmtime::Engine,
    linker: &mut Linker<State>,
) -> Result<(), BindError> {
    let refused = |item: &str, why: String| {
        let (id, contract) = (id.clone(), Box::new(contract.clone()));
        match instead_of(&contract) {
            Some(instead) => BindError::WithoutMatch { id, contract, instead },
            None => {
                BindError::Handle { id, contract, item: item.into(), why, available: packages() }
            }
        }
    };
    let failed = |error| BindError::Engine { id: id.clone(), error };
    let mut functions = linker.instance(name).map_err(failed)?;
    for (function, item) in instance.exports(engine) {
        match &item.ty {
            ComponentItem::ComponentFunc(ty) => {
                let signature = FunctionSignature::of(ty)
                    .map_err(|why: ShapeError| refused(function, why.to_string()))?;
                let import = ImportedFunction::new(contract.clone(), function, signature);
                let define: fn(&mut LinkerInstance<'_, State>, Arc<ImportedFunction>) -> _ =
                    match KnownSignature::find(&import.signature) {
                        #[cfg(feature = "wasi-0-3")]
                        _ if ty.async_() => out::define_async,
                        Some(known) => known.define,
                        None => out::define,
                    };
                define(&mut functions, Arc::new(import)).map_err(failed)?;
            }
            ComponentItem::Type(_) => {}
            ComponentItem::Resource(resource) if host_resources.contains(resource) => {}
            ComponentItem::Resource(_) => {
                return Err(refused(function, "it is a resource".into()));
            }
            _ => return Err(refused(function, "it is neither a function nor a type".into())),
        }
    }
    Ok(())
}

/// Lists the host's packages (`wasi:io, wasi:clocks, …`) and the adapted interfaces, for users.
fn packages() -> String {
    let mut packages: Vec<&str> =
        INTERFACES.iter().filter_map(|interface| Some(interface.name.split_once('/')?.0)).collect();
    packages.dedup();
    format!("{}, and has adapters for {}", packages.join(", "), adapted())
}
