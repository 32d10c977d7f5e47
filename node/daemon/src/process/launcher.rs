//! Starts the program that a node is to run, and rolls back one that fails its trial.
//!
//! The installed program runs the node itself until an upgrade replaces it. From then on it starts the release as its
//! child, and stays the process that terminals and service managers know. So a rollback needs nothing of the new program.
//! After a switch or a rollback it executes itself again, and reads from the disk which program is next.

use std::ffi::OsString;
use std::fs::File;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::PathBuf;
use std::process::{ExitCode, ExitStatus};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use rustix::process::{Pid, Signal, geteuid, kill_process, kill_process_group};
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep, sleep_until};
use wattle_mesh_core::upgrade::{Programs, Release, Trial};
use wattle_node_api::Client;
use wattle_node_local::data_dir::lock_soon;

use super::lifecycle::Ended;
use super::signals::{INTERRUPT, StopSignals};
use super::systemd;
use crate::upgrades::{ProgramFolder, RELEASE_VARIABLE, launched_release, own_version};

/// The exit statuses by which a launched node asks for a restart, or reports that it was told to stop. A broken program
/// may exit with 0. Other versions rely on both numbers.
const RESTART: u8 = 75;
const STOPPED: u8 = 76;

/// Time that a child gets to exit after its drain, before it is killed.
const EXIT_TIME: Duration = Duration::from_secs(10);

/// Interval between two checks whether a child is ready.
const READY_INTERVAL: Duration = Duration::from_millis(100);

/// The settings of `wattle up` that the launcher needs.
#[derive(Debug, Clone)]
pub struct Launcher {
    /// The data folder.
    pub data: PathBuf,
    /// The arguments that start the same node again.
    pub restart_args: Vec<OsString>,
    /// Whether the installed program runs in any case.
    pub is_opted_out: bool,
    /// Time for calls in flight to finish when the node stops.
    pub drain: Duration,
}

/// The release that a launcher starts.
struct Chosen {
    release: Release,
    programs: Programs,
    /// Keeps a second `wattle up` from counting a running trial as interrupted.
    _lock: File,
}

/// The end of a child.
struct ChildEnd {
    status: ExitStatus,
    is_stopped: bool,
    is_late: bool,
}

impl Launcher {
    /// Runs the node until it stops: in this process with `run_node`, or as a child.
    pub fn run(&self, run_node: Box<dyn FnOnce() -> Result<Ended> + '_>) -> Result<ExitCode> {
        let folder = ProgramFolder::of(&self.data);
        if launched_release().is_some() {
            let ended = run_node().inspect_err(|error| note_failure(&folder, error))?;
            return Ok(ExitCode::from(if ended == Ended::Switching { RESTART } else { STOPPED }));
        }
        let exit = match self.choose(&folder)? {
            Some(chosen) => self.run_release(&folder, chosen)?,
            None => (run_node()? == Ended::Stopped).then_some(ExitCode::SUCCESS),
        };
        exit.map_or_else(|| Err(self.restart()), Ok)
    }

    /// Chooses the release to start, and counts the start of a trial. `None` stands for the installed program.
    fn choose(&self, folder: &ProgramFolder) -> Result<Option<Chosen>> {
        if folder.load().is_none_or(|programs| programs.releases().next().is_none()) {
            return Ok(None);
        }
        let (lock, data) = (File::open(folder.root())?, self.data.display());
        // Otherwise root would run a program that the service's user can replace.
        ensure!(
            lock.metadata()?.uid() == geteuid().as_raw(),
            "the data folder {data} holds a program of another user: start the node as that user"
        );
        if lock_soon(&lock).is_err() {
            bail!(
                "another node runs on the data folder {data}; stop it, or name another folder with --data"
            );
        }
        let (mut programs, installed) = (folder.load().unwrap_or_default(), own_version()?);
        loop {
            let before = programs.clone();
            let release = programs.launch(&installed, self.is_opted_out);
            let saved = if programs == before { Ok(()) } else { folder.save(&programs) };
            let Some(release) = release else { return Ok(None) };
            // A trial whose starts can't be counted might never end.
            let saved = if programs.trial().is_some() { saved } else { Ok(()) };
            let Err(error) = saved.and_then(|()| folder.check(&release)) else {
                return Ok(Some(Chosen { release, programs, _lock: lock }));
            };
            tracing::error!("can't use Wattle {}: {error:#}", release.version);
            programs.discard(&release, &format!("{error:#}"));
            save(folder, &programs);
        }
    }

