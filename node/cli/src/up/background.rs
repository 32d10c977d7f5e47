//! Runs a node in the background: as a systemd service of the machine or the user, or as a plain process.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use rustix::process::{Pid, Signal, kill_process};
use wattle_node_daemon::OtelVariables;
use wattle_node_local::data_dir::{DataDir, SERVICE_DATA};
use wattle_node_local::input::variable;

use crate::user_keys::config_folder;

const UNIT: &str = "wattle.service";

/// The folders in which packages and administrators install the system service's unit (systemd.unit(5)).
const UNIT_FOLDERS: [&str; 4] = [
    "/etc/systemd/system",
    "/run/systemd/system",
    "/usr/local/lib/systemd/system",
    "/usr/lib/systemd/system",
];

/// A log larger than this starts over at the next start.
const MAX_LOG: u64 = 16 << 20;

/// The log file in the data folder, for a node that is not a service.
pub(super) const LOG: &str = "node.log";

/// Interval between two checks of a node's state.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Timeout for a node to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);

/// The way in which a node runs in the background.
#[derive(Debug)]
pub(super) enum Background {
    /// As the machine's service.
    Machine,
    /// As a service of this user.
    User,
    /// As a process that nothing restarts.
    Process(Option<Started>),
}

/// A node that was just started, and the offset of its output in the log.
#[derive(Debug)]
pub(super) struct Started {
    process: Child,
    log_start: u64,
}

/// Whether `wattle up -d` manages the system service.
pub(super) fn is_service_of_machine() -> bool {
    let has_unit = || UNIT_FOLDERS.iter().any(|folder| Path::new(folder).join(UNIT).exists());
    rustix::process::geteuid().is_root() && Path::new("/run/systemd/system").is_dir() && has_unit()
}

impl Background {
    /// Chooses the way to run the node with the data folder `data`.
    pub(super) fn of(data: &Path) -> Self {
        if is_service_of_machine() && data == Path::new(SERVICE_DATA) {
            return Self::Machine;
        }
        // A user has one such service.
        let is_usual = data == DataDir::default_root() && variable("WATTLE_DATA").is_none();
        if is_usual && has_user_manager() { Self::User } else { Self::Process(None) }
    }

    /// Starts the node, which reads its settings from its data folder.
    pub(super) fn start(&mut self, data: &Path) -> Result<()> {
        match self {
            Self::Machine => {
                // It runs as a user of its own.
                run_command(Command::new("chown").args(["-R", "wattle:wattle"]).arg(data))?;
                systemctl(false, ["enable", UNIT])?;
                systemctl(false, ["start", "--no-block", UNIT]).map(drop)
            }
            Self::User => {
                let unit = user_unit()?;
                let folder =
                    unit.parent().context("the systemd unit's path has no parent folder")?;
                fs::create_dir_all(folder)
                    .with_context(|| format!("can't create the folder {}", folder.display()))?;
                fs::write(&unit, unit_text(&std::env::current_exe()?, data)?)
                    .with_context(|| format!("can't write {}", unit.display()))?;
                systemctl(true, ["daemon-reload"])?;
                systemctl(true, ["enable", UNIT])?;
                systemctl(true, ["start", "--no-block", UNIT]).map(drop)
            }
            Self::Process(started) => {
                *started = Some(start_process(data)?);
                Ok(())
            }
        }
    }

    /// The reason why the node has exited during startup, if it has.
    pub(super) fn ended(&mut self, data: &Path) -> Result<Option<String>> {
        let (is_user, unit) = match self {
            Self::Process(None) => return Ok(None),
            Self::Process(Some(started)) => {
                if started.process.try_wait()?.is_none() {
                    return Ok(None);
                }
                let mut log = File::open(log_of(data))?;
                log.seek(SeekFrom::Start(started.log_start))?;
                let mut text = String::new();
                log.read_to_string(&mut text)?;
                return Ok(Some(failure_in(&text)));
            }
            Self::Machine => (false, "--unit"),
            Self::User => (true, "--user-unit"),
        };
        let state = systemctl(is_user, ["show", "--property=Result", "--value", UNIT])?;
        if String::from_utf8_lossy(&state.stdout).trim() == "success" {
            return Ok(None);
        }
        let lines = Command::new("journalctl")
            .args([unit, UNIT, "--lines=20", "--output=cat", "--no-pager"])
            .output();
        let lines = lines.map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
        Ok(Some(failure_in(&lines.unwrap_or_default())))
    }

    /// Stops the node that was just started.
    pub(super) fn stop(&mut self) {
        let stopped = match self {
            Self::Machine => systemctl(false, ["disable", "--now", UNIT]).map(drop),
            Self::User => systemctl(true, ["disable", "--now", UNIT]).map(drop),
            Self::Process(Some(started)) => match started.process.try_wait() {
                Ok(None) => {
                    let id = i32::try_from(started.process.id()).ok().and_then(Pid::from_raw);
                    let stop = id.map(|id| kill_process(id, Signal::TERM));
                    stop.transpose().map(drop).map_err(Into::into)
                }
                // Its process id may have been reused by now.
                _ => Ok(()),
            },
            Self::Process(None) => Ok(()),
        };
        if let Err(error) = stopped {
            eprintln!("wattle: the node may still be running: {error:#}");
        }
    }

