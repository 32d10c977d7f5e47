//! Obtains a component's code: from the cache, from the baseline compiler, or from the optimizing one
//! (docs/internals/decisions/0062).

use wattle_contracts::artifact::LineTable;
use wattle_contracts::id::Digest;

use super::code::{Code, Found, Source};
use super::parts::Parts;
use super::split::Split;
use super::{Engine, Variant, compose};
use crate::adapters::Adapter;

/// The size from which a component is split and starts with baseline code, in bytes. Less is optimized in a second or two.
const MIN_LARGE_SIZE: usize = 2 << 20;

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
    /// The code of a component with its adapters.
    pub(crate) fn compile(
        &self,
        digest: &Digest,
        bytes: &[u8],
        adapters: &[Adapter],
        urgency: Urgency<'_>,
    ) -> wasmtime::Result<Code> {
        let digest = compose::code_digest(digest, adapters);
        // A line table refers to offsets in the original file.
        if bytes.len() >= MIN_LARGE_SIZE
            && adapters.is_empty()
            && LineTable::of(bytes).is_none()
            && !self.inner.cache.as_ref().is_some_and(|cache| cache.contains(&digest))
            && let Some(split) = Split::of(bytes)
        {
            match self.compile_source(&Source::split(digest, &split), urgency) {
                Ok(code) => return Ok(code),
                Err(error) => tracing::debug!(%digest, %error, "can't compile it in parts"),
            }
        }
        self.compile_source(&Source::whole(digest, Parts::new(bytes, adapters)), urgency)
    }

    pub(crate) fn is_baseline(&self) -> bool {
        self.inner.tier == Tier::Baseline
    }

    fn compile_source(&self, source: &Source<'_>, urgency: Urgency<'_>) -> wasmtime::Result<Code> {
        let found = Found::on(self, source);
        if self.inner.config.baseline
            && matches!(urgency, Urgency::Now)
            && found.missing_size() >= MIN_LARGE_SIZE
        {
            match self.compile_baseline(source) {
                Ok(code) => return Ok(code),
                Err(error) => tracing::debug!(%error, "the baseline compiler can't compile it"),
            }
        }
        let code = found.complete(urgency)?;
        if let Some(baseline) = self.inner.baseline.get()
            && let Some(cache) = &baseline.inner.cache
        {
            source.digests().for_each(|digest| cache.remove(digest));
        }
        Ok(code)
    }

    fn compile_baseline(&self, source: &Source<'_>) -> wasmtime::Result<Code> {
        let baseline = self.inner.baseline.engine(self, self.inner.abi, Variant::Baseline)?;
        Found::on(&baseline, source).complete(Urgency::Now)
    }
}
