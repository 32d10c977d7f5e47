//! `cargo xtask test`: the checks that must pass, in two tiers.

use std::path::PathBuf;
use std::process::Command;
use std::sync::mpsc;
use std::thread::{self, ScopedJoinHandle};
use std::time::Duration;

use anyhow::Result;

use crate::programs::Program;
use crate::steps::{Outcome, conclude};
use crate::tiers::Tier;
use crate::{
    check, command, deny, free_cores, guests, package, page_scripts, paths, programs, setup,
    skipped,
};

/// The packages of a full run. Every `cargo` of the run gets the same: with the features of fewer, it would
/// compile half of the dependencies and the node again.
const EVERYTHING: [&str; 1] = ["--workspace"];

/// The targets that are compiled first: the node, and the tests of whole nodes, which then run beside the rest of the build.
const FIRST_TARGETS: [&str; 6] = ["--bin", "wattle", "--test", "attacks", "--test", "nodes"];

/// Packages without default features, whose tests are compiled only with the feature that they cover.
const WITHOUT_DEFAULT_FEATURES: [&str; 3] =
    ["wattle-node-backends", "wattle-node-daemon", "wattle-node-providers"];

/// Options of `cargo xtask test`.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// Also check packaging, other languages, external servers and the build without features
    #[arg(long, conflicts_with = "args")]
    all: bool,
    /// Skip the guest that needs a C compiler, and the tests that use it
    #[arg(long)]
    without_c: bool,
    /// Run only the selected tests; passed on to `cargo test --workspace`
    #[arg(last = true)]
    args: Vec<String>,
}

/// Prepares, tests, and counts the skipped tests. With arguments, runs only the tests that they choose.
pub(crate) fn run(options: &Options) -> Result<()> {
    setup::system_packages();
    skipped::start()?;
    let guests = guests::Options::without_c(options.without_c);
    let tested = if options.args.is_empty() {
        everything(&guests, if options.all { Tier::All } else { Tier::EveryChange })
    } else {
        setup::downloads();
        guests::run(&guests).and_then(|()| chosen(&options.args))
    };
    let counted = skipped::finish();
    tested.and(counted)
}

/// Compiles and runs every step, also after one has failed.
///
/// The run is bound by the processor, so it has two lanes. One runs the steps that mostly wait and have deadlines. The other
/// fills the rest of the processor at a low priority, with the compiler and the tests that compute. On a busy machine nothing
/// is left to fill, so the lanes run in turn.
fn everything(guests: &guests::Options, tier: Tier) -> Result<()> {
    free_cores::measure();
    let (whole_nodes, mut outcomes) = prepare(guests);
    let Some(whole_nodes) = whole_nodes else { return conclude(outcomes) };
    let (send_waiting, more_waiting) = mpsc::channel();
    let started = whole_nodes.clone();
    let computing = move || compute(&started, tier, send_waiting);
    let waiting = move || {
        let mut outcomes = programs::run(whole_nodes, tier);
        outcomes.extend(more_waiting.into_iter().flat_map(|more| programs::run(more, tier)));
        outcomes.push(Outcome::of("the demo", demo));
        outcomes
    };

    if free_cores::are_scarce() {
        outcomes.extend(computing());
        outcomes.extend(waiting());
    } else {
        thread::scope(|scope| {
            let computing = scope.spawn(computing);
            outcomes.extend(waiting());
            outcomes.extend(joined(computing));
        });
    }
    conclude(outcomes)
}

/// Builds the node, the guests and the tests of whole nodes, and downloads what tests use. Returns those tests, if they can
/// run.
fn prepare(guests: &guests::Options) -> (Option<Vec<Program>>, Vec<Outcome>) {
    thread::scope(|scope| {
        let guests = scope.spawn(|| Outcome::of("compiling the guests", || guests::run(guests)));
        let downloads = scope.spawn(|| {
            Outcome::of("downloads, and the types of the dashboard", || {
                setup::downloads();
                page_scripts::check()
            })
        });
        let (programs, compiled) = Outcome::with_value("compiling the node", || {
            let targets = [EVERYTHING.as_slice(), &FIRST_TARGETS].concat();
            programs::build(command::cargo_for_tests(), &targets)
        });

        let outcomes = vec![compiled, joined(guests), joined(downloads)];
        (programs.filter(|_| !outcomes.iter().any(Outcome::has_failed)), outcomes)
    })
}

