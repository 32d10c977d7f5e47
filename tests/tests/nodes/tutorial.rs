//! docs/start/tutorial.md, followed to the letter on two machines.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::time::Duration;

use rustix::process::{Signal, kill_process};
use tempfile::TempDir;
use wattle_tests::command;
use wattle_tests::network::{Network, Place};
use wattle_tests::page::{Step, is_shown, steps};
use wattle_tests::paths;
use wattle_tests::process::children_of;
use wattle_tests::requirement::{left_out, networks};
use wattle_tests::wait::eventually;

/// Includes the time for third-party compilers.
const PATIENCE: Duration = Duration::from_secs(300);

#[tokio::test]
async fn the_tutorial_does_what_it_says() {
    let test = "the_tutorial_does_what_it_says";
    if !networks(test) {
        return;
    }
    if Path::new("/run/systemd/system").exists() {
        return left_out(test, "`wattle up -d` would make a service of this machine");
    }
    if !is_built_without_network().await {
        return left_out(test, "the packages that a new project needs can't be had here");
    }
    let page = fs::read_to_string(paths::in_repository("docs/start/tutorial.md")).unwrap();
    let mut network = Network::new();
    let mut machines: BTreeMap<char, Machine> =
        ['A', 'B'].map(|name| (name, Machine::new(name, network.place()))).into();
    let mut token = String::new();
    for step in steps(&page) {
        let machine = machines.get_mut(&step.machine).unwrap();
        let said = machine.follow(&step, &step.command.replace("TOKEN", &token)).await;
        let invited = said.lines().find_map(|line| line.split_once("wattle up -d --invite "));
        token = invited.map_or(token, |(_, token)| token.trim().to_owned());
    }
}

/// Fetches and builds what a new project needs, since the two machines have no network but their own.
async fn is_built_without_network() -> bool {
    let folder = tempfile::tempdir().unwrap();
    let project = folder.path().join("hello");
    command::wattle([OsStr::new("new"), project.as_os_str()]).await.ok();
    let mut build = tokio::process::Command::new(paths::wattle());
    build.arg("build").current_dir(project).env("CARGO_TARGET_DIR", built());
    for name in OF_TESTS {
        build.env_remove(name);
    }
    build.stdin(Stdio::null()).output().await.unwrap().status.success()
}

/// The build cache for the dependencies of new projects.
fn built() -> PathBuf {
    paths::in_repository("target/tutorial")
}

/// The tests' build settings, which must not affect a user's project.
const OF_TESTS: [&str; 3] = ["RUSTC_WORKSPACE_WRAPPER", "CLIPPY_ARGS", "RUSTFLAGS"];

/// A place with its own home folder and a user's terminals.
struct Machine {
    name: char,
    home: TempDir,
    place: Place,
    terminals: Vec<Terminal>,
}

/// A shell that may be busy.
struct Terminal {
    shell: Child,
    typed: ChildStdin,
    seen: PathBuf,
    /// The marker that ends the running command's output.
    end: Option<String>,
}

impl Machine {
    fn new(name: char, place: Place) -> Self {
        let home = tempfile::Builder::new().prefix("wattle-").tempdir().unwrap();
        // Stands in for the package installation: the program is already in place.
        let bin = home.path().join("bin");
        fs::create_dir(&bin).unwrap();
        std::os::unix::fs::symlink(paths::wattle(), bin.join("wattle")).unwrap();
        fs::write(bin.join("sudo"), "#!/bin/sh\n").unwrap();
        fs::set_permissions(bin.join("sudo"), fs::Permissions::from_mode(0o755)).unwrap();
        // curl shows progress when its output goes to a file, as it does here but not at a terminal.
        fs::write(home.path().join(".curlrc"), "silent\n").unwrap();
        Self { name, home, place, terminals: Vec::new() }
    }

