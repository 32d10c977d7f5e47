//! Runs a sequence, and tracks the expected state after each step.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use tempfile::TempDir;
use wattle_tests::clock::HOUR;
use wattle_tests::command::Answer;
use wattle_tests::network::Network;
use wattle_tests::paths;

use super::step::{MACHINES, Sequence, Step, Turn};
use crate::machine::Machine;

/// The app that is updated, and whose store moves.
pub(super) const TILL: &str = "till";

/// The app that stores durable messages, on the first machine.
pub(super) const INBOX: &str = "inbox";

const NAMES: [&str; MACHINES] = ["a", "b", "c"];

/// A component with `"0..2"` stops after 10 seconds and its cooldown.
const IDLE_TIME: Duration = Duration::from_secs(14);

pub(super) struct Run {
    pub(super) machines: Vec<Machine>,
    /// Versions that fail their probe.
    pub(super) bad_versions: BTreeSet<u32>,
    /// Sales that the till acknowledged.
    pub(super) sales: BTreeSet<String>,
    /// Messages that a node acknowledged, each with that node.
    pub(super) messages: BTreeSet<(String, usize)>,
    /// The machine through which an update was paused, until an operator declares something else.
    pub(super) paused_on: Option<usize>,
    /// Whether no fault is active, and the nodes have found each other since the last one.
    pub(super) is_calm: bool,
    pub(super) partitioned: Option<usize>,
    wrong_clock: Option<usize>,
    /// The version of the last manifest, and its `replicas`.
    manifest: (u32, &'static str),
    /// The versions that were last declared, as long as each was seen to succeed.
    proven: Vec<u32>,
    /// The machines that may hold the till's store: after a failed move, either may.
    homes: BTreeSet<usize>,
    moves: usize,
    backups: [Option<Backup>; MACHINES],
    seed: u64,
    started: Instant,
    journal: RefCell<Vec<String>>,
    folder: TempDir,
}

/// The data that was certainly stored when a backup began.
#[derive(Debug, Clone)]
struct Backup {
    sales: BTreeSet<String>,
    /// Messages that the inbox had handled.
    handled: BTreeSet<String>,
    /// Messages that had been acknowledged.
    messages: BTreeSet<(String, usize)>,
    moves: usize,
}

impl Run {
    pub(super) async fn play(sequence: Sequence) {
        let mut run = Self::start(&sequence).await;
        for (number, turn) in sequence.turns.iter().enumerate() {
            run.note(format!("step {number} on {}: {:?}", NAMES[turn.machine], turn.step));
            run.take(turn).await;
            // A request would wake the component that the next step expects to be idle.
            if turn.step != Step::Idle {
                run.write(number, turn.machine).await;
                run.check().await;
            }
        }
        run.note("the end".into());
        run.heal();
        run.correct_clock();
        run.settle().await;
        run.check_recovery().await;
        run.deploy(0, true, false, false).await;
        run.check().await;
    }

    async fn start(sequence: &Sequence) -> Self {
        // A short name: the path of a socket must fit into 107 bytes.
        let folder = tempfile::Builder::new().prefix("wattle-").tempdir().unwrap();
        let mut network = Network::new();
        let machine = |name| Machine::new(folder.path(), name, NAMES[0], network.place());
        let mut run = Self {
            machines: NAMES.map(machine).into(),
            bad_versions: BTreeSet::new(),
            sales: BTreeSet::new(),
            messages: BTreeSet::new(),
            paused_on: None,
            is_calm: false,
            partitioned: None,
            wrong_clock: None,
            manifest: (0, sequence.replicas),
            proven: Vec::new(),
            homes: (0..MACHINES).collect(),
            moves: 0,
            backups: Default::default(),
            seed: sequence.seed,
            started: Instant::now(),
            journal: RefCell::default(),
            folder,
        };
        run.note(format!(
            "two cells: {}, replicas = {}",
            sequence.has_two_cells, sequence.replicas
        ));
        for (at, name) in NAMES.into_iter().enumerate() {
            let is_shop = sequence.has_two_cells && at == MACHINES - 1;
            let cell = if is_shop { "cell=shop" } else { "cell=office" };
            let label = format!("name={name}");
            let mut flags = vec!["--name", name, "--label", &label, "--label", cell];
            // A message waits for as long as its store is unreachable.
            flags.extend(["--outbox-tries", "1000"]);
            let printed = if at == 0 { String::new() } else { run.machines[0].up(&[]).await };
            let invitation =
                printed.split_whitespace().find(|word| word.starts_with("wattle-invite:"));
            flags.extend(invitation.into_iter().flat_map(|token| ["--invite", token]));
            run.machines[at].up(&flags).await;
        }
        run.settle().await;
        let (guest, signed) = (paths::guest("till"), run.path("till.wasm"));
        run.machines[0].run(&["sign", guest.to_str().unwrap(), "--out", &signed]).await.ok();
        let subscription = "[[subscribe]]\ncomponent = \"web\"\nsubjects = [\"sales.>\"]\n";
        let inbox = manifest(INBOX, "config = { version = \"0\" }", "on = { name = \"a\" }");
        fs::write(run.path("inbox.toml"), inbox + subscription).unwrap();
        run.command(0, &["apply", &run.path("inbox.toml")]).await.ok();
        run.deploy(0, true, false, false).await;
        run.homes = [run.home().await].into();
        for machine in 0..MACHINES {
            run.back_up(machine).await;
        }
        run
    }

