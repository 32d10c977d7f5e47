//! Schedules compilations in the compiler process.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use wattle_contracts::id::Digest;

use super::apart::{CompileError, CompilerProcess};
use super::parts::Parts;

/// With a memory limit below this, in bytes, components are compiled one at a time.
const MEMORY_FOR_SEVERAL: u64 = 2 << 30;

/// Runs the compiler process, and remembers the compilations that exceeded a limit.
pub(super) struct Compiler {
    process: CompilerProcess,
    /// Components that exceeded the time or memory limit, and would again.
    given_up: Mutex<BTreeMap<Digest, GivenUp>>,
    /// Held during a compilation, if memory is scarce.
    turn: Mutex<()>,
}

/// A compilation that exceeded a limit.
struct GivenUp {
    why: String,
    /// With more memory than this, in bytes, it is tried again.
    memory: u64,
}

impl Compiler {
    pub(super) fn new(process: CompilerProcess) -> Self {
        Self { process, given_up: Mutex::default(), turn: Mutex::default() }
    }

    /// Compiles the component `digest`, for instances with at most `memory` bytes.
    pub(super) fn compile(
        &self,
        memory: usize,
        digest: &Digest,
        parts: &Parts<'_>,
    ) -> wasmtime::Result<Vec<u8>> {
        let limit = self.process.memory_limit();
        // Don't repeat a compilation that has already exceeded these limits.
        if let Some(GivenUp { why, .. }) =
            lock(&self.given_up).get(digest).filter(|given_up| limit <= given_up.memory)
        {
            return Err(wasmtime::format_err!("{why}"));
        }
        // Serialize compilations, because each may use most of the free memory.
        let _turn = (limit < MEMORY_FOR_SEVERAL).then(|| lock(&self.turn));
        self.process.compile(memory, parts).map_err(|error| {
            let why = error.to_string();
            let memory = match error {
                CompileError::Time(_) => Some(u64::MAX),
                // Free memory fluctuates, so retry only with a clearly higher limit.
                CompileError::Memory(most) => Some(most.saturating_add(most / 4)),
                CompileError::Invalid(_) | CompileError::Process(_) => None,
            };
            if let Some(memory) = memory {
                lock(&self.given_up).insert(*digest, GivenUp { why: why.clone(), memory });
            }
            wasmtime::format_err!("{why}")
        })
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