    /// Types a command into an idle terminal, and waits for the tutorial's output.
    async fn follow(&mut self, step: &Step, command: &str) -> String {
        let free = self.terminals.iter().position(|terminal| terminal.end.is_none());
        let at = free.unwrap_or_else(|| {
            self.terminals.push(self.open());
            self.terminals.len() - 1
        });
        let terminal = &mut self.terminals[at];
        let before = terminal.said().len();
        let end = format!("-- end {before} --");
        writeln!(terminal.typed, "{command}\necho '{end}'").unwrap();
        let what = format!("`{}$ {command}` shows what the page does", self.name);
        let goes_on = command.ends_with("wattle dev");
        let said = eventually(&what, PATIENCE, async || {
            let said = terminal.said().split_off(before);
            let (said, ended) = match said.split_once(&end) {
                Some((said, _)) => (said.to_owned(), true),
                None => (said, false),
            };
            // The reader has installed a package, which is optimised.
            let is_of_this_build = |line: &&str| line.contains("build of Wattle is not optimised");
            let lines: Vec<&str> = said.lines().filter(|line| !is_of_this_build(line)).collect();
            // A command that exits by itself must do so first, because the next one needs an idle terminal.
            let is_whole = ended || goes_on && said.ends_with('\n');
            if is_whole && is_shown(&step.output, &lines, ended) {
                Ok((said, ended))
            } else {
                Err(format!("the page shows\n{}\nand there is\n{said}", step.output.join("\n")))
            }
        })
        .await;
        let (said, ended) = said;
        terminal.end = (!ended).then_some(end);
        if step.interrupted {
            self.interrupt_first().await;
        }
        said
    }

    /// Ctrl-C at the first terminal in which something runs.
    async fn interrupt_first(&mut self) {
        let busy = self.terminals.iter_mut().find(|terminal| terminal.end.is_some()).unwrap();
        busy.interrupt();
        let end = busy.end.take().unwrap();
        eventually("Ctrl-C ends it", PATIENCE, async || {
            let said = busy.said();
            if said.contains(&end) { Ok(()) } else { Err(said) }
        })
        .await;
    }

    fn open(&self) -> Terminal {
        let home = self.home.path();
        let seen = home.join(format!("terminal-{}", self.terminals.len()));
        let screen = File::options().create(true).append(true).open(&seen).unwrap();
        let path = std::env::var("PATH").unwrap_or_default();
        // The user's tools are found through their real home folder.
        let own = PathBuf::from(std::env::var_os("HOME").unwrap_or_default());
        let mut shell: Command = self.place.command(Path::new("bash"));
        shell
            .current_dir(home)
            .env("PATH", format!("{}:{path}", home.join("bin").display()))
            .env("CARGO_HOME", std::env::var_os("CARGO_HOME").unwrap_or(own.join(".cargo").into()))
            .env(
                "RUSTUP_HOME",
                std::env::var_os("RUSTUP_HOME").unwrap_or(own.join(".rustup").into()),
            )
            .env("CARGO_TARGET_DIR", built())
            .env("CARGO_NET_OFFLINE", "true")
            .env("HOME", home)
            .env("XDG_RUNTIME_DIR", home.join("run"));
        let of_person = ["WATTLE_DATA", "WATTLE_LOG", "XDG_CONFIG_HOME", "XDG_DATA_HOME"];
        for name in of_person.into_iter().chain(OF_TESTS) {
            shell.env_remove(name);
        }
        shell.stdin(Stdio::piped()).stdout(screen.try_clone().unwrap()).stderr(screen);
        let mut shell = shell.spawn().unwrap();
        let typed = shell.stdin.take().unwrap();
        Terminal { shell, typed, seen, end: None }
    }
}

impl Terminal {
    fn said(&self) -> String {
        fs::read_to_string(&self.seen).unwrap()
    }

    /// Interrupts the shell's command, but not the shell.
    fn interrupt(&self) {
        for child in children_of(self.shell.id()) {
            let _ = kill_process(child, Signal::INT);
        }
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        for terminal in &mut self.terminals {
            if terminal.end.is_some() {
                terminal.interrupt();
            }
            let _ = terminal.shell.kill();
            let _ = terminal.shell.wait();
        }
        // Stop the background node.
        let mut leave = self.place.command(&paths::wattle());
        leave.args(["leave", "--data"]).arg(self.home.path().join(".local/share/wattle"));
        let _ = leave.stdin(Stdio::null()).output();
    }
}
