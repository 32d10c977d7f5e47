//! Statically known signatures, which are the fast path for bulk data.
//!
//! Other signatures work too, but are copied byte by byte. To add one, add a line to [`ALL`]. A
//! record of a contract needs a Rust type that derives wasmtime's `ComponentType`, `Lift` and
//! `Lower`, and implements [`crate::value::Plain`].

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::{Arc, LazyLock};

use wasmtime::component::LinkerInstance;
use wattle_contracts::call::CallError;
use wattle_runtime_wasi::StoreData;

use super::out::{self, ImportedFunction};
use crate::actor::{Actor, Export};
use crate::host_services::CallContext;
use crate::value::inference::{
    Classification, Conversation, Embeddings, Generation, InferenceReturn, Texts,
};
use crate::value::{FunctionSignature, PlainList};

/// The typed call functions for one signature.
#[derive(Clone, Copy)]
pub(crate) struct KnownSignature {
    /// Defines an import with this signature.
    pub(super) define:
        fn(&mut LinkerInstance<'_, StoreData>, Arc<ImportedFunction>) -> wasmtime::Result<()>,
    /// Calls an export with encoded arguments, and returns the encoded results.
    pub(crate) call: for<'a> fn(&'a Actor, CallContext, &'a Export, &'a [u8]) -> Encoded<'a>,
}

/// A future of encoded results.
pub(crate) type Encoded<'a> = Pin<Box<dyn Future<Output = Result<Vec<u8>, CallError>> + Send + 'a>>;

impl KnownSignature {
    /// The call functions for `signature`, if it is statically known.
    pub(crate) fn find(signature: &FunctionSignature) -> Option<Self> {
        let (known, found) = ALL.get(&signature.fingerprint())?;
        (known == signature).then_some(*found)
    }
}

type Bytes = Vec<u8>;

static ALL: LazyLock<HashMap<u64, (FunctionSignature, KnownSignature)>> = LazyLock::new(|| {
    [
        known::<(), (Bytes,)>(),
        known::<(), (Option<Bytes>,)>(),
        known::<(), (Result<Bytes, String>,)>(),
        known::<(Bytes,), ()>(),
        known::<(Bytes,), (Bytes,)>(),
        known::<(Bytes,), (String,)>(),
        known::<(Bytes,), (Result<(), String>,)>(),
        known::<(Bytes,), (Result<Bytes, String>,)>(),
        known::<(String,), (Bytes,)>(),
        known::<(String,), (Option<Bytes>,)>(),
        known::<(String,), (Result<Bytes, String>,)>(),
        known::<(String,), (Result<Option<Bytes>, String>,)>(),
        known::<(String, Bytes), ()>(),
        known::<(String, Bytes), (Bytes,)>(),
        known::<(String, Bytes), (Result<(), String>,)>(),
        known::<(String, Bytes), (Result<Bytes, String>,)>(),
        known::<(String, String, Bytes), (Result<(), String>,)>(),
        known::<(String, String, Bytes), (Result<Bytes, String>,)>(),
        known::<Texts, InferenceReturn<Embeddings>>(),
        known::<Texts, InferenceReturn<Classification>>(),
        known::<Conversation, InferenceReturn<Generation>>(),
    ]
    .into_iter()
    .map(|(signature, known)| (signature.fingerprint(), (signature, known)))
    .collect()
});

fn known<P: PlainList, R: PlainList>() -> (FunctionSignature, KnownSignature) {
    let known = KnownSignature {
        define: out::define_plain::<P, R>,
        call: |actor, context, export, arguments| {
            Box::pin(actor.call_plain_encoded::<P, R>(context, export, arguments))
        },
    };
    (FunctionSignature::new(P::shapes(), R::shapes()), known)
}
