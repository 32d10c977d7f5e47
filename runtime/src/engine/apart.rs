//! Compilation in a separate process.
//!
//! A crafted component can take hours or all memory to compile, and a running compiler can't be
//! interrupted from within its process. So a node compiles in a child process, which exits when it
//! exceeds its resource limits ([`serve`]'s caller sets that up), and is killed on timeout. The
//! result is native code, so it is only accepted over a pipe from a child that runs this same
//! program.

use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use rustix::process::Signal;
use wattle_contracts::artifact::LineTable;

use super::abi::Abi;
use super::free_memory::free_memory;
use super::parts::Parts;
use super::tiers::{IsWanted, Tier};
use super::{EngineConfig, EngineError, for_tier};

/// The first byte of the response: code follows, or an error message.
const CODE: u8 = 0;
const ERROR: u8 = 1;

/// Maximum size of the compiled code, in bytes.
const MAX_CODE: u64 = 1 << 30;

/// The exit status of a compiler process that exceeded its memory limit.
pub const OUT_OF_MEMORY: u8 = 77;

/// The minimum memory limit for compiling, however little is free, in bytes. Enough for small components.
const MIN_COMPILE_MEMORY: u64 = 256 << 20;

/// The memory that one thread needs to compile a large component, in bytes. The 12 MB JavaScript
/// engine needs 730 MiB.
const LARGE_COMPONENT_MEMORY: u64 = 768 << 20;

/// The additional memory per compiler thread, in bytes.
const MEMORY_PER_THREAD: u64 = 96 << 20;

/// Interval at which a compilation checks whether it is still wanted.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// The input of one compilation.
#[derive(Clone, Copy)]
pub(super) struct Input<'a> {
    /// The size of a slot in the pool, in bytes.
    pub(super) memory: usize,
    pub(super) tier: Tier,
    pub(super) parts: &'a Parts<'a>,
}

/// When to end a compilation that has not finished.
#[derive(Clone, Copy)]
pub(super) struct Cancel<'a> {
    pub(super) is_wanted: IsWanted<'a>,
    /// The limit of elapsed time. Processor time is always limited.
    pub(super) timeout: Option<Duration>,
}

/// The compiler program and its limits.
#[derive(Debug, Clone)]
pub struct CompilerProcess {
    /// The program; it calls [`serve`].
    pub program: PathBuf,
    /// Its arguments. The memory limit in bytes is appended.
    pub args: Vec<OsString>,
    /// Its memory limit, in bytes. Defaults to three quarters of the free memory.
    pub memory: Option<u64>,
    /// Its time limit. After that it is killed, and the component is marked as not compilable.
    pub time: Duration,
}

/// A compilation failure.
#[derive(Debug, thiserror::Error)]
pub(super) enum CompileError {
    #[error(
        "compiling it took longer than {0:?} and was aborted; raise this node's limit (wattle up \
         --compile-time SECONDS), or apply it on a faster node"
    )]
    Time(Duration),
    #[error(
        "compiling it takes more than {} MiB of memory and was aborted; free some memory on this \
         node, raise its limit (wattle up --compile-memory MIB), or apply it on a larger node",
        .0 >> 20
    )]
    Memory(u64),
    #[error("compiling it was cancelled")]
    Cancelled,
    #[error("{0}")]
    Invalid(String),
    #[error("the compiler process failed: {0}")]
    Process(io::Error),
}

impl CompilerProcess {
    /// The code of a component with its adapters.
    pub(super) fn compile(
        &self,
        input: Input<'_>,
        cancel: Cancel<'_>,
    ) -> Result<Vec<u8>, CompileError> {
        if !(cancel.is_wanted)() {
            return Err(CompileError::Cancelled);
        }

        let most = self.memory_limit();
        let mut child = Command::new(&self.program)
            .args(&self.args)
            .arg(most.to_string())
            .env_clear()
            .env("RAYON_NUM_THREADS", threads(most).to_string())
            // Return freed memory to the system at once. `wattle` uses mimalloc, and other programs
            // ignore this.
            .env("MIMALLOC_PURGE_DELAY", "0")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            // Ctrl-C in the node's terminal would end it first, which would look like a failed start.
            .process_group(0)
            .spawn()
            .map_err(CompileError::Process)?;
        let answer = self.ask(&mut child, input, cancel);
        let ended = child.wait();
        let mut answer = answer?;
        let ended = ended.map_err(CompileError::Process)?;
        match answer.split_first() {
            _ if !ended.success() => Err(self.failure(ended, most)),
            Some((&CODE, _)) => {
                answer.remove(0);
                Ok(answer)
            }
            Some((&ERROR, why)) => {
                Err(CompileError::Invalid(String::from_utf8_lossy(why).into_owned()))
            }
            _ => Err(CompileError::Process(io::Error::other("it produced no output"))),
        }
    }

    /// The current memory limit, in bytes.
    pub(super) fn memory_limit(&self) -> u64 {
        let free = || free_memory().map_or(u64::MAX, |free| (free / 4 * 3).max(MIN_COMPILE_MEMORY));
        self.memory.unwrap_or_else(free)
    }

