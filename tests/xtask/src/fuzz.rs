//! `cargo xtask fuzz`: coverage-guided fuzzing of every parser of untrusted input.

#[path = "../../../fuzz/src/corpus.rs"]
mod corpus;
mod outcome;
mod target;

use std::fs;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike as _;

use crate::command;
use crate::paths;
use outcome::Outcome;
use target::Target;

/// Memory limit for one input, in MiB. A decoder that exceeds it violates its bounds.
const MEMORY_MIB: u32 = 1024;

/// Timeout for one input, in seconds.
const TIMEOUT_SECONDS: u32 = 10;

/// Minimum remaining time for which another round is started.
const SHORTEST_ROUND: Duration = Duration::from_secs(2);

/// Options of `cargo xtask fuzz`.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// Targets to run; all by default
    targets: Vec<String>,
    /// Processor time per target, in seconds. A busy machine takes longer
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// Sanitizer to use: `address` finds memory errors in the unsafe code of dependencies, and is slower
    #[arg(long, default_value = "none")]
    sanitizer: String,
    /// Afterwards, save a minimal set of inputs with the same coverage in `fuzz/corpus`
    #[arg(long)]
    keep: bool,
}

/// Builds and runs the targets in sequence, and prints the result of each.
pub(crate) fn run(options: &Options) -> Result<()> {
    install()?;
    let targets = target::chosen(&options.targets)?;
    let mut outcomes = Vec::new();
    for target in targets {
        build(&target, &options.sanitizer)?;
        unpack(&target)?;
        let outcome = fuzz(&target, options.seconds)?;
        if options.keep && outcome.found.is_none() {
            keep(&target)?;
        }
        outcomes.push((target, outcome));
    }
    println!("{}", Outcome::HEADING);
    for (target, outcome) in &outcomes {
        println!("{}", outcome.line(&target.name));
    }
    let found: Vec<String> = outcomes
        .iter()
        .filter_map(|(target, outcome)| Some(target.replay(outcome.found.as_ref()?)))
        .collect();
    if found.is_empty() {
        return Ok(());
    }
    bail!("fuzzing found a failure. To reproduce it, run in `fuzz/`:\n{}", found.join("\n"))
}

fn install() -> Result<()> {
    if command::ask(command::cargo().args(["fuzz", "--version"])).is_some() {
        return Ok(());
    }
    eprintln!("installing cargo-fuzz, which is missing");
    command::run(command::cargo().args(["install", "--locked", "cargo-fuzz"]))
}

fn build(target: &Target, sanitizer: &str) -> Result<()> {
    let mut cargo = command::cargo();
    // Coverage counters and sanitizers are unstable features, which RUSTC_BOOTSTRAP enables on a stable compiler.
    cargo.env("RUSTC_BOOTSTRAP", "1").args(["fuzz", "build", "--sanitizer", sanitizer]);
    if let Some(feature) = &target.feature {
        cargo.args(["--features", feature]);
    }
    command::run(cargo.arg(&target.name)).context("building the fuzz target")
}

/// Writes each input of the target's archive to a file of its own, as libFuzzer needs them.
fn unpack(target: &Target) -> Result<()> {
    let folder = target.folders()?.corpus;
    fs::remove_dir_all(&folder)?;
    fs::create_dir(&folder)?;
    for (input, line) in corpus::read(&target.archive())?.iter().zip(1..) {
        fs::write(folder.join(format!("line-{line}")), input)?;
    }
    Ok(())
}

/// Runs a target until it has used `seconds` of processor time, or has found a failure.
fn fuzz(target: &Target, seconds: u64) -> Result<Outcome> {
    let mut outcome = Outcome::default();
    let begun = children_cpu_time()?;
    loop {
        outcome.cpu_time = children_cpu_time()?.saturating_sub(begun);
        let left = Duration::from_secs(seconds).saturating_sub(outcome.cpu_time);
        if left < SHORTEST_ROUND || outcome.found.is_some() {
            return Ok(outcome);
        }
        outcome = outcome.and(round(target, left)?);
    }
}

