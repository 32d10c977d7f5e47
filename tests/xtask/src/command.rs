//! Runs other programs, and prints each command and its failure.

use std::io;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};

use crate::{processor_time, threads};

/// The time that an interrupted program has to print its state and exit.
const GRACE_PERIOD: Duration = Duration::from_secs(15);

/// Returns a command for the `cargo` that runs this program, in the repository root.
pub(crate) fn cargo() -> Command {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.current_dir(crate::paths::root());
    // Remove the variables that the outer `cargo` set for this package. Some build scripts rerun when they change,
    // which would recompile half of the dependencies after every manual build.
    for (name, _) in std::env::vars_os() {
        let of_package =
            |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
        if name.to_str().is_some_and(of_package) {
            cargo.env_remove(name);
        }
    }
    cargo
}

/// Like [`cargo`], with the wrapper `tests/xtask/rustc`, which minimises the time to compile and run tests.
pub(crate) fn cargo_for_tests() -> Command {
    const WRAPPER: &str = "RUSTC_WORKSPACE_WRAPPER";
    let mut cargo = cargo();
    if std::env::var_os(WRAPPER).is_none() {
        cargo.env(WRAPPER, crate::paths::root().join("tests/xtask/rustc"));
    }
    cargo
}

/// Wraps `command` in `nice`, so that it leaves the processor to the tests that have deadlines. On a busy machine it keeps
/// its priority, since other programs would starve it.
pub(crate) fn at_low_priority(command: &Command) -> Command {
    let mut nice = Command::new("nice");
    let niceness = if crate::free_cores::are_scarce() { "0" } else { "19" };
    nice.args(["-n", niceness]).arg(command.get_program()).args(command.get_args());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => nice.env(name, value),
            None => nice.env_remove(name),
        };
    }
    if let Some(folder) = command.get_current_dir() {
        nice.current_dir(folder);
    }
    nice
}

/// Prints and runs the command. Returns an error if it fails.
pub(crate) fn run(command: &mut Command) -> Result<()> {
    let shown = show(command);
    eprintln!("+ {shown}");
    let mut child = command.spawn().with_context(|| not_started(&shown))?;
    check_status(&shown, wait(&mut child)?)
}

/// Like [`run`], and returns the standard output.
pub(crate) fn read(command: &mut Command) -> Result<String> {
    let shown = show(command);
    eprintln!("+ {shown}");
    command.stdin(Stdio::null()).stdout(Stdio::piped());
    let mut child = command.spawn().with_context(|| not_started(&shown))?;
    let mut output = Vec::new();
    if let Some(mut stdout) = child.stdout.take() {
        io::copy(&mut stdout, &mut output)?;
    }
    check_status(&shown, wait(&mut child)?)?;
    Ok(String::from_utf8_lossy(&output).into_owned())
}

/// Like [`run`], with a timeout. After `limit`, prints the threads of every process that runs the same program, and
/// stops the command.
pub(crate) fn run_within(limit: Duration, command: &mut Command) -> Result<()> {
    let shown = show(command);
    eprintln!("+ {shown}");
    let mut child = command.spawn().with_context(|| not_started(&shown))?;
    if let Some(status) = wait_for_exit(&mut child, limit)? {
        return check_status(&shown, status);
    }
    eprintln!("`{shown}` timed out after {limit:?}; its threads:");
    eprint!("{}", threads::of_program(Path::new(command.get_program())));
    // Send SIGINT, as Ctrl-C does, so that it stops its own children.
    let _ = Command::new("sh").args(["-c", &format!("kill -INT {}", child.id())]).status();
    if wait_for_exit(&mut child, GRACE_PERIOD)?.is_none() {
        let started = format!("kill -KILL $(cat /proc/{}/task/*/children)", child.id());
        let _ = Command::new("sh").args(["-c", &started]).status();
        child.kill()?;
        child.wait()?;
    }
    bail!("`{shown}` timed out after {limit:?}")
}

/// Waits until `child` has exited, and counts its processor time.
pub(crate) fn wait(child: &mut Child) -> Result<ExitStatus> {
    wait_for_exit(child, Duration::MAX)?.context("it did not exit")
}

fn wait_for_exit(child: &mut Child, within: Duration) -> Result<Option<ExitStatus>> {
    let begun = Instant::now();
    loop {
        let status = processor_time::try_wait(child)?;
        if status.is_some() || begun.elapsed() > within {
            return Ok(status);
        }
        std::thread::sleep(Duration::from_millis(20));
    }
}

fn check_status(shown: &str, status: ExitStatus) -> Result<()> {
    if !status.success() {
        bail!("`{shown}` failed ({status})");
    }
    Ok(())
}

fn not_started(shown: &str) -> String {
    format!("failed to start `{shown}`: is it installed?")
}

/// Runs the command silently. Returns its output, or `None` if it fails or is not installed.
pub(crate) fn ask(command: &mut Command) -> Option<String> {
    let output = command.stdin(Stdio::null()).stderr(Stdio::null()).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Formats a command with the program's file name, and with paths relative to the repository root.
fn show(command: &Command) -> String {
    let root = format!("{}/", crate::paths::root().display());
    let program = Path::new(command.get_program());
    let mut shown = program.file_name().unwrap_or_default().to_string_lossy().into_owned();
    for word in command.get_args() {
        shown.push(' ');
        shown.push_str(&word.to_string_lossy().replace(&root, ""));
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_at_low_priority_keeps_its_arguments_environment_and_folder() {
        let mut shell = Command::new("sh");
        shell.args(["-c", "echo $SET ${HOME-unset} $(pwd)"]);
        shell.env("SET", "yes").env_remove("HOME").current_dir("/");
        assert_eq!(ask(&mut at_low_priority(&shell)).unwrap(), "yes unset /");
    }

    #[test]
    fn a_hanging_command_is_killed() {
        let begun = Instant::now();
        let error = run_within(Duration::from_millis(200), Command::new("sleep").arg("60"));
        assert!(error.unwrap_err().to_string().contains("timed out after 200ms"));
        assert!(begun.elapsed() < Duration::from_secs(30));
        run_within(Duration::from_secs(30), &mut Command::new("true")).unwrap();
        run_within(Duration::from_secs(30), &mut Command::new("false")).unwrap_err();
    }
}
