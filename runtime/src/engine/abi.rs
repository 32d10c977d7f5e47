//! The calling convention of a component, which determines its engine.

#[cfg(feature = "wasi-0-3")]
use wasmparser::{
    CanonicalFunction, CanonicalOption, ComponentType, InstanceTypeDeclaration, Parser, Payload,
};

#[cfg(feature = "wasi-0-3")]
use crate::interface_names::InterfaceNames;

/// The kind of functions that a component has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Abi {
    /// One function runs at a time, to completion: WASI 0.2.
    Sync,
    /// Functions can be suspended while others run: WASI 0.3. Such an engine also runs synchronous
    /// functions, but more slowly.
    #[cfg(feature = "wasi-0-3")]
    Async,
}

impl Abi {
    /// The ABI that a component composed of these files needs.
    #[cfg(feature = "wasi-0-3")]
    pub(super) fn of<'a>(files: impl IntoIterator<Item = &'a [u8]>) -> Self {
        let is_async =
            |file| InterfaceNames::of(file).of_wasi_3().is_some() || has_async_functions(file);
        if files.into_iter().any(is_async) { Self::Async } else { Self::Sync }
    }

    /// The ABI that a component composed of these files needs. WASI 0.3 components are rejected by
    /// their interface names.
    #[cfg(not(feature = "wasi-0-3"))]
    pub(super) fn of<'a>(_files: impl IntoIterator<Item = &'a [u8]>) -> Self {
        Self::Sync
    }

    pub(super) fn is_async(self) -> bool {
        self != Self::Sync
    }
}

/// Whether a component imports or exports an asynchronous function, even without a WASI 0.3 interface.
#[cfg(feature = "wasi-0-3")]
fn has_async_functions(file: &[u8]) -> bool {
    Parser::new(0).parse_all(file).map_while(Result::ok).any(|payload| match payload {
        Payload::ComponentTypeSection(types) => {
            types.into_iter().flatten().any(|ty| names_one(&ty))
        }
        Payload::ComponentCanonicalSection(functions) => {
            functions.into_iter().flatten().any(|function| is_async(&function))
        }
        _ => false,
    })
}

/// Whether a type is an asynchronous function, or an interface that has one.
#[cfg(feature = "wasi-0-3")]
fn names_one(ty: &ComponentType<'_>) -> bool {
    match ty {
        ComponentType::Func(function) => function.async_,
        ComponentType::Instance(declarations) => declarations.iter().any(|one| match one {
            InstanceTypeDeclaration::Type(ty) => names_one(ty),
            _ => false,
        }),
        _ => false,
    }
}

/// Whether a function is lifted or lowered asynchronously, regardless of its type.
#[cfg(feature = "wasi-0-3")]
fn is_async(function: &CanonicalFunction) -> bool {
    match function {
        CanonicalFunction::Lift { options, .. } | CanonicalFunction::Lower { options, .. } => {
            options.contains(&CanonicalOption::Async)
        }
        _ => false,
    }
}

#[cfg(all(test, feature = "wasi-0-3"))]
mod tests {
    use super::*;

    #[test]
    fn only_components_with_async_functions_or_wasi_0_3_need_the_other_engine() {
        let lowered = |ty: &str, options: &str| {
            format!(
                r#"(import "a:b/c" (instance $i (type $f (func {ty})) (export "f" (func (type $f)))))
                   (core func (canon lower (func $i "f") {options}))"#
            )
        };
        for (text, abi) in [
            (String::new(), Abi::Sync),
            (r#"(import "wasi:io/poll@0.2.0" (instance))"#.into(), Abi::Sync),
            (r#"(import "wasi:clocks/types@0.3.0" (instance))"#.into(), Abi::Async),
            (lowered("", ""), Abi::Sync),
            (lowered("async", ""), Abi::Async),
            (lowered("", "async"), Abi::Async),
        ] {
            let bytes = wat::parse_str(format!("(component {text})")).unwrap();
            assert_eq!(Abi::of([&b"(component)"[..], &bytes]), abi, "{text}");
        }
    }
}
