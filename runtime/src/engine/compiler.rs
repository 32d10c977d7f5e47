//! Schedules compilations in the compiler process.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use wattle_contracts::id::Digest;

use super::apart::{CHECK_INTERVAL, Cancel, CompileError, CompilerProcess, Input};
use super::tiers::{IsWanted, Tier, Urgency};

/// With a memory limit below this, in bytes, components are compiled one at a time.
const MEMORY_FOR_SEVERAL: u64 = 2 << 30;

/// Runs the compiler process, and remembers the compilations that exceeded a limit.
pub(super) struct Compiler {
    process: CompilerProcess,
    /// Components that exceeded the time or memory limit, and would again.
    given_up: Mutex<BTreeMap<(Digest, Tier), GivenUp>>,
    /// Held during a compilation, if memory is scarce.
    turn: Mutex<()>,
    /// The number of compilations that a caller waits for.
    urgent: AtomicUsize,
    is_stopped: AtomicBool,
}

/// A compilation that exceeded a limit.
struct GivenUp {
    why: String,
    /// With more memory than this, in bytes, it is tried again.
    memory: u64,
}

impl Compiler {
    pub(super) fn new(process: CompilerProcess) -> Self {
        Self {
            process,
            given_up: Mutex::default(),
            turn: Mutex::default(),
            urgent: AtomicUsize::new(0),
            is_stopped: AtomicBool::new(false),
        }
    }

    /// Cancels every compilation, now and later.
    pub(super) fn stop(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }

    /// Compiles the component `digest`.
    pub(super) fn compile(
        &self,
        digest: &Digest,
        input: Input<'_>,
        urgency: Urgency<'_>,
    ) -> wasmtime::Result<Vec<u8>> {
        let (key, limit) = ((*digest, input.tier), self.process.memory_limit());
        // Don't repeat a compilation that has already exceeded these limits.
        if let Some(GivenUp { why, .. }) =
            lock(&self.given_up).get(&key).filter(|given_up| limit <= given_up.memory)
        {
            return Err(wasmtime::format_err!("{why}"));
        }
        let is_running = || !self.is_stopped.load(Ordering::Relaxed);
        let code = match urgency {
            Urgency::Now => {
                self.urgent.fetch_add(1, Ordering::Relaxed);
                let timeout = Some(self.process.time);
                let code = self.run(input, Cancel { is_wanted: &is_running, timeout });
                self.urgent.fetch_sub(1, Ordering::Relaxed);
                code
            }
            Urgency::Background(is_wanted) => {
                self.run_in_background(input, &|| is_running() && is_wanted())
            }
        };
        code.map_err(|error| {
            let why = error.to_string();
            let memory = match error {
                CompileError::Time(_) => Some(u64::MAX),
                // Free memory fluctuates, so retry only with a clearly higher limit.
                CompileError::Memory(most) => Some(most.saturating_add(most / 4)),
                CompileError::Cancelled | CompileError::Invalid(_) | CompileError::Process(_) => {
                    None
                }
            };
            if let Some(memory) = memory {
                lock(&self.given_up).insert(key, GivenUp { why: why.clone(), memory });
            }
            wasmtime::format_err!("{why}")
        })
    }

    /// Leaves the processor and the memory to urgent compilations, and starts again after them.
    fn run_in_background(
        &self,
        input: Input<'_>,
        is_wanted: IsWanted<'_>,
    ) -> Result<Vec<u8>, CompileError> {
        let may_run = || self.urgent.load(Ordering::Relaxed) == 0 && is_wanted();
        // A busy node leaves it little of the processor, so elapsed time says nothing.
        let cancel = Cancel { is_wanted: &may_run, timeout: None };
        while is_wanted() {
            match may_run().then(|| self.run(input, cancel)) {
                None | Some(Err(CompileError::Cancelled)) => std::thread::sleep(CHECK_INTERVAL),
                Some(outcome) => return outcome,
            }
        }
        Err(CompileError::Cancelled)
    }

    fn run(&self, input: Input<'_>, cancel: Cancel<'_>) -> Result<Vec<u8>, CompileError> {
        // Serialize compilations, because each may use most of the free memory.
        let _turn = (self.process.memory_limit() < MEMORY_FOR_SEVERAL).then(|| lock(&self.turn));
        self.process.compile(input, cancel)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
