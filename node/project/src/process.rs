//! Finds and runs external programs, and captures their output.

mod running;

use std::env;
use std::ffi::{OsStr, OsString};
use std::io::{BufRead as _, BufReader, ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, Sender};
use std::thread::{self, JoinHandle};

pub(crate) use self::running::RunningCommand;
pub use self::running::{report_commands_to, stop_commands, stop_reported_commands};
use crate::{BuildError, BuildLine};

/// The maximum number of output lines in an error.
const MAX_REPEATED: usize = 200;

/// A program and the command that installs it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Tool {
    pub(crate) name: &'static str,
    pub(crate) install: &'static str,
}

impl Tool {
    pub(crate) fn lacks(&self, what: impl Into<String>) -> BuildError {
        BuildError::Tool { what: what.into(), install: self.install.into() }
    }

    pub(crate) fn missing(&self) -> BuildError {
        self.lacks(format!("`{}` is missing", self.name))
    }
}

/// A command that runs in a component's folder. The project's own tools take precedence over the machine's.
pub(crate) fn command(folder: &Path, program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.current_dir(folder).env("PATH", path(folder)).stdin(Stdio::null());
    command
}

/// Whether a program is installed.
pub(crate) fn is_installed(folder: &Path, program: &str) -> bool {
    env::split_paths(&path(folder)).any(|place| place.join(program).is_file())
}

/// A program's standard output, if it is installed and succeeds.
pub(crate) fn output_of(folder: &Path, program: &str, arguments: &[&str]) -> Option<String> {
    let output = command(folder, program).args(arguments).stderr(Stdio::null()).output().ok()?;
    let answer = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    output.status.success().then_some(answer)
}

/// The `PATH` with the project's Python and npm tools in front, from this folder or its parents.
pub(crate) fn path(folder: &Path) -> OsString {
    let own = folder.ancestors().take(3).flat_map(|folder| {
        [folder.join(".venv/bin"), folder.join("node_modules/.bin")].into_iter()
    });
    let usual = env::var_os("PATH").unwrap_or_default();
    let places: Vec<PathBuf> =
        own.filter(|place| place.is_dir()).chain(env::split_paths(&usual)).collect();
    env::join_paths(places).unwrap_or(usual)
}

/// A command as a developer would type it.
pub(crate) fn typed(command: &Command) -> String {
    let quoted = |word: &OsStr| {
        let word = word.to_string_lossy();
        if word.is_empty() || word.contains(|c: char| c.is_whitespace() || "'\"$&;|<>*".contains(c))
        {
            format!("'{}'", word.replace('\'', "'\\''"))
        } else {
            word.into_owned()
        }
    };
    let set = command
        .get_envs()
        .filter(|(name, _)| *name != "PATH")
        .filter_map(|(name, value)| Some(format!("{}={}", name.to_string_lossy(), quoted(value?))));
    let words = std::iter::once(command.get_program()).chain(command.get_args()).map(quoted);
    set.chain(words).collect::<Vec<_>>().join(" ")
}

/// Runs a command and forwards its output.
pub(crate) fn run(
    command: Command,
    tool: Tool,
    on_line: &mut dyn FnMut(BuildLine),
) -> Result<(), BuildError> {
    run_with(command, tool, &mut |_| true, on_line)
}

/// Like [`run`], but hides the lines for which `is_shown` returns false.
pub(crate) fn run_with(
    mut command: Command,
    tool: Tool,
    is_shown: &mut dyn FnMut(&str) -> bool,
    on_line: &mut dyn FnMut(BuildLine),
) -> Result<(), BuildError> {
    let short = short(&command);
    on_line(BuildLine::Command(typed(&command)));
    let mut output = Vec::new();
    let ended = listen(&mut command, &mut |line| {
        if !is_shown(&line) {
            return;
        }
        output.push(line.clone());
        if output.len() > MAX_REPEATED {
            output.remove(0);
        }
        on_line(BuildLine::Output(line));
    });
    let status = match ended {
        Ok(status) if status.success() => return Ok(()),
        Ok(status) => status.to_string(),
        Err(why) if why.kind() == ErrorKind::NotFound => return Err(tool.missing()),
        Err(why) => why.to_string(),
    };
    Err(BuildError::Failed { command: short, status, output })
}

/// Abbreviates a command that was already shown in full: `cargo build`, or the custom command.
fn short(command: &Command) -> String {
    let arguments: Vec<_> = command.get_args().map(OsStr::to_string_lossy).collect();
    match arguments.as_slice() {
        [flag, own] if flag == "-c" => own.to_string(),
        [first, ..] if !first.starts_with('-') => {
            format!("{} {first}", command.get_program().to_string_lossy())
        }
        _ => command.get_program().to_string_lossy().into_owned(),
    }
}

/// Runs a command to completion, and forwards each line of its standard output and standard error.
pub(crate) fn listen(
    command: &mut Command,
    on_line: &mut dyn FnMut(String),
) -> std::io::Result<ExitStatus> {
    let (mut child, _running) =
        RunningCommand::spawn(command.stdout(Stdio::piped()).stderr(Stdio::piped()))?;
    let (lines, printed) = mpsc::channel();
    let readers: Vec<JoinHandle<()>> = [
        child.stdout.take().map(|pipe| forward(pipe, lines.clone())),
        child.stderr.take().map(|pipe| forward(pipe, lines.clone())),
    ]
    .into_iter()
    .flatten()
    .collect();
    drop(lines);
    printed.into_iter().for_each(on_line);
    for reader in readers {
        let _ = reader.join();
    }
    child.wait()
}

fn forward(pipe: impl Read + Send + 'static, lines: Sender<String>) -> JoinHandle<()> {
    thread::spawn(move || {
        for line in BufReader::new(pipe).split(b'\n').map_while(Result::ok) {
            let line = String::from_utf8_lossy(&line).trim_end().to_owned();
            if lines.send(line).is_err() {
                return;
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_shown_as_it_could_be_typed() {
        let mut command = command(Path::new("/"), "go");
        command.env("GOOS", "wasip1").args(["build", "-ldflags=-s -w", "it's"]);
        assert_eq!(typed(&command), r"GOOS=wasip1 go build '-ldflags=-s -w' 'it'\''s'");
    }

    #[test]
    fn a_failure_includes_the_output_and_a_missing_tool_has_an_install_hint() {
        let tool = Tool { name: "no-such-tool", install: "get it" };
        let mut shell = command(Path::new("/"), "sh");
        shell.args(["-c", "echo one; echo two >&2; exit 3"]);
        let mut lines = Vec::new();
        let error = run(shell, tool, &mut |line| lines.push(line)).unwrap_err();
        assert!(
            error.to_string().starts_with("`echo one; echo two >&2; exit 3` failed"),
            "{error}"
        );
        let BuildError::Failed { mut output, status, .. } = error else { panic!("{error}") };
        output.sort();
        assert_eq!((output, lines.len()), (vec!["one".into(), "two".into()], 3));
        assert!(status.contains('3'), "{status}");

        let missing = run(command(Path::new("/"), "no-such-tool"), tool, &mut |_| {}).unwrap_err();
        assert_eq!(missing.to_string(), "`no-such-tool` is missing. Install it: get it");
    }
}
