//! Imports that nothing can serve. They fail when they are called, because the compilers of some languages let every
//! component import all interfaces of its platform.

use std::fmt;

use wasmtime::component::types::{ComponentFunc, ComponentInstance, ComponentItem};
use wasmtime::component::{LinkerInstance, ResourceType, Type, Val};
use wattle_contracts::id::ContractId;
use wattle_runtime_wasi::StoreData;

use crate::adapters::instead_of;
use crate::host::find_interface;
use crate::host_services::LogLevel;
use crate::state::State;
use crate::value::FunctionSignature;

/// The cases of error types that can stand for a missing import, best first.
const ERROR_CASES: [&str; 13] = [
    "refused",
    "other",
    "other-error",
    "internal-error",
    "runtime-error",
    "unexpected",
    "io",
    "unsupported",
    "not-supported",
    "access-denied",
    "destination-not-allowed",
    "unknown",
    "error",
];

/// An import that neither the host nor a link can serve.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnsupportedImport {
    /// The interface.
    pub contract: ContractId,
    /// The alternative, or else the reason, for users.
    pub hint: String,
}

/// The type of the resources of such an import. None is ever created.
enum Never {}

impl UnsupportedImport {
    /// Classifies an import that the host does not serve. `None` if a link can serve it.
    pub(super) fn of(
        contract: &ContractId,
        instance: &ComponentInstance,
        known_resources: &[ResourceType],
        engine: &wasmtime::Engine,
    ) -> Option<Self> {
        let unlinkable = instance.exports(engine).find_map(|(name, item)| {
            let why = match &item.ty {
                ComponentItem::ComponentFunc(ty) => FunctionSignature::of(ty).err()?.to_string(),
                ComponentItem::Type(_) => return None,
                ComponentItem::Resource(resource) if known_resources.contains(resource) => {
                    return None;
                }
                ComponentItem::Resource(_) => "it is a resource".into(),
                _ => "it is neither a function nor a type".into(),
            };
            Some(format!("`{name}` can't be linked to another component: {why}"))
        });
        if unlinkable.is_none() && find_interface(contract).is_none() {
            return None;
        }
        Some(Self { contract: contract.clone(), hint: instead_of(contract).or(unlinkable)? })
    }

    /// Defines each function of `instance` to fail.
    pub(super) fn define(
        &self,
        instance: &ComponentInstance,
        known_resources: &[ResourceType],
        engine: &wasmtime::Engine,
        mut linker: LinkerInstance<'_, StoreData>,
    ) -> wasmtime::Result<()> {
        // A second name of a resource must not be defined as another type.
        let mut known_resources = known_resources.to_vec();
        for (name, item) in instance.exports(engine) {
            let message = format!("nodes don't support the function `{name}` of {self}");
            match &item.ty {
                ComponentItem::Resource(resource) if !known_resources.contains(resource) => {
                    linker.resource(name, ResourceType::host::<Never>(), |_, _| Ok(()))?;
                    known_resources.push(*resource);
                }
                #[cfg(feature = "wasi-0-3")]
                ComponentItem::ComponentFunc(ty) if ty.async_() => {
                    linker.func_new_concurrent(name, move |accessor, ty, _, results| {
                        let message = message.clone();
                        Box::pin(async move {
                            accessor
                                .with(|mut store| fail(store.data_mut(), &ty, &message, results))
                        })
                    })?;
                }
                ComponentItem::ComponentFunc(_) => {
                    linker.func_new(name, move |mut store, ty, _, results| {
                        fail(store.data_mut(), &ty, &message, results)
                    })?;
                }
                _ => {}
            }
        }
        Ok(())
    }
}

impl fmt::Display for UnsupportedImport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}` ({})", self.contract, self.hint)
    }
}

/// Returns an error value if the function has one, and traps otherwise.
fn fail(
    data: &mut StoreData,
    ty: &ComponentFunc,
    message: &str,
    results: &mut [Val],
) -> wasmtime::Result<()> {
    let state = State::of(data)?;
    // It counts, although nothing leaves.
    _ = state.outbound()?;
    // A function must not return while it has a borrowed handle.
    let borrows = ty.params().any(|(_, ty)| matches!(ty, Type::Borrow(_)));
    let (Some(error), [result], false) = (error_value(ty, message), results, borrows) else {
        wasmtime::bail!("{message}");
    };
    state.log(LogLevel::Warn, "wattle", message);
    *result = error;
    Ok(())
}

/// A failed result of a function, with `message` where its error type has room for it.
pub(super) fn error_value(ty: &ComponentFunc, message: &str) -> Option<Val> {
    let Type::Result(result) = ty.results().next()? else { return None };
    payload(result.err(), message).map(|error| Val::Result(Err(error)))
}

/// The payload of a case. `None` if its type can't express the failure.
fn payload(ty: Option<Type>, message: &str) -> Option<Option<Box<Val>>> {
    let Some(ty) = ty else { return Some(None) };
    let value = match ty {
        Type::String => Val::String(message.into()),
        Type::Option(option) => Val::Option(payload(Some(option.ty()), message).flatten()),
        Type::Enum(cases) => {
            let name =
                ERROR_CASES.into_iter().find(|name| cases.names().any(|own| own == *name))?;
            Val::Enum(name.into())
        }
        Type::Variant(variant) => {
            let find = |name: &str| variant.cases().find(|case| case.name == name);
            let case = ERROR_CASES.into_iter().find_map(find)?;
            Val::Variant(case.name.into(), payload(case.ty, message)?)
        }
        _ => return None,
    };
    Some(Some(Box::new(value)))
}
