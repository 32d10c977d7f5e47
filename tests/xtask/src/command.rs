//! Other programs, started so that a person sees what was started and what went wrong.

use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};

use crate::threads;

/// Who is told to end has so long to say what it knows.
const LAST_WORDS: Duration = Duration::from_secs(15);

/// A `cargo` at the top of the repository, the same one that runs this program.
pub(crate) fn cargo() -> Command {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.current_dir(crate::paths::root());
    // What the `cargo` outside says of this very package. Some build scripts ask to be run again when it changes, and
    // then half of the dependencies were compiled again whenever one builds from here after building by hand.
    for (name, _) in std::env::vars_os() {
        let of_package =
            |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
        if name.to_str().is_some_and(of_package) {
            cargo.env_remove(name);
        }
    }
    cargo
}

/// The same, which compiles what tests need in the least time: the script says how.
pub(crate) fn cargo_for_tests() -> Command {
    const WRAPPER: &str = "RUSTC_WORKSPACE_WRAPPER";
    let mut cargo = cargo();
    if std::env::var_os(WRAPPER).is_none() {
        cargo.env(WRAPPER, crate::paths::root().join("tests/xtask/rustc"));
    }
    cargo
}

/// Wraps `command` in `nice`, so that it leaves the processor to the tests that have deadlines.
pub(crate) fn at_low_priority(command: &Command) -> Command {
    let mut nice = Command::new("nice");
    nice.args(["-n", "10"]).arg(command.get_program()).args(command.get_args());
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

/// Shows the command, runs it, and fails when it fails.
pub(crate) fn run(command: &mut Command) -> Result<()> {
    let shown = show(command);
    eprintln!("+ {shown}");
    let status = command.status().with_context(|| not_started(&shown))?;
    judge(&shown, status)
}

/// The same, and gives back what it printed to standard output.
pub(crate) fn read(command: &mut Command) -> Result<String> {
    let shown = show(command);
    eprintln!("+ {shown}");
    let output = command.stderr(Stdio::inherit()).output().with_context(|| not_started(&shown))?;
    judge(&shown, output.status)?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// The same as [`run`] of a program that must end within `limit`. Of one that hangs, the threads are shown, and of the others
/// that run the same program; then it is ended.
pub(crate) fn run_within(limit: Duration, command: &mut Command) -> Result<()> {
    let shown = show(command);
    eprintln!("+ {shown}");
    let mut child = command.spawn().with_context(|| not_started(&shown))?;
    if let Some(status) = ended(&mut child, limit)? {
        return judge(&shown, status);
    }
    eprintln!("`{shown}` did not end within {limit:?}; this is what its threads do:");
    eprint!("{}", threads::of_program(Path::new(command.get_program())));
    // As Ctrl-C does: what it has started ends with it.
    let _ = Command::new("sh").args(["-c", &format!("kill -INT {}", child.id())]).status();
    if ended(&mut child, LAST_WORDS)?.is_none() {
        let started = format!("kill -KILL $(cat /proc/{}/task/*/children)", child.id());
        let _ = Command::new("sh").args(["-c", &started]).status();
        child.kill()?;
        child.wait()?;
    }
    bail!("`{shown}` did not end within {limit:?}")
}

fn ended(child: &mut Child, within: Duration) -> Result<Option<ExitStatus>> {
    let begun = Instant::now();
    loop {
        let status = child.try_wait()?;
        if status.is_some() || begun.elapsed() > within {
            return Ok(status);
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}

fn judge(shown: &str, status: ExitStatus) -> Result<()> {
    if !status.success() {
        bail!("`{shown}` failed ({status})");
    }
    Ok(())
}

fn not_started(shown: &str) -> String {
    format!("`{shown}` could not be started: is it installed?")
}

/// Runs the command without a word and gives back what it printed, or nothing when it failed or is not there.
pub(crate) fn ask(command: &mut Command) -> Option<String> {
    let output = command.stdin(Stdio::null()).stderr(Stdio::null()).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Programs by their names, and paths inside the repository from its top.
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
    fn what_hangs_is_ended() {
        let begun = Instant::now();
        let error = run_within(Duration::from_millis(200), Command::new("sleep").arg("60"));
        assert!(error.unwrap_err().to_string().contains("did not end within 200ms"));
        assert!(begun.elapsed() < Duration::from_secs(30));
        run_within(Duration::from_secs(30), &mut Command::new("true")).unwrap();
        run_within(Duration::from_secs(30), &mut Command::new("false")).unwrap_err();
    }
}