/// The lane that computes. It compiles the test programs that have not `started`, and sends those that mostly wait to the
/// other lane.
fn compute(started: &[Program], tier: Tier, waiting: mpsc::Sender<Vec<Program>>) -> Vec<Outcome> {
    let (programs, compiled) = Outcome::with_value("compiling the other tests", || {
        let targets = [EVERYTHING.as_slice(), &["--all-targets"]].concat();
        let mut cargo = command::at_low_priority(&command::cargo_for_tests());
        // Read by tests/xtask/rustc. A run of selected tests writes the cache for those.
        cargo.env("WATTLE_NO_INCREMENTAL_CACHE", "1");
        programs::build(cargo, &targets)
    });
    let mut outcomes = vec![compiled];
    let Some(mut programs) = programs else { return outcomes };
    programs.retain(|program| !started.contains(program));
    let (mostly_waiting, computing) = programs.into_iter().partition(Program::mostly_waits);
    // A send fails only if the other lane has panicked, which ends the run.
    let _ = waiting.send(mostly_waiting);
    drop(waiting);
    thread::scope(|scope| {
        let tests = scope.spawn(|| programs::run(computing, tier));
        if tier == Tier::All {
            outcomes
                .push(Outcome::of("checking the build without features", check_without_features));
            outcomes.push(Outcome::of("packaging", || package::test(&binary())));
        }
        outcomes.push(Outcome::of("the manual", crate::manual::run));
        outcomes.push(Outcome::of("the SDKs", crate::sdk::run));
        outcomes.push(Outcome::of("examples in the documentation", doc_tests));
        outcomes.push(Outcome::of("linting the guests", check::lint_guests));
        outcomes.push(Outcome::of("cargo deny", dependencies));
        outcomes.extend(joined(tests));
    });
    outcomes
}

fn joined<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn binary() -> PathBuf {
    paths::target().join("debug/wattle")
}

/// Type-checks the build for small machines. It also lacks the features that dev-dependencies turn on.
fn check_without_features() -> Result<()> {
    let mut cargo = command::cargo_for_tests();
    // Read by tests/xtask/rustc.
    cargo.env("WATTLE_QUICK_BUILD", "1");
    cargo.args(["check", "--package", "wattle-node", "--no-default-features"]);
    command::run(&mut command::at_low_priority(&cargo))
}

/// Runs the tests that these arguments of `cargo test` choose.
fn chosen(args: &[String]) -> Result<()> {
    // `--test` names its program, and the whole workspace has the features of a full run, whose build is then reused.
    let args = &if args.iter().any(|arg| arg == "--test") {
        without_packages(args)
    } else {
        args.to_vec()
    };
    let named = args.windows(2).filter_map(|pair| match pair {
        [flag, name] if flag == "-p" || flag == "--package" => Some(name.as_str()),
        _ => None,
    });
    let packages: Vec<&str> = named.collect();
    let is_all_of_them = args.len() == 2 * packages.len();
    // The simulator needs optimised code. Everything else compiles faster without it.
    let simulates = packages.is_empty() || packages.contains(&"wattle-sim");
    let cargo = if simulates { command::cargo_for_tests } else { command::cargo };
    // Whole-node tests start the binary, a dependency that cargo does not know about.
    if packages.is_empty() || packages.contains(&"wattle-tests") {
        build_node()?;
    }
    let needs_features = packages.iter().any(|name| WITHOUT_DEFAULT_FEATURES.contains(name))
        && !args.iter().any(|arg| arg.starts_with("--") && arg.contains("features"));
    let features = needs_features.then_some("--all-features");
    if is_all_of_them {
        free_cores::measure();
        let named = packages.iter().flat_map(|package| ["-p", package]);
        let what: Vec<&str> = ["--tests"].into_iter().chain(features).chain(named).collect();
        return conclude(programs::run_few(programs::build(cargo(), &what)?));
    }
    let mut cargo = cargo();
    cargo.arg("test");
    // Cargo ignores `-p` when `--workspace` is given.
    if packages.is_empty() {
        cargo.arg("--workspace");
    }
    command::run(skipped::collect(cargo.args(features).args(args)))
}

/// `args` without each `-p` and its value.
fn without_packages(args: &[String]) -> Vec<String> {
    let mut rest = Vec::new();
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        if arg == "-p" || arg == "--package" {
            args.next();
        } else {
            rest.push(arg.clone());
        }
    }
    rest
}

/// Builds the `wattle` that tests start.
pub(crate) fn build_node() -> Result<()> {
    let mut cargo = command::cargo_for_tests();
    cargo.args(["build", "--profile", "test", "--bin", "wattle"]).args(EVERYTHING);
    // Without a test among the targets, dependencies lack the features of a full run, and would be compiled again.
    command::run(cargo.args(["--test", "nodes"]))
}

/// Runs each scenario of the simulator's library at its full size.
pub(crate) fn library() -> Result<()> {
    let mut cargo = command::cargo_for_tests();
    cargo.args([
        "test",
        "-p",
        "wattle-sim",
        "--test",
        "simulation",
        "--",
        "every_scenario_of_the_library",
        "switch_only_within_their_windows",
    ]);
    command::run(cargo.env("WATTLE_FULL_SIZE", "1"))
}

fn doc_tests() -> Result<()> {
    let mut cargo = command::at_low_priority(&command::cargo_for_tests());
    command::run(cargo.args(["test", "--doc"]).args(EVERYTHING))
}

fn dependencies() -> Result<()> {
    match deny::program() {
        Ok(program) => deny::run(program, deny::OFFLINE),
        Err(error) => skipped::left_out("licences and sources", &format!("{error:#}")),
    }
}

/// Timeout of the demo. It takes seconds, and each of its steps has a shorter timeout.
const DEMO: Duration = Duration::from_secs(600);

/// Runs the demo, with the tests' build of the node.
fn demo() -> Result<()> {
    command::run_within(DEMO, Command::new(binary()).arg("demo"))
}