/// Returns the processor time of all child processes that have exited.
fn children_cpu_time() -> Result<Duration> {
    let usage = getrusage(UsageWho::RUSAGE_CHILDREN)?;
    let microseconds = (usage.user_time() + usage.system_time()).num_microseconds();
    Ok(Duration::from_micros(u64::try_from(microseconds)?))
}

fn round(target: &Target, time: Duration) -> Result<Outcome> {
    let folders = target.folders()?;
    let seconds = time.as_secs();
    let mut fuzzer = Command::new(target.binary()?);
    fuzzer
        .current_dir(paths::fuzz())
        .arg(format!("-max_total_time={seconds}"))
        .arg(format!("-rss_limit_mb={MEMORY_MIB}"))
        .arg(format!("-timeout={TIMEOUT_SECONDS}"))
        .arg("-print_final_stats=1")
        .arg(format!("-artifact_prefix={}/", folders.artifacts.display()));
    if folders.dictionary.is_file() {
        fuzzer.arg(format!("-dict={}", folders.dictionary.display()));
    }
    // libFuzzer writes new inputs to the first folder.
    fuzzer.args([&folders.found, &folders.corpus]);
    eprintln!("+ {} for {seconds} s", target.name);
    let output = fuzzer
        .stdin(Stdio::null())
        .output()
        .with_context(|| format!("failed to start the fuzz target `{}`", target.name))?;
    let log = String::from_utf8_lossy(&output.stderr);
    let outcome = Outcome::read(&log);
    if !output.status.success() {
        eprintln!("{log}");
        if outcome.found.is_none() {
            bail!("the fuzz target `{}` failed ({})", target.name, output.status);
        }
    }
    Ok(outcome)
}

/// Minimises the corpus to a few inputs with the same coverage.
fn keep(target: &Target) -> Result<()> {
    let folders = target.folders()?;
    let kept = folders.found.with_extension("kept");
    let _ = fs::remove_dir_all(&kept);
    fs::create_dir_all(&kept)?;
    let merge = Command::new(target.binary()?)
        .current_dir(paths::fuzz())
        // Compare edges, not hit counts, which keeps hundreds of inputs instead of thousands.
        .args(["-set_cover_merge=1", "-use_counters=0"])
        .args([&kept, &folders.corpus, &folders.found])
        .stderr(Stdio::null())
        .status()?;
    if !merge.success() {
        bail!("failed to merge the inputs of `{}` ({merge})", target.name);
    }
    let inputs = fs::read_dir(&kept)?.map(|file| fs::read(file?.path()));
    Ok(corpus::write(&target.archive(), inputs.collect::<Result<_, _>>()?)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_archive_returns_its_inputs_sorted_and_without_duplicates() {
        let folder = tempfile::tempdir().unwrap();
        let archive = corpus::path(folder.path(), "frame");
        assert!(corpus::read(&archive).unwrap().is_empty());
        corpus::write(&archive, vec![vec![0xff, 0x0a], vec![], vec![0], vec![0]]).unwrap();
        assert_eq!(fs::read_to_string(&archive).unwrap(), "\n00\nff0a\n");
        assert_eq!(corpus::read(&archive).unwrap(), [vec![], vec![0_u8], vec![0xff, 0x0a]]);
    }

    #[test]
    fn a_damaged_archive_is_refused_with_the_line() {
        let folder = tempfile::tempdir().unwrap();
        let archive = corpus::path(folder.path(), "frame");
        for damaged in ["00\nabc\n", "00\n<<<<\n", "00\n0é0\n"] {
            fs::write(&archive, damaged).unwrap();
            let error = corpus::read(&archive).unwrap_err().to_string();
            assert!(error.ends_with("frame.hex:2: not hexadecimal"), "{error}");
        }
    }
}
