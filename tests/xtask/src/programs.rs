//! Runs test programs in parallel, unlike `cargo test`: those that mostly wait leave the processor to those that
//! compute.

use std::fs;
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};

use anyhow::{Context as _, Result, bail};
use serde::Deserialize;

use crate::steps::Outcome;
use crate::tiers::Tier;
use crate::{command, free_cores, paths, skipped};

/// The programs that mostly wait for timers, networks and other processes, each with its number of test threads. They run
/// one at a time and in this order, with priority over the others. A busy machine gets half the threads.
const WAITING: &[(&str, usize)] = &[
    ("tests --test attacks", 6),
    ("tests --test nodes", 6),
    // The fault suite and the tests with real servers wait for timeouts of up to a minute.
    ("tests/providers --lib", 8),
    ("node/providers --lib", 8),
    ("node/backends --lib", 8),
    (NETWORK_TESTS, 2),
];

/// Tests with deadlines that a busy machine misses if many of them run at once.
const NETWORK_TESTS: &str = "mesh/net --test net";

/// Their number of threads if only a package or two are tested.
const NETWORK_THREADS_AMONG_FEW: usize = 6;

/// Prefixes of the programs that compute longest. They start first, so that none of them runs alone at the end.
const LONGEST: &[&str] = &["sim --test simulation", "sim "];

/// The environment variable with the seed of property tests, and its default, which makes runs repeatable.
const SEED: (&str, &str) = ("PROPTEST_RNG_SEED", "1");

/// A test executable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Program {
    /// The name as in `cargo test`: the package and the target.
    name: String,
    executable: PathBuf,
    /// The package folder, used as the working directory and as `CARGO_MANIFEST_DIR`.
    package: PathBuf,
    /// The number of test threads of a program that mostly waits.
    waiting_threads: Option<usize>,
}

impl Program {
    /// Whether it mostly waits for timers, networks and other processes.
    pub(crate) fn mostly_waits(&self) -> bool {
        self.waiting_threads.is_some()
    }
}

/// A line from `cargo --message-format=json`. In other kinds of message, all of these fields are missing.
#[derive(Deserialize)]
struct Message {
    executable: Option<PathBuf>,
    manifest_path: Option<PathBuf>,
    target: Option<Target>,
    profile: Option<Profile>,
}

#[derive(Deserialize)]
struct Target {
    name: String,
    kind: Vec<String>,
}

#[derive(Deserialize)]
struct Profile {
    test: bool,
}

/// Runs `cargo build` with these arguments, and returns the test programs that it built.
pub(crate) fn build(mut cargo: Command, what: &[&str]) -> Result<Vec<Program>> {
    // `target/cargo-timings` records the compile time of each crate.
    cargo
        .args([
            "build",
            "--profile",
            "test",
            "--timings",
            "--keep-going",
            "--message-format=json-render-diagnostics",
        ])
        .args(what);
    let printed = command::read(&mut cargo)?;
    let messages = printed.lines().filter_map(|line| serde_json::from_str::<Message>(line).ok());
    Ok(messages.filter_map(program).collect())
}

fn program(message: Message) -> Option<Program> {
    let (target, package) = (message.target?, message.manifest_path?.parent()?.to_path_buf());
    let executable = message.executable.filter(|_| message.profile.is_some_and(|p| p.test))?;
    let folder = package.strip_prefix(paths::root()).unwrap_or(&package).display().to_string();
    // Cargo marks a benchmark without the harness as a test, but it would run for as long as a benchmark.
    if target.kind.iter().any(|kind| kind == "bench") {
        return None;
    }
    let name = if target.kind.iter().any(|kind| kind == "test") {
        format!("{folder} --test {}", target.name)
    } else {
        format!("{folder} --{}", target.kind.first().map_or("lib", String::as_str))
    };
    let waiting = WAITING.iter().find(|(waiting, _)| *waiting == name);
    Some(Program { name, executable, package, waiting_threads: waiting.map(|(_, count)| *count) })
}

/// Runs the programs of a package or two, as [`run`] does.
pub(crate) fn run_few(mut programs: Vec<Program>) -> Vec<Outcome> {
    for program in programs.iter_mut().filter(|program| program.name == NETWORK_TESTS) {
        program.waiting_threads = Some(NETWORK_THREADS_AMONG_FEW);
    }
    run(programs, Tier::All)
}

/// Runs all programs, also after one has failed.
pub(crate) fn run(programs: Vec<Program>, tier: Tier) -> Vec<Outcome> {
    let (mut waiting, mut computing): (Vec<_>, Vec<_>) =
        programs.into_iter().partition(Program::mostly_waits);
    waiting.sort_by_key(|program| WAITING.iter().position(|(name, _)| *name == program.name));
    computing.sort_by_key(|program| {
        LONGEST.iter().position(|prefix| program.name.starts_with(prefix)).unwrap_or(LONGEST.len())
    });
    let (waiting, computing) = (Mutex::new(waiting.into_iter()), Mutex::new(computing.into_iter()));
    let outcomes = Mutex::new(Vec::new());
    let work = |queue: &Mutex<std::vec::IntoIter<Program>>| {
        // A closure, because the loop's condition would hold the lock until the program exits.
        let next = || lock(queue).next();
        while let Some(program) = next() {
            let mut output = String::new();
            let outcome = Outcome::of(&program.name, || run_one(&program, tier, &mut output));
            lock(&outcomes).push(outcome.with_tests(&output));
        }
    };
    std::thread::scope(|scope| {
        if free_cores::are_scarce() {
            work(&waiting);
        } else {
            scope.spawn(|| work(&waiting));
        }
        // Two workers, because the last test of a program leaves the other cores idle.
        scope.spawn(|| work(&computing));
        work(&computing);
    });
    outcomes.into_inner().unwrap_or_else(PoisonError::into_inner)
}

/// Runs a program and prints its `output` when it exits, so that parallel programs don't mix their lines.
fn run_one(program: &Program, tier: Tier, output: &mut String) -> Result<()> {
    let mut command = Command::new(&program.executable);
    if let Some(threads) = program.waiting_threads {
        let threads = if free_cores::are_scarce() { threads.div_ceil(2) } else { threads };
        command.args(["--test-threads", &threads.to_string()]);
    } else {
        command = command::at_low_priority(&command);
    }
    command.args(tier.left_out(&program.name).iter().flat_map(|name| ["--skip", name]));
    skipped::collect(&mut command);
    command.current_dir(&program.package).env("CARGO_MANIFEST_DIR", &program.package);
    let (variable, usual) = SEED;
    command.env(variable, std::env::var_os(variable).unwrap_or_else(|| usual.into()));

    // Not a pipe, which stays open for as long as any process lives that a test has left behind.
    let log = tempfile::NamedTempFile::new()?;
    command
        .stdin(Stdio::null())
        .stdout(log.as_file().try_clone()?)
        .stderr(log.as_file().try_clone()?);
    let status = command::wait(&mut command.spawn().context("failed to start it")?)?;
    *output = String::from_utf8_lossy(&fs::read(log.path())?).into_owned();

    let mut shown = io::stdout().lock();
    write!(shown, "\n     Running {}\n{output}", program.name)?;
    shown.flush()?;
    if !status.success() {
        bail!("{status}");
    }
    Ok(())
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