    /// Runs a release as a child. Returns this process's exit status, or `None` if it is to restart.
    fn run_release(&self, folder: &ProgramFolder, chosen: Chosen) -> Result<Option<ExitCode>> {
        let Chosen { release, programs, _lock } = chosen;
        // The child may have damaged the state.
        let state = || folder.load().unwrap_or_else(|| programs.clone());
        let trial_in = |state: &Programs| state.trial().filter(|it| it.release == release).cloned();
        let deadline = programs.trial().map(|it| Duration::from_secs(it.deadline_seconds.into()));
        let program = folder.program(&release);
        tracing::info!(program = %program.display(), is_on_trial = deadline.is_some(), "starting a release");
        let mut command = Command::new(&program);
        command.args(std::env::args_os().skip(1)).env(RELEASE_VARIABLE, release.digest.to_string());
        // Signals from the terminal, and notifications for systemd, go through this process.
        command.process_group(0).env_remove("NOTIFY_SOCKET");
        end_with_parent(&mut command, Signal::KILL);

        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let mut signals = runtime.block_on(async { StopSignals::new() })?;
        let end = runtime.block_on(async {
            let is_on_trial = || trial_in(&state()).is_some();
            self.watch(command.spawn()?, &mut signals, deadline, &is_on_trial).await
        });
        drop(runtime);

        let mut state = state();
        let why = match (&end, trial_in(&state)) {
            (Ok(end), _) if end.is_stopped => return Ok(Some(ExitCode::SUCCESS)),
            (Ok(end), Some(trial)) => Some(end.reason(&trial)),
            (Err(error), Some(_)) => Some(format!("it can't be started: {error}")),
            (_, None) => None,
        };
        if let Some(why) = why {
            state.fail(&why);
            save(folder, &state);
        }
        if state.releases().all(|kept| *kept != release) {
            let why = programs.trial().and_then(|trial| state.failure(trial.upgrade));
            tracing::error!(why, "rolling back to the previous program");
            return Ok(signals.is_pending()?.then_some(ExitCode::SUCCESS));
        }
        let ChildEnd { status, is_late, .. } =
            end.with_context(|| format!("can't start {}", program.display()))?;
        // A child that is late has proven itself while it was being ended.
        if is_late || status.code() == Some(RESTART.into()) {
            return Ok(signals.is_pending()?.then_some(ExitCode::SUCCESS));
        }
        let code = status.code().or(status.signal().map(|signal| 128 + signal));
        Ok(Some(
            code.and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, Into::into),
        ))
    }

    /// Passes signals on to `child` until it exits, and ends it if it is still on trial at the `deadline`.
    async fn watch(
        &self,
        mut child: Child,
        signals: &mut StopSignals,
        deadline: Option<Duration>,
        is_on_trial: &dyn Fn() -> bool,
    ) -> std::io::Result<ChildEnd> {
        let id = child.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw);
        // An error means that it has exited.
        let send = |signal: Signal| _ = id.map(|id| kill_process(id, signal));
        let kill_group = || _ = id.map(|id| kill_process_group(id, Signal::KILL));
        let at = async |time: Option<Instant>| match time {
            Some(time) => sleep_until(time).await,
            None => std::future::pending().await,
        };
        let (mut due, mut kill_at) = (deadline.map(|time| Instant::now() + time), None);
        let (mut is_signalled, mut is_late) = (false, false);
        let ready = tokio::spawn(announce_ready(self.data.join("api.sock")));
        let status = loop {
            tokio::select! {
                biased;
                signal = signals.next() => {
                    systemd::stopping(self.drain);
                    send(if signal == INTERRUPT { Signal::INT } else { Signal::TERM });
                    (is_signalled, due) = (true, None);
                    kill_at.get_or_insert(Instant::now() + self.drain + EXIT_TIME);
                }
                status = child.wait() => break status?,
                () = at(due) => {
                    (is_late, due) = (is_on_trial(), None);
                    if is_late {
                        send(Signal::TERM);
                        kill_at = Some(Instant::now() + self.drain + EXIT_TIME);
                    }
                }
                () = at(kill_at) => {
                    kill_group();
                    kill_at = None;
                }
            }
        };
        ready.abort();
        // Its own children may hold the data folder, or its ports.
        kill_group();
        let is_stopped = is_signalled || (!is_late && status.code() == Some(STOPPED.into()));
        Ok(ChildEnd { status, is_stopped, is_late })
    }

    /// Replaces this process with a new start of the installed program. Returns only if that fails.
    fn restart(&self) -> anyhow::Error {
        // A package manager may have deleted its file.
        let installed = std::env::current_exe().ok().filter(|path| path.exists());
        let mut command = std::process::Command::new(installed.unwrap_or("/proc/self/exe".into()));
        command.arg0(std::env::args_os().next().unwrap_or_default()).args(&self.restart_args);
        anyhow::Error::new(command.exec()).context("can't restart the node")
    }
}

impl ChildEnd {
    /// The reason why it has failed `trial`.
    fn reason(&self, trial: &Trial) -> String {
        if !self.is_late {
            return format!("it exited during its trial ({})", self.status);
        }
        let why = trial.obstacle.as_deref().unwrap_or("it did not respond");
        format!("it was not healthy within {} s: {why}", trial.deadline_seconds)
    }
}

/// Makes the child of `command` get `signal` when the thread that has started it ends.
#[cfg(target_os = "linux")]
pub fn end_with_parent(command: &mut Command, signal: Signal) {
    let ask = move || Ok(rustix::process::set_parent_process_death_signal(Some(signal))?);
    #[expect(unsafe_code, reason = "nothing else ends it with a parent that was killed")]
    // SAFETY: between fork and exec it makes one system call, and neither allocates nor locks.
    unsafe {
        command.pre_exec(ask);
    }
}

/// Does nothing: only Linux can signal the child of a parent that was killed.
#[cfg(not(target_os = "linux"))]
pub fn end_with_parent(_: &mut Command, _: Signal) {}

/// Tells systemd when the node at `socket` responds.
async fn announce_ready(socket: PathBuf) {
    let client = Client::new(&socket, None);
    while client.get::<serde_json::Value>("/v1/nodes").await.is_err() {
        sleep(READY_INTERVAL).await;
    }
    systemd::ready();
}

/// Fails this program's trial with its error, which says more than an exit status.
fn note_failure(folder: &ProgramFolder, error: &anyhow::Error) {
    let Some(mut programs) = folder.load() else { return };
    if programs.trial().is_some_and(|trial| Some(trial.release.digest) == launched_release()) {
        programs.fail(&wattle_contracts::redact::redact(&format!("{error:#}")));
        save(folder, &programs);
    }
}

/// Saves a rollback. It happens even if that fails, since a trial starts only once that start is saved.
fn save(folder: &ProgramFolder, programs: &Programs) {
    if let Err(error) = folder.save(programs) {
        tracing::error!("can't save the state of the upgrade: {error:#}");
    }
}
