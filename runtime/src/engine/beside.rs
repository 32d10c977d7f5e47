//! Engines that are made when the first component needs them, and that no other component runs on.
//!
//! One is for asynchronous functions, on which a call takes several times as long (docs/decisions/0017). Another has no
//! pool, for components that may use more memory than a slot has (docs/decisions/0041).

use std::sync::{Mutex, MutexGuard, PoisonError};

use super::abi::Abi;
use super::{Engine, EngineError, Memory};

/// The place for it beside the first engine.
#[derive(Default)]
pub(super) struct Beside(Mutex<Option<Engine>>);

impl Beside {
    /// The engine, with the settings, the cache and the compiling process of `first`.
    pub(super) fn engine(
        &self,
        first: &Engine,
        abi: Abi,
        memory: Memory,
    ) -> Result<Engine, EngineError> {
        // Others wait while it is made.
        let mut made = self.lock();
        if let Some(engine) = &*made {
            return Ok(engine.clone());
        }
        let inner = &first.inner;
        let cache = |engine: &_| Ok(inner.cache.as_ref().map(|cache| cache.of(engine)));
        let compiler = inner.compiler.clone();
        let engine = Engine::start(inner.config.clone(), abi, memory, cache, compiler)?;
        Ok(made.insert(engine).clone())
    }

    /// How many component instances live on it now.
    #[cfg(feature = "wasi-0-3")]
    pub(super) fn live_instances(&self) -> u64 {
        self.lock().as_ref().and_then(Engine::live_instances).unwrap_or(0)
    }

    fn lock(&self) -> MutexGuard<'_, Option<Engine>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
