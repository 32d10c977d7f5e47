//! Obtains a component's code: from the cache, from the baseline compiler, or from the optimizing one
//! (docs/decisions/0062).

use wasmtime::component::Component;
use wattle_contracts::id::Digest;

use super::apart::Input;
use super::parts::Parts;
use super::{Engine, Variant, compose, deserialize};
use crate::adapters::Adapter;

/// The size from which a component starts with baseline code, in bytes. A smaller one is optimized in a second or two.
const MIN_BASELINE_SIZE: usize = 2 << 20;

/// The compiler of an engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Tier {
    /// Winch.
    Baseline,
    /// Cranelift.
    Optimized,
}

/// Tells a compilation whether its result is still needed.
pub type IsWanted<'a> = &'a (dyn Fn() -> bool + Sync);

/// The priority of a compilation.
#[derive(Clone, Copy)]
pub(crate) enum Urgency<'a> {
    /// A caller waits for any code.
    Now,
    /// Baseline code is serving.
    Background(IsWanted<'a>),
}

impl Engine {
    /// The code of a component with its adapters, and the engine that runs it.
    pub(crate) fn compile(
        &self,
        digest: &Digest,
        bytes: &[u8],
        adapters: &[Adapter],
        urgency: Urgency<'_>,
    ) -> wasmtime::Result<(Self, Component)> {
        let (digest, parts) =
            (&compose::code_digest(digest, adapters), &Parts::new(bytes, adapters));
        if let Some(component) = self.cached(digest) {
            return Ok((self.clone(), component));
        }
        if self.inner.config.baseline
            && matches!(urgency, Urgency::Now)
            && bytes.len() >= MIN_BASELINE_SIZE
        {
            match self.compile_baseline(digest, parts) {
                Ok(found) => return Ok(found),
                Err(error) => {
                    tracing::debug!(%digest, %error, "the baseline compiler can't compile it")
                }
            }
        }
        let component = self.compile_anew(digest, parts, urgency)?;
        if let Some(baseline) = self.inner.baseline.get()
            && let Some(cache) = &baseline.inner.cache
        {
            cache.remove(digest);
        }
        Ok((self.clone(), component))
    }

    pub(crate) fn is_baseline(&self) -> bool {
        self.inner.tier == Tier::Baseline
    }

    fn compile_baseline(
        &self,
        digest: &Digest,
        parts: &Parts<'_>,
    ) -> wasmtime::Result<(Self, Component)> {
        let baseline = self.inner.baseline.engine(self, self.inner.abi, Variant::Baseline)?;
        let component = match baseline.cached(digest) {
            Some(component) => component,
            None => baseline.compile_anew(digest, parts, Urgency::Now)?,
        };
        Ok((baseline, component))
    }

    fn cached(&self, digest: &Digest) -> Option<Component> {
        self.inner.cache.as_ref()?.load(&self.inner.engine, digest)
    }

    fn compile_anew(
        &self,
        digest: &Digest,
        parts: &Parts<'_>,
        urgency: Urgency<'_>,
    ) -> wasmtime::Result<Component> {
        let (inner, engine) = (&self.inner, &self.inner.engine);
        let input = Input { memory: inner.config.memory, tier: inner.tier, parts };
        let component = match &inner.compiler {
            Some(compiler) => deserialize(engine, &compiler.compile(digest, input, urgency)?)?,
            None => Component::from_binary(engine, &parts.composed()?)?,
        };
        if let Some(cache) = &inner.cache {
            cache.store(digest, &component);
        }
        Ok(component)
    }
}