    /// Waits until the stopped node has exited. Returns whether it has.
    pub(super) async fn has_stopped(&mut self) -> Result<bool> {
        // systemd has waited for it.
        let Self::Process(Some(started)) = self else { return Ok(true) };
        let until = Instant::now() + STOP_TIMEOUT;
        while started.process.try_wait()?.is_none() {
            if Instant::now() >= until {
                return Ok(false);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(true)
    }

    /// A phrase about the node's lifetime, to follow "it runs".
    pub(super) fn lasts(&self) -> String {
        match self {
            Self::Machine => "and starts with this machine".into(),
            Self::User => {
                match run_command(
                    Command::new("loginctl").args(["--no-ask-password", "enable-linger"]),
                ) {
                    Ok(_) => "and starts with this machine".into(),
                    Err(_) => "while you are logged in; to keep it running: sudo loginctl \
                         enable-linger $USER"
                        .into(),
                }
            }
            Self::Process(_) => {
                "until this machine restarts; after that, repeat this command".into()
            }
        }
    }

    /// The command that shows its log.
    pub(super) fn log(&self, data: &Path) -> String {
        match self {
            Self::Machine => "journalctl -u wattle".into(),
            Self::User => "journalctl --user -u wattle".into(),
            Self::Process(_) => format!("less {}", log_of(data).display()),
        }
    }
}

fn log_of(data: &Path) -> PathBuf {
    data.join(LOG)
}

fn start_process(data: &Path) -> Result<Started> {
    let path = log_of(data);
    let log = File::options().create(true).append(true).mode(0o600).open(&path);
    let log = log.with_context(|| format!("can't write {}", path.display()))?;
    if log.metadata()?.len() > MAX_LOG {
        log.set_len(0)?;
    }
    let log_start = log.metadata()?.len();
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["up", "--new-session", "--data"]).arg(data);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).current_dir("/");
    // Like a service, it reads the saved copy, whose paths are absolute.
    for name in OtelVariables::names_in_environment() {
        command.env_remove(name);
    }
    let process = command.spawn().context("can't start the node")?;
    Ok(Started { process, log_start })
}

/// The error with which a node ended, or else the end of its log.
fn failure_in(log: &str) -> String {
    let lines: Vec<&str> = log.lines().collect();
    let tail = || lines.get(lines.len().saturating_sub(5)..).unwrap_or_default().join("\n");
    crate::output::last_printed_error(&lines).unwrap_or_else(tail)
}

fn has_user_manager() -> bool {
    let runtime = std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from);
    runtime.is_some_and(|runtime| runtime.join("systemd/private").exists())
}

fn user_unit() -> Result<PathBuf> {
    let config = std::env::var_os("XDG_CONFIG_HOME").map(PathBuf::from);
    Ok(config_folder(config, std::env::home_dir())
        .context("$HOME does not name your home folder")?
        .join("systemd/user")
        .join(UNIT))
}

fn unit_text(program: &Path, data: &Path) -> Result<String> {
    let (program, data) = (quoted(program)?, quoted(data)?);
    Ok(format!(
        "# Made by wattle up -d, which replaces it.\n\
         [Unit]\nDescription=Wattle node\n\n\
         [Service]\nType=notify\nExecStart={program} up --data {data}\nRestart=on-failure\nRestartSec=5\n\
         TimeoutStartSec=infinity\nLimitNOFILE=524288\n\n\
         [Install]\nWantedBy=default.target\n"
    ))
}

/// A path as one word of a command in a unit (systemd.service(5), "Command lines").
fn quoted(path: &Path) -> Result<String> {
    let text = path.to_str().filter(|text| !text.contains('\n'));
    let text =
        text.with_context(|| format!("{} can't be used in a systemd unit", path.display()))?;
    let escaped =
        text.replace('\\', "\\\\").replace('"', "\\\"").replace('%', "%%").replace('$', "$$");
    Ok(format!("\"{escaped}\""))
}

fn systemctl<const N: usize>(user: bool, args: [&str; N]) -> Result<Output> {
    let mut command = Command::new("systemctl");
    command.args(user.then_some("--user")).arg("--quiet").args(args);
    run_command(&mut command)
}

/// Runs a command to completion, and fails if it does.
fn run_command(command: &mut Command) -> Result<Output> {
    let name = command.get_program().to_string_lossy().into_owned();
    let output =
        command.stdin(Stdio::null()).output().with_context(|| format!("can't run {name}"))?;
    if !output.status.success() {
        let args: Vec<_> = command.get_args().map(OsStr::to_string_lossy).collect();
        let said = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        bail!("{name} {} failed: {said}", args.join(" "));
    }
    Ok(output)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_systemd_unit_can_name_any_folder() {
        let text =
            unit_text(Path::new("/opt/my tools/wattle"), Path::new("/home/a/50% \"$x\"")).unwrap();
        let expected =
            "ExecStart=\"/opt/my tools/wattle\" up --data \"/home/a/50%% \\\"$$x\\\"\"\n";
        assert!(text.contains(expected), "{text}");
        assert!(unit_text(Path::new("/wattle"), Path::new("/a\nExecStart=b")).is_err());
    }

    #[test]
    fn the_error_of_a_node_that_exited_is_reported() {
        assert_eq!(failure_in("INFO a\nwattle: no port\n  free\n"), "no port\n  free");
        assert_eq!(failure_in("1\n2\n3\n4\n5\n6"), "2\n3\n4\n5\n6");
        assert_eq!(failure_in(""), "");
    }
}