    /// Sends the input and reads the whole response. Without one, the process is killed.
    fn ask(
        &self,
        child: &mut Child,
        Input { memory, tier, parts }: Input<'_>,
        cancel: Cancel<'_>,
    ) -> Result<Vec<u8>, CompileError> {
        let (Some(mut stdin), Some(stdout)) = (child.stdin.take(), child.stdout.take()) else {
            let _ = child.kill();
            return Err(CompileError::Process(io::Error::other("it has no pipes")));
        };
        let (done, answer) = mpsc::channel();
        let read = move || {
            let mut all = Vec::new();
            let read = stdout.take(MAX_CODE).read_to_end(&mut all);
            let _ = done.send(read.map(|_| all));
        };
        let tell = move || {
            // If the process exits before reading everything, its response, if any, gives the reason.
            let _ = stdin.write_all(&(memory as u64).to_le_bytes());
            let _ = stdin.write_all(&[u8::from(tier == Tier::Baseline)]);
            let _ = parts.write(&mut stdin);
        };
        // Read and write on separate threads, so that a stuck process can be killed on timeout,
        // which ends both threads.
        std::thread::scope(|scope| {
            let begin = |name: &str| std::thread::Builder::new().name(name.into());
            let begun = begin("compiled").spawn_scoped(scope, read);
            let begun = begun.and_then(|_| begin("to-compile").spawn_scoped(scope, tell));
            let answer = begun.map_err(CompileError::Process).and_then(|_| wait(&answer, cancel));
            if answer.is_err() {
                let _ = child.kill();
            }
            answer
        })
    }

    /// Maps the exit status to the limit that ended the process.
    fn failure(&self, ended: ExitStatus, memory: u64) -> CompileError {
        let signal = ended.signal().and_then(Signal::from_named_raw);
        match signal {
            Some(Signal::XCPU) => CompileError::Time(self.time),
            // A failed allocation, or the kernel's OOM killer.
            Some(Signal::ABORT | Signal::KILL) => CompileError::Memory(memory),
            _ if ended.code() == Some(OUT_OF_MEMORY.into()) => CompileError::Memory(memory),
            _ => CompileError::Process(io::Error::other(format!("it exited with {ended}"))),
        }
    }
}

fn wait(
    answer: &Receiver<io::Result<Vec<u8>>>,
    cancel: Cancel<'_>,
) -> Result<Vec<u8>, CompileError> {
    let begun = Instant::now();
    loop {
        match answer.recv_timeout(CHECK_INTERVAL) {
            Ok(answer) => return answer.map_err(CompileError::Process),
            Err(RecvTimeoutError::Timeout) if (cancel.is_wanted)() => {}
            Err(_) => return Err(CompileError::Cancelled),
        }
        if let Some(timeout) = cancel.timeout.filter(|timeout| begun.elapsed() >= *timeout) {
            return Err(CompileError::Time(timeout));
        }
    }
}

/// The number of compiler threads that fit in `memory` bytes.
fn threads(memory: u64) -> usize {
    let affordable = memory.saturating_sub(LARGE_COMPONENT_MEMORY) / MEMORY_PER_THREAD;
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    usize::try_from(affordable).unwrap_or(usize::MAX).clamp(1, processors)
}

/// The main function of the compiler process. Reads a component and its adapters from `input` to
/// its end, and writes the compiled code or an error message to `output`.
pub fn serve(input: &mut dyn Read, output: &mut dyn Write) -> Result<(), EngineError> {
    let mut head = [0; 9];
    input.read_exact(&mut head).map_err(EngineError::Compiler)?;
    let [memory @ .., is_baseline] = head;
    let tier = if is_baseline == 0 { Tier::Optimized } else { Tier::Baseline };
    let memory = usize::try_from(u64::from_le_bytes(memory)).unwrap_or(usize::MAX);
    let mut bytes = Vec::new();
    input.read_to_end(&mut bytes).map_err(EngineError::Compiler)?;
    let config = EngineConfig { memory, ..EngineConfig::default() };
    let parts = Parts::read(&bytes);
    // The parent process selects the same engine for the same files.
    let abi = parts.as_ref().map_or(Abi::Sync, Parts::abi);
    // An engine loads code with or without an address map.
    let has_lines = parts.as_ref().is_ok_and(|parts| LineTable::of(parts.component).is_some());
    let engine =
        wasmtime::Engine::new(for_tier(&config, abi, tier).generate_address_map(has_lines))
            .map_err(EngineError::Engine)?;
    let (kind, answer) = match parts.and_then(|parts| precompile(&engine, &parts)) {
        Ok(code) => (CODE, code),
        Err(error) => (ERROR, format!("{error:#}").into_bytes()),
    };
    output
        .write_all(&[kind])
        .and_then(|()| output.write_all(&answer))
        .map_err(EngineError::Compiler)?;
    output.flush().map_err(EngineError::Compiler)
}

/// Compiles a component and the modules beside it, and returns their code as encoded [`Parts`].
pub(super) fn precompile(
    engine: &wasmtime::Engine,
    parts: &Parts<'_>,
) -> wasmtime::Result<Vec<u8>> {
    let component = engine.precompile_component(&parts.composed()?)?;
    if parts.modules.is_empty() {
        return Ok(component);
    }
    let modules = parts.modules.iter().map(|module| engine.precompile_module(module));
    let modules = modules.collect::<wasmtime::Result<Vec<_>>>()?;
    let size = component.len() + modules.iter().map(|code| code.len() + 32).sum::<usize>();
    let (modules, mut all) =
        (modules.iter().map(Vec::as_slice).collect(), Vec::with_capacity(size));
    Parts { component: &component, adapters: Vec::new(), modules }.write(&mut all)?;
    Ok(all)
}
