//! Secondary engines, created on first use and only for the components that need them.
//!
//! One is for asynchronous functions, and makes calls several times slower (docs/internals/decisions/0017).
//! Another has no pool, for components whose memory limit exceeds a slot (docs/internals/decisions/0041).
//! A third runs baseline code (docs/internals/decisions/0062).

use std::sync::{Mutex, MutexGuard, PoisonError};

use super::abi::Abi;
use super::{Engine, EngineError, Variant};

/// A lazily created secondary engine.
#[derive(Default)]
pub(super) struct Beside(Mutex<Option<Engine>>);

impl Beside {
    /// Returns the engine, creating it with the settings, cache and compiler process of `first`.
    pub(super) fn engine(
        &self,
        first: &Engine,
        abi: Abi,
        variant: Variant,
    ) -> Result<Engine, EngineError> {
        // Other threads wait while it is created.
        let mut made = self.lock();
        if let Some(engine) = &*made {
            return Ok(engine.clone());
        }
        let inner = &first.inner;
        let cache = |engine: &_| Ok(inner.cache.as_ref().map(|cache| cache.of(engine)));
        let compiler = inner.compiler.clone();
        let engine = Engine::start(inner.config.clone(), abi, variant, cache, compiler)?;
        Ok(made.insert(engine).clone())
    }

    /// The engine, if it has been created.
    pub(super) fn get(&self) -> Option<Engine> {
        self.lock().clone()
    }

    /// The number of live component instances on this engine.
    #[cfg(feature = "wasi-0-3")]
    pub(super) fn live_instances(&self) -> u64 {
        self.lock().as_ref().and_then(Engine::live_instances).unwrap_or(0)
    }

    fn lock(&self) -> MutexGuard<'_, Option<Engine>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