    async fn take(&mut self, turn: &Turn) {
        let at = turn.machine;
        if turn.settles_first {
            self.settle().await;
        }
        match turn.step {
            Step::Deploy { is_healthy, pause, as_project } => {
                self.deploy(at, is_healthy, pause, as_project).await;
            }
            Step::Repeat => self.declare(at, &["apply", &self.path("app.toml")], false).await,
            Step::Revert => self.revert(at).await,
            Step::Scale(replicas) => {
                self.manifest.1 = replicas;
                self.write_manifest();
                self.declare(at, &["apply", &self.path("app.toml")], false).await;
                self.proven.clear();
            }
            Step::Idle => tokio::time::sleep(IDLE_TIME).await,
            Step::MoveStore { to } => self.move_store(at, to).await,
            Step::Backup => self.back_up(at).await,
            Step::Restore => self.restore(at).await,
            Step::Restart { is_killed } => {
                self.machines[at].stop(if is_killed { Signal::KILL } else { Signal::TERM }).await;
                self.machines[at].up(&[]).await;
                self.is_calm = false;
            }
            Step::Partition if self.partitioned.is_some() => self.heal(),
            Step::Partition => {
                self.machines[at].place.unplug();
                (self.partitioned, self.is_calm) = (Some(at), false);
            }
            Step::Clock { .. } if self.wrong_clock.is_some() => self.correct_clock(),
            Step::Clock { hours } => {
                self.machines[at].clock.set_offset(hours * HOUR);
                (self.wrong_clock, self.is_calm) = (Some(at), false);
            }
        }
    }

    fn heal(&mut self) {
        if let Some(at) = self.partitioned.take() {
            self.machines[at].place.plug();
        }
    }

    fn correct_clock(&mut self) {
        if let Some(at) = self.wrong_clock.take() {
            self.machines[at].clock.set_offset(0);
        }
    }

    /// Waits until the nodes agree again, unless a fault is active.
    async fn settle(&mut self) {
        if !self.is_calm && self.partitioned.is_none() && self.wrong_clock.is_none() {
            self.await_agreement().await;
            self.is_calm = true;
        }
    }

    async fn deploy(&mut self, at: usize, is_healthy: bool, pause: bool, as_project: bool) {
        self.manifest.0 += 1;
        self.bad_versions.extend((!is_healthy).then_some(self.manifest.0));
        self.write_manifest();
        let (project, file) = (self.path(""), self.path("app.toml"));
        let verb: &[&str] = if as_project { &["deploy", &project] } else { &["apply", &file] };
        self.declare(at, verb, pause).await;
    }

    fn write_manifest(&self) {
        let (version, replicas) = self.manifest;
        let health = if self.bad_versions.contains(&version) { "bad" } else { "good" };
        let mut component = format!(
            "config = {{ version = \"{version}\", health = \"{health}\" }}\nreplicas = {replicas}"
        );
        if replicas.contains("..") {
            component.push_str("\nscaling = { cooldown = \"1s\" }");
        }
        let text = manifest(TILL, &component, "") + "[update]\nprobe = \"/health\"\n";
        fs::write(self.path("app.toml"), text).unwrap();
    }

    /// Declares the last manifest, and checks that the exit status is true.
    async fn declare(&mut self, at: usize, verb: &[&str], pause: bool) {
        let version = self.manifest.0;
        let is_healthy = !self.bad_versions.contains(&version);
        let answer =
            self.change(at, &[verb, if pause { &["--pause"] } else { &[] }].concat()).await;
        let succeeded = answer.code == Some(0);
        assert!(is_healthy || pause || !succeeded, "a version that fails its probe is applied");
        assert!(succeeded || !is_healthy || !self.is_calm, "a healthy version is not applied");
        if succeeded && pause && self.is_calm && self.update_state(at).await == "paused" {
            self.paused_on = Some(at);
        }
        if succeeded && !pause {
            self.check_serves(at, version).await;
        }
        if !(succeeded && !pause && self.is_calm) {
            self.proven.clear();
        } else if self.proven.last() != Some(&version) {
            self.proven.push(version);
        }
    }

    async fn revert(&mut self, at: usize) {
        let expected = self.proven.iter().rev().nth(1).copied().filter(|_| self.is_calm);
        let paused_on = self.paused_on;
        let answer = self.change(at, &["revert", TILL]).await;
        self.proven.clear();
        if answer.code != Some(0) {
            assert!(expected.is_none(), "there is a healthy version to revert to");
            // It may have been refused, or have replaced the update.
            self.paused_on = paused_on.filter(|_| answer.stderr.contains("nothing was changed"));
            return;
        }
        let version = self.declared_version(at).await;
        assert!(!self.bad_versions.contains(&version), "reverted to the failed version {version}");
        assert!(expected.is_none_or(|expected| expected == version), "reverted to {version}");
        self.check_serves(at, version).await;
    }

