//! Compiling in a process of its own.
//!
//! A component can be made so that compiling it takes hours, or all memory; and a compiler that is
//! at work can't be interrupted from within its process. So a node has another process do it,
//! which ends itself when it has used what it may ([`serve`]'s caller sees to that), and is ended
//! when it takes too long. What it answers is native code: it comes over a pipe from a process
//! that this one has started from its own program, and from nowhere else.

use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::os::unix::process::ExitStatusExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use rustix::process::Signal;

use super::abi::Abi;
use super::free_memory::free_memory;
use super::parts::Parts;
use super::{EngineConfig, EngineError, common};

/// The first byte of an answer with code, and of one with an error's text.
const CODE: u8 = 0;
const ERROR: u8 = 1;

/// The most code that is taken, in bytes.
const MAX_CODE: u64 = 1 << 30;

/// The exit status of a process that has given up because it needs more memory than it may.
pub const OUT_OF_MEMORY: u8 = 77;

/// What compiling may always take, however little is free, in bytes: enough for small components.
const MIN_COMPILE_MEMORY: u64 = 256 << 20;

/// What a large component takes to be compiled by one thread, in bytes: JavaScript's engine, 12 MB, has 730 MiB.
const LARGE_COMPONENT_MEMORY: u64 = 768 << 20;

/// What each thread takes beside that, in bytes.
const MEMORY_PER_THREAD: u64 = 96 << 20;

/// The program that compiles, and how long it may take.
#[derive(Debug, Clone)]
pub struct CompilerProcess {
    /// The program; it calls [`serve`].
    pub program: PathBuf,
    /// What it is told. Behind it comes how much memory it may take, in bytes.
    pub args: Vec<OsString>,
    /// The most memory that it may take, in bytes; three quarters of what is free, where nothing is said.
    pub memory: Option<u64>,
    /// How long it may take. It is then ended, and the component named as one that can't be
    /// compiled.
    pub time: Duration,
}

/// Why there is no code.
#[derive(Debug, thiserror::Error)]
pub(super) enum CompileError {
    #[error(
        "compiling it took longer than {0:?} and was given up; start this node with more \
         (wattle up --compile-time SECONDS), or apply it on a faster one"
    )]
    Time(Duration),
    #[error(
        "compiling it takes more than {} MiB of memory and was given up; free some on this node, start \
         it with more (wattle up --compile-memory MIB), or apply it on a larger one", .0 >> 20
    )]
    Memory(u64),
    #[error("{0}")]
    Invalid(String),
    #[error("the process that compiles failed: {0}")]
    Process(io::Error),
}

impl CompilerProcess {
    /// The code of a component with its adapters.
    pub(super) fn compile(
        &self,
        memory: usize,
        parts: &Parts<'_>,
    ) -> Result<Vec<u8>, CompileError> {
        let most = self.memory_limit();
        let mut child = Command::new(&self.program)
            .args(&self.args)
            .arg(most.to_string())
            .env_clear()
            .env("RAYON_NUM_THREADS", threads(most).to_string())
            // What is free goes back to the system at once. `wattle` has this allocator; others don't look at it.
            .env("MIMALLOC_PURGE_DELAY", "0")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .map_err(CompileError::Process)?;
        let answer = self.ask(&mut child, memory, parts);
        let ended = child.wait();
        let answer = answer.map_err(CompileError::Process)?;
        let Some(answer) = answer else { return Err(CompileError::Time(self.time)) };
        let ended = ended.map_err(CompileError::Process)?;
        match answer.split_first() {
            _ if !ended.success() => Err(self.failure(ended, most)),
            Some((&CODE, code)) => Ok(code.to_vec()),
            Some((&ERROR, why)) => {
                Err(CompileError::Invalid(String::from_utf8_lossy(why).into_owned()))
            }
            _ => Err(CompileError::Process(io::Error::other("it answered nothing"))),
        }
    }

