//! Plays a scene: its own commands, and between them those of its page.

use std::collections::{BTreeMap, VecDeque};
use std::ffi::OsStr;
use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use tempfile::TempDir;
use tokio::sync::Mutex;
use wattle_tests::clock::Clock;
use wattle_tests::network::Network;
use wattle_tests::page::{Step, is_shown, steps, transcript};
use wattle_tests::requirement::{left_out, networks, programs};
use wattle_tests::wait::eventually;
use wattle_tests::{command, paths};

use super::terminal::{Machine, Screen, use_build_cache};

/// Commands that only read a state which spreads by gossip. A reader repeats them until it has arrived.
const REPORTS: [&str; 6] = [
    "wattle status",
    "wattle node ls",
    "wattle store ls",
    "wattle site ls",
    "wattle site show",
    "wattle doctor",
];
const REPORT_TIMEOUT: Duration = Duration::from_secs(120);

/// Held by the scene that uses the build cache, in which all new projects have the same file.
static IS_CACHE_FILLED: Mutex<bool> = Mutex::const_new(false);

/// Follows `page` with the scene that has its name.
pub(super) async fn play(test: &str, page: &str) {
    let name = Path::new(page).file_stem().unwrap().to_string_lossy().to_lowercase();
    play_as(test, page, &name).await;
}

/// Follows `page` with the scene `name`.
pub(super) async fn play_as(test: &str, page: &str, name: &str) {
    if !networks(test) || !Clock::is_available(test) || !programs(test, &["curl", "script"]) {
        return;
    }
    let text = fs::read_to_string(paths::in_repository(page)).unwrap();
    let mut build_cache =
        if text.contains("$ wattle new ") { Some(IS_CACHE_FILLED.lock().await) } else { None };
    if let Some(is_filled) = build_cache.as_deref_mut() {
        *is_filled = *is_filled || fill_build_cache().await;
        if !*is_filled {
            return left_out(test, "the packages that a new project needs can't be had here");
        }
    }

    let mut scene = Scene::new(&text);
    let script = read_script(name);
    for lines in script.chunk_by(|one, next| !one.starts_with('@') && !next.starts_with('@')) {
        if lines[0].starts_with('@') {
            scene.direct(&lines[0]).await;
        } else {
            for step in transcript(lines.iter().map(String::as_str)) {
                scene.follow(&step).await;
            }
        }
    }
    assert!(scene.page.is_empty(), "the scene leaves out {:#?}", scene.page);
}

/// The lines of a scene with those that it includes, and without comments.
fn read_script(name: &str) -> Vec<String> {
    let text = fs::read_to_string(paths::in_repository(&format!("tests/manual/{name}.scene")))
        .expect(name);
    let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines
        .flat_map(|line| {
            line.strip_prefix("@include ").map_or_else(|| vec![line.into()], read_script)
        })
        .collect()
}

/// Fetches and builds what a new project needs, since the machines have no network but their own.
async fn fill_build_cache() -> bool {
    let folder = tempfile::tempdir().unwrap();
    let project = folder.path().join("warm-up");
    command::wattle([OsStr::new("new"), project.as_os_str()]).await.ok();

    let mut build = tokio::process::Command::new(paths::wattle());
    use_build_cache(build.as_std_mut());
    build.args(["component", "build"]).current_dir(project).stdin(Stdio::null());
    let built = build.output().await.unwrap();
    println!("{}", String::from_utf8_lossy(&built.stderr));
    built.status.success()
}

struct Scene {
    /// Dropped first, so that no process uses the network or the folder any more.
    machines: BTreeMap<String, Machine>,
    network: Network,
    folder: TempDir,
    /// The steps of the page that are still to be followed.
    page: VecDeque<Step>,
    /// The values of words such as `TOKEN`.
    placeholders: BTreeMap<String, String>,
    last_output: Vec<String>,
    is_failure_expected: bool,
}

