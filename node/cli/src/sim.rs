//! `wattle sim`: rehearses a mesh in virtual time.

mod from_mesh;
mod load;
mod rehearsal;
mod stores;
mod topology;
mod undeclare;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use clap::{Args, Subcommand, ValueEnum};
use indicatif::{ProgressBar, ProgressStyle};
use serde::Serialize;
use wattle_sim::explore::{self, FailingSeed};
use wattle_sim::run::{Exchanges, Verdict};
use wattle_sim::scenario::Fault;
use wattle_sim::wasm::Code;
use wattle_sim::{Fidelity, Options, RunOutcome, Scenario, report};

pub(super) use self::rehearsal::{MAX_SEEDS, Rehearsal, RehearsalOutcome, Rehearsed};
use super::output::{print, print_json, table};

#[derive(Subcommand)]
pub(super) enum SimVerb {
    /// Run a scenario, and report whether its work got done and the mesh's invariants held. The same seed gives the same run.
    Run(Run),
    /// Run a scenario with many seeds and additional random faults, until an invariant is violated.
    Explore(Explore),
    /// Create a scenario from a running mesh: its nodes, measured latencies and apps.
    FromMesh(from_mesh::FromMesh),
}

#[derive(Args)]
pub(super) struct Run {
    /// The scenario.
    #[arg(value_name = "SCENARIO.toml")]
    scenario: PathBuf,
    /// The seed. Default: the scenario's own.
    #[arg(long, value_name = "NUMBER")]
    seed: Option<u64>,
    /// Add the random faults that `explore` generates from the seed.
    #[arg(long)]
    swarm: bool,
    /// Keep only these random faults, numbered from 1, as `explore` reports them.
    #[arg(long, value_name = "NUMBERS", value_delimiter = ',', requires = "swarm")]
    keep: Option<Vec<usize>>,
    /// The connection model: `pipes` with the timing of QUIC, or real `quic` connections over simulated datagrams,
    /// which is slower.
    #[arg(long, value_enum, default_value = "pipes")]
    fidelity: Connections,
    /// Write an HTML report of the run.
    #[arg(long, value_name = "FILE.html")]
    report: Option<PathBuf>,
    /// Run the apps' real components in virtual time, from the files that the manifests name. Calls then need
    /// `arguments`.
    #[arg(long)]
    wasm: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Clone, Copy, ValueEnum)]
enum Connections {
    Pipes,
    Quic,
}

#[derive(Args)]
pub(super) struct Explore {
    /// The scenario.
    #[arg(value_name = "SCENARIO.toml")]
    scenario: PathBuf,
    /// Number of seeds.
    #[arg(long, value_name = "NUMBER", default_value_t = 100)]
    seeds: u64,
    /// The first seed.
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    first: u64,
    /// Number of parallel runs. Default: the number of processors.
    #[arg(long, value_name = "NUMBER")]
    jobs: Option<usize>,
    /// Run the apps' real components in virtual time, from the files that the manifests name. Calls then need
    /// `arguments`.
    #[arg(long)]
    wasm: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// The output of `explore --json`.
#[derive(Serialize)]
struct Explored<'a> {
    scenario: &'a str,
    first: u64,
    seeds: u64,
    seconds: f64,
    found: Option<&'a RunOutcome>,
    replay: Option<&'a str>,
}

impl SimVerb {
    pub(super) async fn run(self) -> Result<ExitCode> {
        match self {
            SimVerb::Run(run) => apart(|| run.run()),
            SimVerb::Explore(explore) => apart(|| explore.run()),
            SimVerb::FromMesh(verb) => verb.run().await.map(|()| ExitCode::SUCCESS),
        }
    }
}

/// Runs `act` on its own thread. A simulated node's gossip has its own runtime and clock, and runtimes can't be
/// nested.
fn apart<T: Send>(act: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| match scope.spawn(act).join() {
        Ok(done) => done,
        Err(panic) => std::panic::resume_unwind(panic),
    })
}