    /// How much memory it may take now, in bytes.
    pub(super) fn memory_limit(&self) -> u64 {
        let free = || free_memory().map_or(u64::MAX, |free| (free / 4 * 3).max(MIN_COMPILE_MEMORY));
        self.memory.unwrap_or_else(free)
    }

    /// All that the process answers; `None` where it took too long and was ended.
    fn ask(
        &self,
        child: &mut Child,
        memory: usize,
        parts: &Parts<'_>,
    ) -> io::Result<Option<Vec<u8>>> {
        let (Some(mut stdin), Some(stdout)) = (child.stdin.take(), child.stdout.take()) else {
            child.kill()?;
            return Err(io::Error::other("it has no pipes"));
        };
        let (done, answer) = mpsc::channel();
        let read = move || {
            let mut all = Vec::new();
            let read = stdout.take(MAX_CODE).read_to_end(&mut all);
            let _ = done.send(read.map(|_| all));
        };
        let tell = move || {
            // Where it ended before it was told everything, its answer says why, if there is one.
            let _ = stdin.write_all(&(memory as u64).to_le_bytes());
            let _ = parts.write(&mut stdin);
        };
        // Both on threads of their own: a process that neither reads nor answers is to be ended in time, which ends
        // them, too.
        std::thread::scope(|scope| {
            let begin = |name: &str| std::thread::Builder::new().name(name.into());
            let begun = begin("compiled").spawn_scoped(scope, read);
            let begun = begun.and_then(|_| begin("to-compile").spawn_scoped(scope, tell));
            let answer = begun.map(|_| answer.recv_timeout(self.time).ok());
            if !matches!(answer, Ok(Some(_))) {
                let _ = child.kill();
            }
            answer?.transpose()
        })
    }

    /// Which limit has ended the process.
    fn failure(&self, ended: ExitStatus, memory: u64) -> CompileError {
        let signal = ended.signal().and_then(Signal::from_named_raw);
        match signal {
            Some(Signal::XCPU) => CompileError::Time(self.time),
            // An allocation that failed, or the system's own end of who takes too much.
            Some(Signal::ABORT | Signal::KILL) => CompileError::Memory(memory),
            _ if ended.code() == Some(OUT_OF_MEMORY.into()) => CompileError::Memory(memory),
            _ => CompileError::Process(io::Error::other(format!("it ended with {ended}"))),
        }
    }
}

/// How many threads compile within so much memory, in bytes: each has some of its own.
fn threads(memory: u64) -> usize {
    let affordable = memory.saturating_sub(LARGE_COMPONENT_MEMORY) / MEMORY_PER_THREAD;
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    usize::try_from(affordable).unwrap_or(usize::MAX).clamp(1, processors)
}

/// What the process that compiles does: reads a component and its adapters from `input` until its end,
/// and writes their code, or what is wrong with them, to `output`.
pub fn serve(input: &mut dyn Read, output: &mut dyn Write) -> Result<(), EngineError> {
    let mut memory = [0; 8];
    input.read_exact(&mut memory).map_err(EngineError::Compiler)?;
    let memory = usize::try_from(u64::from_le_bytes(memory)).unwrap_or(usize::MAX);
    let mut bytes = Vec::new();
    input.read_to_end(&mut bytes).map_err(EngineError::Compiler)?;
    let config = EngineConfig { memory, ..EngineConfig::default() };
    let parts = Parts::read(&bytes);
    // The process that asks takes the same engine for the same files.
    let abi = parts.as_ref().map_or(Abi::Sync, Parts::abi);
    let engine = wasmtime::Engine::new(&common(&config, abi)).map_err(EngineError::Engine)?;
    let composed = parts.and_then(|parts| parts.composed());
    let (kind, answer) = match composed.and_then(|bytes| engine.precompile_component(&bytes)) {
        Ok(code) => (CODE, code),
        Err(error) => (ERROR, format!("{error:#}").into_bytes()),
    };
    output
        .write_all(&[kind])
        .and_then(|()| output.write_all(&answer))
        .map_err(EngineError::Compiler)?;
    output.flush().map_err(EngineError::Compiler)
}