impl Scene {
    fn new(page: &str) -> Self {
        let folder = tempfile::Builder::new().prefix("wattle-").tempdir().unwrap();
        fs::create_dir(folder.path().join("bin")).unwrap();
        fs::create_dir_all(folder.path().join("media/stick")).unwrap();
        std::os::unix::fs::symlink(paths::wattle(), folder.path().join("bin/wattle")).unwrap();

        let page = VecDeque::from(steps(page));
        assert!(!page.is_empty(), "the page has no commands");
        Self {
            machines: BTreeMap::new(),
            network: Network::new(),
            folder,
            page,
            placeholders: BTreeMap::new(),
            last_output: Vec::new(),
            is_failure_expected: false,
        }
    }

    async fn direct(&mut self, line: &str) {
        match line.split_once(' ').unwrap_or((line, "")) {
            ("@page", "") => self.follow_page(self.page.len()).await,
            ("@before", text) => self.follow_page(self.position_in_page(text)).await,
            ("@through", text) => self.follow_page(self.position_in_page(text) + 1).await,
            ("@fails", "") => self.is_failure_expected = true,
            ("@let", name) => {
                let value = self.last_output.last().expect("the last command has printed a value");
                self.placeholders.insert(name.into(), value.clone());
            }
            _ => panic!("`{line}` is not a directive"),
        }
    }

    fn position_in_page(&self, text: &str) -> usize {
        let found = self
            .page
            .iter()
            .position(|step| format!("{}$ {}", step.machine, step.command).contains(text));
        found.unwrap_or_else(|| panic!("no further command of the page has `{text}`"))
    }

    async fn follow_page(&mut self, count: usize) {
        for step in self.page.drain(..count).collect::<Vec<_>>() {
            self.follow(&step).await;
        }
    }

    /// Types a command, and checks its exit status and any output that is shown for it.
    async fn follow(&mut self, step: &Step) {
        let typed = Step { command: self.filled_in(&step.command), ..step.clone() };
        let name = if step.machine.is_empty() { "laptop" } else { &step.machine };
        let machine = self
            .machines
            .entry(name.into())
            .or_insert_with(|| Machine::new(self.folder.path(), name, self.network.place()));

        println!("{name}$ {}", step.command);
        let begun = Instant::now();
        let must_fail = std::mem::take(&mut self.is_failure_expected);
        let command = step.command.trim_start_matches("sudo ");
        let is_report = REPORTS.iter().any(|report| command.starts_with(report));
        let within = if is_report { REPORT_TIMEOUT } else { Duration::ZERO };
        let screen = eventually(&format!("`{command}` does what is shown"), within, async || {
            let screen = machine.run(&typed).await;
            check(step, must_fail, &screen).map(|()| screen)
        })
        .await;
        let output = screen.lines.join("\n");
        println!("{output}\n[{:.1?}]", begun.elapsed());

        if step.interrupted {
            machine.interrupt().await;
        }

        if let Some(token) =
            output.split_whitespace().rfind(|word| word.starts_with("wattle-invite:"))
        {
            self.placeholders.insert("TOKEN".into(), token.into());
        }
        fs::write(self.folder.path().join("last-output"), output).unwrap();
        self.last_output = screen.lines;
    }

    fn filled_in(&self, command: &str) -> String {
        let is_end = |c: char| !c.is_ascii_alphanumeric() && !matches!(c, '-' | '_');
        let mut filled = String::new();
        for piece in command.split_inclusive(is_end) {
            let (word, end) = piece.split_at(piece.find(is_end).unwrap_or(piece.len()));
            filled.extend([self.placeholders.get(word).map_or(word, String::as_str), end]);
        }
        filled
    }
}

/// Compares a command that has ended with its step.
fn check(step: &Step, must_fail: bool, screen: &Screen) -> Result<(), String> {
    let Some(status) = screen.status else { return Ok(()) };
    let lines: Vec<&str> = screen.lines.iter().map(String::as_str).collect();
    if (status != 0) != must_fail {
        return Err(format!("exit status {status}, after\n{}", lines.join("\n")));
    }
    if !step.output.is_empty() && !is_shown(&step.output, &lines, true) {
        return Err(format!("\n{}\ninstead of\n{}", lines.join("\n"), step.output.join("\n")));
    }
    Ok(())
}
