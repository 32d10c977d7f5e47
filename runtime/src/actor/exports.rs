//! A component's callable exports, indexed once and looked up on each call.

use std::collections::BTreeMap;
use std::fmt;

use wasmtime::component::types::{ComponentFunc, ComponentItem};
use wasmtime::component::{ComponentExportIndex, Type, Val};
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::{ComponentId, ContractId};

use crate::bind::KnownSignature;
use crate::component::Component;
use crate::host::COMMAND;
use crate::value::{DecodeError, FunctionSignature, ShapeError, wave};

/// The callable functions of a component.
pub(super) struct Exports {
    interfaces: BTreeMap<ContractId, BTreeMap<Box<str>, Export>>,
    functions: BTreeMap<Box<str>, Export>,
}

/// One function.
pub(crate) struct Export {
    /// The qualified name, for error messages.
    pub(super) name: String,
    pub(super) index: ComponentExportIndex,
    /// The fast path for bulk data, if the signature has one.
    pub(super) known: Option<KnownSignature>,
    ty: ComponentFunc,
    signature: Result<FunctionSignature, ShapeError>,
}

impl Exports {
    pub(super) fn of(component: &Component) -> Self {
        let engine = component.engine().wasmtime();
        let component = component.wasmtime();
        let mut exports = Self { interfaces: BTreeMap::new(), functions: BTreeMap::new() };
        for (name, item) in component.component_type().exports(engine) {
            let index = component.get_export_index(None, name);
            match (item.ty, name.parse::<ContractId>()) {
                (ComponentItem::ComponentInstance(instance), Ok(contract)) => {
                    let functions = instance.exports(engine).filter_map(|(function, item)| {
                        let index = component.get_export_index(index.as_ref(), function)?;
                        let name = format!("{contract}#{function}");
                        Some((function.into(), Export::new(name, index, &item.ty)?))
                    });
                    let functions = functions.collect();
                    exports.interfaces.insert(contract, functions);
                }
                (ty, _) => {
                    let export = index.and_then(|index| Export::new(name.into(), index, &ty));
                    exports.functions.extend(export.map(|export| (name.into(), export)));
                }
            }
        }
        exports
    }

    /// Finds the function that serves calls to `contract`, in the exact version of the interface or
    /// a compatible one.
    pub(super) fn find(&self, contract: Option<&ContractId>, function: &str) -> Option<&Export> {
        let Some(contract) = contract else { return self.functions.get(function) };
        if let Some(functions) = self.interfaces.get(contract) {
            return functions.get(function);
        }
        let mut compatible = self
            .interfaces
            .iter()
            .filter(|(own, _)| own.covers(contract) && contract.interface().is_some());
        compatible.find_map(|(_, functions)| functions.get(function))
    }

    /// The version of an interface that an unversioned `contract` selects.
    pub(super) fn first_of(&self, contract: &ContractId) -> Option<&ContractId> {
        self.interfaces.keys().find(|own| own.covers(contract))
    }

    /// The function that runs it as a program.
    pub(super) fn command(&self) -> Option<&Export> {
        let is_command = |contract: &ContractId| contract.unversioned().to_string() == COMMAND;
        let found = self.interfaces.iter().find(|(contract, _)| is_command(contract));
        found.and_then(|(_, functions)| functions.get("run"))
    }

    /// Whether the component exports this interface, in any version.
    pub(super) fn has(&self, interface: &str) -> bool {
        self.interfaces.keys().any(|contract| contract.unversioned().to_string() == interface)
    }
}

/// Lists the names, for the error about a missing export.
impl fmt::Display for Exports {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let interfaces = self.interfaces.values().flat_map(BTreeMap::values);
        let mut names: Vec<&str> =
            interfaces.chain(self.functions.values()).map(|export| &*export.name).collect();
        names.sort_unstable();
        if names.is_empty() {
            return f.write_str("nothing that can be called");
        }
        f.write_str(&names.join(", "))
    }
}

impl Export {
    fn new(name: String, index: ComponentExportIndex, item: &ComponentItem) -> Option<Self> {
        let ComponentItem::ComponentFunc(ty) = item else { return None };
        let signature = FunctionSignature::of(ty);
        let known = signature.as_ref().ok().and_then(KnownSignature::find);
        Some(Self { name, index, known, ty: ty.clone(), signature })
    }

    /// The signature with which its values are encoded.
    pub(super) fn signature(&self, id: &ComponentId) -> Result<&FunctionSignature, CallError> {
        self.signature.as_ref().map_err(|why| {
            let message = format!("{} of {id} can't be called from outside: {why}", self.name);
            CallError::new(ErrorKind::NotAllowed, message)
        })
    }

    pub(super) fn parse_wave(&self, id: &ComponentId, text: &str) -> Result<Vec<Val>, CallError> {
        let error = |why: &dyn fmt::Display| {
            let params: Vec<String> = self.ty.params().map(|(name, _)| name.into()).collect();
            let message = format!(
                "the arguments for {} of {id} can't be read: {why}; it takes ({})",
                self.name,
                params.join(", ")
            );
            CallError::new(ErrorKind::NotAllowed, message)
        };
        let types: Vec<Type> = self.ty.params().map(|(_, ty)| ty).collect();
        wave::arguments::<Val>(text, &types).map_err(|why| error(&why))
    }

    /// The error for arguments that can't be decoded for this function.
    pub(super) fn undecodable(&self, id: &ComponentId, error: DecodeError) -> CallError {
        if error == DecodeError::OtherSignature {
            return self.other_definition(id);
        }
        let message = format!("the arguments for {} of {id} can't be read: {error}", self.name);
        CallError::new(ErrorKind::Internal, message)
    }

    pub(super) fn other_definition(&self, id: &ComponentId) -> CallError {
        let message = format!(
            "{id} has another definition of {} than its caller was built against; build both from \
             the same WIT package, and give a changed one a new version",
            self.name
        );
        CallError::new(ErrorKind::NotLinked, message)
    }
}
