//! A machine at which a reader types. Its shells have a pseudo-terminal, because tables and questions differ in a pipe.

use std::env;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Signal, kill_process};
use wattle_tests::clock::Clock;
use wattle_tests::network::Place;
use wattle_tests::page::{Step, is_shown};
use wattle_tests::paths;
use wattle_tests::process::children_of;
use wattle_tests::wait::eventually;

/// Includes the time for third-party compilers.
const PATIENCE: Duration = Duration::from_secs(300);

/// The start of the prompt that `tests/manual/shell.sh` sets. The exit status of the last command follows.
const PROMPT: &str = "-- exit status ";

/// The end of a question, which a page shows with its answer.
const QUESTION: &str = "[y/N] ";

/// A network namespace with a host name, a home folder and a clock.
pub(super) struct Machine {
    terminals: Vec<Terminal>,
    name: String,
    scene: PathBuf,
    place: Place,
    clock: Clock,
}

/// The output of one command.
pub(super) struct Screen {
    pub(super) lines: Vec<String>,
    /// `None` while the command runs.
    pub(super) status: Option<u8>,
}

impl Machine {
    pub(super) fn new(scene: &Path, name: &str, place: Place) -> Self {
        fs::create_dir_all(scene.join(name)).unwrap();
        let clock = Clock::new(scene, name);
        Self { terminals: Vec::new(), name: name.into(), scene: scene.into(), place, clock }
    }

    /// Types a command into an idle terminal, and waits until it ends. `wattle dev` need only print its output.
    pub(super) async fn run(&mut self, step: &Step) -> Screen {
        if !self.terminals.iter().any(Terminal::is_idle) {
            let terminal = self.open();
            terminal.wait("the shell starts", |screen| screen.status.is_some()).await;
            self.terminals.push(terminal);
        }
        let terminal = self.terminals.iter_mut().find(|terminal| terminal.is_idle()).unwrap();
        terminal.start = fs::read(&terminal.log).unwrap().len();
        terminal.press(&format!("{}\n", step.command));

        if step.output.iter().any(|line| line.ends_with(&format!("{QUESTION}y"))) {
            terminal.press("y\n");
        }
        let keeps_running = step.command.ends_with("wattle dev");
        let is_done = |screen: &Screen| {
            let lines: Vec<&str> = screen.lines.iter().map(String::as_str).collect();
            screen.status.is_some() || keeps_running && is_shown(&step.output, &lines, false)
        };
        terminal.wait(&format!("`{}` is done", step.command), is_done).await
    }

    /// Presses Ctrl-C at the first terminal in which something runs.
    pub(super) async fn interrupt(&mut self) {
        let busy = self.terminals.iter_mut().find(|terminal| !terminal.is_idle()).unwrap();
        busy.press("\x03");
        busy.wait("Ctrl-C ends it", |screen| screen.status.is_some()).await;
    }

    fn open(&self) -> Terminal {
        let home = self.scene.join(&self.name);
        let log = self.scene.join(format!("{}.terminal-{}", self.name, self.terminals.len()));
        let screen = File::options().create(true).append(true).open(&log).unwrap();

        // In a namespace of processes, nodes in the background end with the shell, and that ends with the test.
        let mut shell = self.place.command(Path::new("setpriv"));
        shell.args(["--pdeathsig", "KILL", "unshare"]);
        shell.args(["--uts", "--pid", "--kill-child", "--mount-proc", "bash"]);
        shell.arg(paths::in_repository("tests/manual/boot.sh")).current_dir(&home);

        // The reader's tools are found through their real home folder.
        let real_home = PathBuf::from(env::var_os("HOME").unwrap_or_default());
        for (name, usual) in [("CARGO_HOME", ".cargo"), ("RUSTUP_HOME", ".rustup")] {
            shell.env(name, env::var_os(name).unwrap_or(real_home.join(usual).into()));
        }
        shell
            .env("HOME", home)
            .env("MACHINE", &self.name)
            .env("MY_ADDRESS", self.place.address().to_string())
            .env("SCENE", &self.scene)
            .env("REPOSITORY", paths::in_repository(""));
        use_build_cache(&mut shell);
        self.clock.apply_to(&mut shell);

        shell.stdin(Stdio::piped()).stdout(screen.try_clone().unwrap()).stderr(screen);
        Terminal { shell: shell.spawn().unwrap(), log, start: 0 }
    }
}

/// Lets `command` build a reader's project in a shared cache, without the build settings of the tests.
pub(super) fn use_build_cache(command: &mut Command) {
    command.env("CARGO_TARGET_DIR", paths::in_repository("target/tutorial"));
    for name in ["RUSTC_WORKSPACE_WRAPPER", "CLIPPY_ARGS", "RUSTFLAGS"] {
        command.env_remove(name);
    }
}

struct Terminal {
    shell: Child,
    log: PathBuf,
    /// The offset in the log at which the output of the last command begins.
    start: usize,
}

impl Terminal {
    fn press(&mut self, keys: &str) {
        self.shell.stdin.as_mut().unwrap().write_all(keys.as_bytes()).unwrap();
    }

    fn is_idle(&self) -> bool {
        self.screen().status.is_some()
    }

    async fn wait(&self, what: &str, is_done: impl Fn(&Screen) -> bool) -> Screen {
        eventually(what, PATIENCE, async || {
            let screen = self.screen();
            if is_done(&screen) { Ok(screen) } else { Err(screen.lines.join("\n")) }
        })
        .await
    }

    fn screen(&self) -> Screen {
        let log = fs::read(&self.log).unwrap();
        // The terminal does not echo the answer.
        let text = String::from_utf8_lossy(&log[self.start..])
            .replace(QUESTION, &format!("{QUESTION}y\n"));
        let (output, prompt) = text.split_once(PROMPT).unwrap_or((&text, ""));
        let status = prompt.split_once('\n').map(|(status, _)| status.trim().parse().unwrap());

        // A carriage return overwrites its line. The reader has installed a package, which is optimised.
        let lines = output.lines().filter_map(|line| line.trim_end().rsplit('\r').next());
        let lines = lines.filter(|line| !line.contains("build of Wattle is not optimised"));
        Screen { lines: lines.map(Into::into).collect(), status }
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // `unshare` exits once the first process of the namespace has ended, and with it all others.
        for first in children_of(self.shell.id()) {
            let _ = kill_process(first, Signal::KILL);
        }
        let _ = self.shell.wait();
    }
}
