//! Runs `wattle` commands as a user does, and captures their output.

use std::ffi::OsStr;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use serde::de::DeserializeOwned;
use tokio::process::Command;

use crate::paths;
use crate::wait::COMPILE_TIMEOUT;

/// Timeout of a command that runs to completion.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

/// The commands that also get the time for compiling components. `setup` is the script on a new site's stick.
const COMPILING: [&str; 6] = ["apply", "deploy", "revert", "setup", "sim", "sync"];

/// The result of a command.
#[derive(Debug)]
pub struct Answer {
    command: String,
    /// The exit status, or `None` if a signal ended the process.
    pub code: Option<i32>,
    /// The standard output.
    pub stdout: String,
    /// The standard error.
    pub stderr: String,
}

/// Runs `wattle` with `args` to completion.
pub async fn wattle<I>(args: I) -> Answer
where
    I: IntoIterator<Item: AsRef<OsStr>>,
{
    let mut command = Command::new(paths::wattle());
    command.args(args);
    without_settings(&mut command);
    run(command).await
}

/// Removes the user's environment settings for commands that contact a node.
pub(crate) fn without_settings(command: &mut Command) {
    for name in ["WATTLE_OPERATOR_KEY", "WATTLE_NODE", "WATTLE_TOKEN"] {
        command.env_remove(name);
    }
}

/// Runs `wattle up` with `args`, which is expected to fail. Logging is off, so the output has only the
/// messages for the user.
pub async fn failing_up<I>(args: I) -> Answer
where
    I: IntoIterator<Item: AsRef<OsStr>>,
{
    let mut command = Command::new(paths::wattle());
    command.arg("up").args(args).env("WATTLE_LOG", "off");
    run(command).await
}

/// Runs a prepared `wattle` command to completion.
pub async fn run(mut command: Command) -> Answer {
    let line = format!("{:?}", command.as_std());
    let compiles = command.as_std().get_args().any(is_compiling_command);
    let timeout = if compiles { COMMAND_TIMEOUT + COMPILE_TIMEOUT } else { COMMAND_TIMEOUT };

    command.stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(timeout, command.output())
        .await
        .unwrap_or_else(|_| panic!("{line} did not end within {timeout:?}"))
        .unwrap_or_else(|error| panic!("{line}: {error}"));
    Answer {
        command: line,
        code: output.status.code(),
        stdout: String::from_utf8(output.stdout).expect("standard output is text"),
        stderr: String::from_utf8(output.stderr).expect("standard error is text"),
    }
}

fn is_compiling_command(arg: &OsStr) -> bool {
    COMPILING.iter().any(|name| Path::new(arg).ends_with(name))
}

impl Answer {
    /// Asserts success, and returns the standard output.
    pub fn ok(self) -> String {
        assert_eq!(self.code, Some(0), "{self:#?}");
        self.stdout
    }

    /// Asserts success, and parses the standard output as JSON.
    pub fn json<T: DeserializeOwned>(self) -> T {
        let command = self.command.clone();
        let text = self.ok();
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("{command}: {error}\n{text}"))
    }

    /// Asserts an ordinary command failure, and returns the standard error.
    pub fn refused(self) -> String {
        assert_eq!(self.code, Some(1), "{self:#?}");
        assert!(self.stderr.starts_with("wattle: "), "{self:#?}");
        self.stderr
    }

    /// Like [`Self::refused`], and asserts that the error is one line.
    pub fn refused_in_one_line(self) -> String {
        let said = self.refused();
        // On a busy machine, it also prints compilation progress.
        let is_progress = |line: &&str| line.starts_with("wattle: compiling ");
        let lines: Vec<&str> = said.lines().skip_while(is_progress).collect();
        assert_eq!(lines.len(), 1, "expected one line, got\n{said}");
        lines.concat()
    }
}