impl Run {
    fn run(self) -> Result<ExitCode> {
        let scenario = read_scenario(&self.scenario, self.wasm)?;
        let seed = self.seed.unwrap_or(scenario.seed);
        let faults = if self.swarm {
            kept(explore::swarm(&scenario, seed), self.keep.as_deref())?
        } else {
            Vec::new()
        };
        let code = code(&scenario, self.wasm)?;
        let bar = bar(scenario.run.as_secs(), "{wide_bar} {percent} % of the virtual time")?;
        let begun = Instant::now();
        let fidelity = match self.fidelity {
            Connections::Pipes => Fidelity::Pipes,
            Connections::Quic => Fidelity::Quic,
        };
        let options = Options { seed: Some(seed), faults, fidelity, code, ..Options::default() };
        let outcome = wattle_sim::run(&scenario, &options, |at| bar.set_position(at.as_secs()));
        bar.finish_and_clear();
        let took = begun.elapsed();
        if let Some(file) = &self.report {
            std::fs::write(file, report::html(&scenario, &outcome))
                .with_context(|| format!("can't write the report {}", file.display()))?;
        }
        if self.json {
            print_json(&outcome)?;
        } else {
            print(&outcome_text(&outcome, took))?;
            if let Some(file) = &self.report {
                print(&format!("report: {}\n", file.display()))?;
            }
        }
        Ok(if outcome.has_passed() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }
}

/// The real components, if they are to be run.
fn code(scenario: &Scenario, wasm: bool) -> Result<Option<Code>> {
    let load = || Code::load(scenario)?.with_stores(scenario, stores::create);
    wasm.then(load).transpose().context("--wasm can't run this scenario")
}

/// Reads a scenario. With `wasm`, it downloads all remote components.
fn read_scenario(path: &Path, wasm: bool) -> Result<Scenario> {
    let locate = |file: &Path| crate::registry::locate(Path::new(""), file);
    let download =
        |url: &Path| locate(url).map_err(|why| std::io::Error::other(format!("{why:#}")));
    let mut scenario = Scenario::load_with(path, &download)?;
    for app in scenario.apps.iter_mut().filter(|_| wasm) {
        for file in app.files.values_mut().chain(app.adapters.values_mut().flatten()) {
            *file = locate(file)?;
        }
    }
    Ok(scenario)
}

fn kept(all: Vec<Fault>, keep: Option<&[usize]>) -> Result<Vec<Fault>> {
    let Some(keep) = keep else { return Ok(all) };
    let one = |number: &usize| {
        let fault = number.checked_sub(1).and_then(|index| all.get(index));
        fault.cloned().with_context(|| {
            format!("--keep {number}: with this seed there are random faults 1 to {}", all.len())
        })
    };
    keep.iter().map(one).collect()
}

impl Explore {
    fn run(self) -> Result<ExitCode> {
        let scenario = read_scenario(&self.scenario, self.wasm)?;
        if self.seeds == 0 {
            bail!("--seeds 0: expected at least one seed");
        }
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        let jobs = self.jobs.unwrap_or(processors).max(1);
        let code = code(&scenario, self.wasm)?;
        let style = "{wide_bar} {pos} of {len} seeds, {eta} left";
        let bar = bar(self.seeds, style)?;
        let begun = Instant::now();
        let plan = explore::ExplorationPlan {
            first: self.first,
            seeds: self.seeds,
            jobs,
            code,
            broken: None,
        };
        let found = explore::failing_without_faults(&scenario, &plan)
            .or_else(|| explore::explore(&scenario, &plan, |done| bar.set_position(done)));
        bar.finish_and_clear();
        let took = begun.elapsed();
        let replay = found.as_ref().map(|found| self.replay(found));
        if self.json {
            print_json(&Explored {
                scenario: &scenario.name,
                first: self.first,
                seeds: self.seeds,
                seconds: took.as_secs_f64(),
                found: found.as_ref().map(|found| &found.outcome),
                replay: replay.as_deref(),
            })?;
        } else if let (Some(found), Some(replay)) = (&found, &replay) {
            print(&outcome_text(&found.outcome, took))?;
            let faults = found.faults.iter().map(|fault| {
                let lasts = fault.lasts.unwrap_or_default();
                format!("  at {:?} for {lasts:?}: {}\n", fault.at, fault.text)
            });
            let faults: String = faults.collect();
            let (left, before) = (found.kept.len(), found.before);
            if before > 0 {
                print(&format!("\nOf {before} random faults, {left} are needed:\n{faults}"))?;
            }
            print(&format!("\nTo replay the run: {replay}\n"))?;
        } else {
            let each = took.as_secs_f64() / self.seeds as f64;
            print(&format!(
                "{}: every invariant held with seeds {} to {} ({:.1} s, {each:.2} s each)\n",
                scenario.name,
                self.first,
                self.first + self.seeds - 1,
                took.as_secs_f64()
            ))?;
        }
        Ok(if found.is_none() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }

    fn replay(&self, found: &FailingSeed) -> String {
        let (file, seed) = (self.scenario.display(), found.seed);
        let kept: Vec<String> = found.kept.iter().map(ToString::to_string).collect();
        let swarm = if kept.is_empty() {
            String::new()
        } else {
            format!(" --swarm --keep {}", kept.join(","))
        };
        let wasm = if self.wasm { " --wasm" } else { "" };
        format!("wattle sim run {file}{wasm} --seed {seed}{swarm}")
    }
}

/// A progress bar on standard error, if that is a terminal.
fn bar(length: u64, style: &str) -> Result<ProgressBar> {
    Ok(ProgressBar::new(length).with_style(ProgressStyle::with_template(style)?))
}

/// The outcome of a run, as text.
fn outcome_text(outcome: &RunOutcome, took: Duration) -> String {
    let rows: Vec<[String; 4]> = outcome
        .verdicts
        .iter()
        .map(|verdict| {
            let found = match (verdict.checked, verdict.breaches.len()) {
                (_, 1..) => "BROKEN",
                (0, _) => "not checked",
                _ => "held",
            };
            let (checked, promise) = (verdict.checked.to_string(), verdict.promise.clone());
            [verdict.oracle.to_string(), found.into(), checked, promise]
        })
        .collect();
    let RunOutcome { scenario, seed, trace, events, virtual_seconds, counts, .. } = outcome;
    let faster = (*virtual_seconds as f64 / took.as_secs_f64().max(0.001)).round();
    let mut text = format!(
        "{scenario}\nseed {seed}: {} in {:.1} s of real time, {faster} times as fast; {events} \
         events\ntrace {trace}\n{} changes taken, {} refused; {} messages published, {} handled; \
         {} of {} calls answered\n\n{}",
        span(*virtual_seconds),
        took.as_secs_f64(),
        counts.edits,
        counts.edits_refused,
        counts.published,
        counts.handled,
        counts.answered,
        counts.calls,
        table(["ORACLE", "RESULT", "CHECKS", "PROMISE"], &rows)
    );
    if counts.executed > 0 {
        text += &format!("\n{} calls were executed by real components\n", counts.executed);
    }
    if !outcome.responses.is_empty() {
        let counted = outcome.responses.iter().map(|(status, count)| format!("{count} x {status}"));
        let counted: Vec<String> = counted.collect();
        text += &format!("requests from outside were answered: {}\n", counted.join(", "));
    }
    for (timer, by_node) in &outcome.timers {
        let counted = by_node.iter().map(|(node, count)| format!("{count} x on {node}"));
        let counted: Vec<String> = counted.collect();
        text += &format!("timer {timer} ran {}\n", counted.join(", "));
    }
    for (app, why) in &outcome.failed_updates {
        text += &format!("the new version of {app} has failed: {why}\n");
    }
    let name = |node: usize| outcome.nodes.get(node).map_or("?", String::as_str);
    for (store, leaders) in &outcome.leaders {
        let seconds = |micros: u64| micros as f64 / 1e6;
        let led = leaders
            .iter()
            .map(|it| format!("{} from {:.1} s", name(it.node), seconds(it.at_micros)));
        text += &format!("store {store} was led by {}\n", led.collect::<Vec<_>>().join(", "));
    }
    let at = |micros: u64| format!("{:>12.3} s", micros as f64 / 1e6);
    if !outcome.journeys.is_empty() {
        let rows = outcome.journeys.iter().map(|one| {
            let packed = clock(one.packed_micros / 1_000_000);
            let [from, to] = [&one.from, &one.to].map(ToString::to_string);
            [packed, from, to, one.contents.clone(), one.outcome.clone()]
        });
        let heading = ["PACKED", "FROM", "TO", "BUNDLE", "OUTCOME"];
        text += &format!("\n{}", table(heading, &rows.collect::<Vec<_>>()));
    }
    for breach in outcome.verdicts.iter().flat_map(|verdict| &verdict.breaches) {
        text += &format!("\n{}  {}: {}", at(breach.at_micros), breach.oracle, breach.text);
    }
    if !outcome.around.is_empty() {
        text += "\n\nBefore the first of these:\n";
        for line in &outcome.around {
            text += &format!("{}  {} {}\n", at(line.at_micros), name(line.node), line.text);
        }
        text += "\nAnd then:\n";
        outcome.views.iter().for_each(|view| text += &format!("  {view}\n"));
    }
    text + &verdict_text(outcome)
}

/// The work of a run, and its result with the reasons.
fn verdict_text(outcome: &RunOutcome) -> String {
    let mut text = String::new();
    let Verdict { result, reasons, work } = &outcome.verdict;
    let rows =
        work.iter().map(|it| [it.name.clone(), it.tried.to_string(), it.succeeded.to_string()]);
    if !work.is_empty() {
        text += &format!("\n{}", table(["WORK", "TRIED", "SUCCEEDED"], &rows.collect::<Vec<_>>()));
    }

    let rows = outcome.outside.iter().flat_map(|(host, kinds)| {
        kinds.iter().map(|(kind, Exchanges { answered, unanswered, last })| {
            [host.clone(), kind.clone(), answered.to_string(), unanswered.to_string(), last.clone()]
        })
    });
    if !outcome.outside.is_empty() {
        let heading = ["OUTSIDE", "REQUEST", "ANSWERED", "UNANSWERED", "LAST"];
        text += &format!("\n{}", table(heading, &rows.collect::<Vec<_>>()));
    }

    text += "\n";
    reasons.iter().for_each(|reason| text += &format!("{reason}\n"));
    text + &format!("result: {result}\n")
}

/// A time since the start of a run, such as `0:05:20` or `30d 2:00:00`.
fn clock(seconds: u64) -> String {
    let time = format!("{}:{:02}:{:02}", seconds / 3600 % 24, seconds / 60 % 60, seconds % 60);
    if seconds < 86_400 { time } else { format!("{}d {time}", seconds / 86_400) }
}

fn span(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / 60),
        7200..172_800 => format!("{:.1} h", seconds as f64 / 3600.0),
        _ => format!("{:.1} days", seconds as f64 / 86_400.0),
    }
}
