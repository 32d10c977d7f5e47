//! Outbound calls from a component to the current target of its link.

use std::sync::{Arc, OnceLock};

use wasmtime::component::{LinkerInstance, Val};
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::{ComponentId, ContractId};
use wattle_runtime_wasi::StoreData;

use crate::actor::Shared;
use crate::host_services::{Destination, ImportRoute};
use crate::output_gate::Outbound;
use crate::state::State;
use crate::value::{FunctionSignature, PlainList, decode_plain};

#[cfg(feature = "wasi-0-3")]
mod concurrent;

#[cfg(feature = "wasi-0-3")]
pub(super) use self::concurrent::define as define_async;

/// One imported function.
pub(crate) struct ImportedFunction {
    pub(crate) contract: ContractId,
    pub(crate) function: String,
    pub(crate) signature: FunctionSignature,
    /// The result of a call without a link. If there is none, such a call traps.
    pub(super) unlinked: Option<Val>,
    /// Set on the first call, because the component has no node yet when its imports are bound.
    import_route: OnceLock<Arc<dyn ImportRoute>>,
}

impl ImportedFunction {
    pub(crate) fn new(contract: ContractId, function: &str, signature: FunctionSignature) -> Self {
        Self {
            contract,
            function: function.into(),
            signature,
            unlinked: None,
            import_route: OnceLock::new(),
        }
    }

    fn destination(&self, caller: &Shared) -> Result<Destination, CallError> {
        let import_route =
            || caller.host_services.import_route(&caller.id, &self.contract, &self.function);
        self.import_route.get_or_init(import_route).destination()
    }

    /// The result of a call that has no destination, because of `error`.
    fn fallback(&self, error: CallError) -> Result<Val, CallError> {
        self.unlinked.clone().filter(|_| error.kind == ErrorKind::NotLinked).ok_or(error)
    }

    fn error(&self, source: &ComponentId, why: impl std::fmt::Display) -> CallError {
        let message = format!("{source} calls {}.{}: {why}", self.contract, self.function);
        CallError::new(ErrorKind::Internal, message)
    }
}

/// Defines `import` in its interface.
pub(super) fn define(
    interface: &mut LinkerInstance<'_, StoreData>,
    import: Arc<ImportedFunction>,
) -> wasmtime::Result<()> {
    interface.func_new_async(&import.function.clone(), move |mut store, _ty, arguments, results| {
        let (import, begun) = (import.clone(), begin(store.data_mut()));
        Box::new(async move { Ok(call(begun?, &import, arguments, results).await?) })
    })
}

/// Defines `import`, whose signature is that of these types, in its interface.
pub(super) fn define_plain<P: PlainList, R: PlainList>(
    interface: &mut LinkerInstance<'_, StoreData>,
    import: Arc<ImportedFunction>,
) -> wasmtime::Result<()> {
    interface.func_wrap_async(&import.function.clone(), move |mut store, arguments: P| {
        let (import, begun) = (import.clone(), begin(store.data_mut()));
        Box::new(async move { Ok(call_plain::<P, R>(begun?, &import, arguments).await?) })
    })
}

/// A counted outbound call, and its caller.
type Begun = (Outbound, Arc<Shared>);

pub(crate) fn begin(data: &mut StoreData) -> Result<Begun, CallError> {
    let state = State::of(data)?;
    Ok((state.outbound()?, Arc::clone(state.actor())))
}

/// An error traps the caller, and propagates to the original caller as a [`CallError`].
async fn call(
    (outbound, caller): Begun,
    import: &ImportedFunction,
    arguments: &[Val],
    results: &mut [Val],
) -> Result<(), CallError> {
    let context = outbound.pass().await?;
    match import.destination(&caller) {
        Err(error) => import.fallback(error).map(|result| results.fill(result)),
        Ok(Destination::Local(callee)) => {
            // Boxed, so that it does not enlarge the future of remote calls.
            Box::pin(callee.call_local(&caller, context, import, arguments, results)).await
        }
        Ok(Destination::Remote(remote)) => {
            let (contract, function) = (&import.contract, &import.function);
            let arguments = import
                .signature
                .encode_arguments(arguments)
                .map_err(|error| import.error(&caller.id, error))?;
            let bytes = remote.call(context, &caller.id, contract, function, arguments).await?;
            import.signature.decode_results_into(&bytes, results).map_err(|error| {
                import.error(&caller.id, format_args!("invalid response: {error}"))
            })
        }
    }
}

/// [`call`] for statically known types.
pub(crate) async fn call_plain<P: PlainList, R: PlainList>(
    (outbound, caller): Begun,
    import: &ImportedFunction,
    arguments: P,
) -> Result<R, CallError> {
    let context = outbound.pass().await?;
    match import.destination(&caller) {
        Err(error) => {
            let bytes = import.signature.encode_results(&[import.fallback(error)?]);
            let bytes = bytes.map_err(|error| import.error(&caller.id, error))?;
            decode_plain(&bytes).map_err(|error| import.error(&caller.id, error))
        }
        Ok(Destination::Local(callee)) => {
            Box::pin(callee.call_plain_local(&caller, context, import, arguments)).await
        }
        Ok(Destination::Remote(remote)) => {
            let (contract, function) = (&import.contract, &import.function);
            let arguments = import.signature.encode_plain_arguments(&arguments);
            let bytes = remote.call(context, &caller.id, contract, function, arguments).await?;
            decode_plain(&bytes).map_err(|error| {
                import.error(&caller.id, format_args!("invalid response: {error}"))
            })
        }
    }
}