    /// Runs a command that changes the till, while requests check which versions serve.
    async fn change(&mut self, at: usize, args: &[&str]) -> Answer {
        self.paused_on = None;
        let args = [args, &["--wait", if self.is_calm { "50" } else { "6" }]].concat();
        tokio::select! {
            answer = self.command(at, &args) => answer,
            never = self.watch_versions() => match never {},
        }
    }

    async fn move_store(&mut self, at: usize, to: usize) {
        let was_home = self.homes.contains(&to);
        self.moves += 1;
        self.homes.insert(to);
        let answer = self.command(at, &["store", "mv", "till/data", "--to", NAMES[to]]).await;
        if answer.code != Some(0) {
            assert!(was_home || !self.is_calm, "the store does not move");
        } else if self.is_calm {
            assert_eq!(self.home().await, to, "the store is not where it was moved to");
            self.homes = [to].into();
        }
    }

    async fn back_up(&mut self, at: usize) {
        let handled = self.stored(0, INBOX).await.unwrap_or_default();
        let (sales, messages) = (self.sales.clone(), self.messages.clone());
        let folder = self.machines[at].backup();
        self.command(at, &["backup", folder.to_str().unwrap()]).await.ok();
        self.backups[at] = Some(Backup { sales, handled, messages, moves: self.moves });
    }

    /// Replaces the machine's disk. Only data that was on that disk alone, and not in the backup, may be
    /// missing afterwards.
    async fn restore(&mut self, at: usize) {
        let may_be_home = self.homes.contains(&at);
        let is_outdated = |backup: &Backup| may_be_home && backup.moves != self.moves;
        if self.backups[at].as_ref().is_none_or(is_outdated) {
            self.back_up(at).await;
        }
        let backup = self.backups[at].clone().unwrap();
        let handled = self.stored(0, INBOX).await.unwrap_or_default();
        if may_be_home {
            self.sales.retain(|sale| backup.sales.contains(sale));
        }
        self.messages.retain(|message| match at {
            0 => backup.handled.contains(&message.0),
            _ => {
                message.1 != at || handled.contains(&message.0) || backup.messages.contains(message)
            }
        });
        self.machines[at].stop(Signal::KILL).await;
        fs::remove_dir_all(self.machines[at].data()).unwrap();
        let folder = self.machines[at].backup();
        self.command(at, &["restore", folder.to_str().unwrap()]).await.ok();
        self.machines[at].up(&[]).await;
        self.is_calm = false;
        self.proven.clear();
        self.paused_on = self.paused_on.filter(|paused_on| *paused_on != at);
    }

    /// Makes a sale and publishes a message through one machine, and a sale through the next.
    async fn write(&mut self, number: usize, at: usize) {
        for at in [at, (at + 1) % MACHINES] {
            let sale = format!("sale-{number}-{}", NAMES[at]);
            let response = self.request(at, TILL, &format!("/sell/{sale}")).await;
            self.note(format!("  {sale}: {response:?}"));
            self.sales.extend((response.status == 200).then_some(sale));
        }
        let message = format!("message-{number}");
        let answer = self.command(at, &["publish", "sales.made", &message, "--durable"]).await;
        self.messages.extend((answer.code == Some(0)).then_some((message, at)));
    }

    pub(super) async fn command(&self, at: usize, args: &[&str]) -> Answer {
        let answer = self.machines[at].wattle(args).await;
        let (name, code) = (NAMES[at], answer.code);
        let output = format!("{}{}", answer.stderr, answer.stdout).trim().replace('\n', "\n\t\t");
        self.note(format!("  {name}$ wattle {}: {code:?}\n\t\t{output}", args.join(" ")));
        answer
    }

    pub(super) fn note(&self, line: String) {
        let seconds = self.started.elapsed().as_secs_f32();
        self.journal.borrow_mut().push(format!("{seconds:5.1} {line}"));
    }

    fn path(&self, file: &str) -> String {
        self.folder.path().join(file).display().to_string()
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("--- seed {}\n{}\n---", self.seed, self.journal.borrow().join("\n"));
        }
    }
}

/// A manifest of the guest `till` with a store, and with more lines for each of the two.
fn manifest(app: &str, component: &str, provider: &str) -> String {
    format!(
        "app = \"{app}\"\n[component.web]\nwasm = \"till.wasm\"\n{component}\n\
         [provider.data]\ncontract = \"wasi:keyvalue\"\n{provider}\n\
         [[link]]\nfrom = \"web\"\ncontract = \"wasi:keyvalue\"\nto = \"data\"\n\
         [[http]]\ncomponent = \"web\"\nhost = \"{app}\"\n"
    )
}
