//! Every scenario of the library passes with its own seed. `WATTLE_SCENARIO=NAME` selects one, and
//! `WATTLE_SEEDS=N` runs N seeds of each. The two largest run with a tenth of their nodes, except in
//! `cargo xtask library`.

use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use wattle_sim::scenario::{LoadKind, ScheduledLoad};
use wattle_sim::{Options, RunOutcome, RunResult, Scenario, run};

fn library() -> Vec<(String, PathBuf)> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios");
    let files = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let files = files.filter(|path| path.extension().is_some_and(|ending| ending == "toml"));
    let mut named: Vec<_> =
        files.map(|path| (path.file_stem().unwrap().to_str().unwrap().to_string(), path)).collect();
    let retail = Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples/retail");
    named.push(("retail".into(), retail.join("rehearsal/scenario.toml")));
    named.sort();
    named
}

/// The scenarios with thousands of nodes, each with the count of its large group. A node has a dozen peers at either size.
const LARGE: [(&str, usize); 2] = [("growth", 1990), ("power-cut", 1000)];

fn load(name: &str, path: &Path) -> Scenario {
    let is_full_size = std::env::var_os("WATTLE_FULL_SIZE").is_some();
    let Some((_, count)) = LARGE.iter().find(|(large, _)| *large == name && !is_full_size) else {
        return Scenario::load(path).unwrap();
    };
    let text = std::fs::read_to_string(path).unwrap();
    let text = text.replace(&format!("count = {count}"), &format!("count = {}", count / 10));
    let scenario = Scenario::parse(name, &text, &|name| Err(name.into())).unwrap();
    assert!(scenario.nodes.len() < *count, "{name} has no group of {count} nodes");
    scenario
}

fn with_seed(scenario: &Scenario, seed: u64) -> RunOutcome {
    run(scenario, &Options { seed: Some(seed), ..Options::default() }, |_| {})
}

#[test]
fn every_scenario_of_the_library_holds() {
    let only = std::env::var("WATTLE_SCENARIO").unwrap_or_default();
    let seeds = std::env::var("WATTLE_SEEDS").ok().and_then(|n| n.parse().ok()).unwrap_or(1);
    let files = library();
    assert!(files.len() >= 12);
    let files = files.iter().filter(|(name, _)| name.contains(&only));
    let scenarios: Vec<_> = files.map(|(name, path)| (name, load(name, path))).collect();
    let runs: Vec<_> = scenarios
        .iter()
        .flat_map(|(name, scenario)| (0..seeds).map(move |n| (*name, scenario, scenario.seed + n)))
        .collect();
    let (next, broken) = (AtomicUsize::new(0), Mutex::new(Vec::new()));
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while let Some((name, scenario, seed)) =
                    runs.get(next.fetch_add(1, Ordering::Relaxed))
                {
                    let outcome = with_seed(scenario, *seed);
                    assert!(outcome.counts.edits > 0, "{name}: nothing was done");
                    broken.lock().unwrap().extend(reasons(name, *seed, &outcome));
                }
            });
        }
    });
    let broken = broken.into_inner().unwrap();
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

/// Describes why a run has not passed.
fn reasons(name: &str, seed: u64, outcome: &RunOutcome) -> Vec<String> {
    let all = outcome.verdict.reasons.iter().filter(|reason| reason.result != RunResult::Passed);
    all.map(|reason| format!("{name}, seed {seed}, {reason}")).collect()
}

#[test]
fn a_seed_is_a_run_and_another_seed_another_one() {
    for name in ["hostile-neighbour", "slow-disk"] {
        let (_, path) = library().into_iter().find(|(known, _)| known == name).unwrap();
        let scenario = Scenario::load(&path).unwrap();
        let trace = |seed| with_seed(&scenario, seed).trace;
        let first = trace(7);
        assert_eq!(first, trace(7));
        assert_ne!(first, trace(8));
    }
}

/// Nothing of a run depends on the thread, or on what ran before.
#[test]
fn the_trace_is_the_same_on_another_thread() {
    let text = "name = \"golden\"\nrun = \"4min\"\n[[nodes]]\ngroup = \"n\"\ncount = 4\n[[edit]]\n\
                every = \"1s\"\n[[fault]]\nat = \"60s\"\nfor = \"30s\"\ncut = \"n/0\"\n";
    let scenario = Scenario::parse("golden.toml", text, &|name| Err(name.into())).unwrap();
    let one = with_seed(&scenario, 1);
    // On another thread, where unordered collections iterate differently.
    let other = std::thread::spawn(move || with_seed(&scenario, 1)).join().unwrap();
    assert!(one.is_good());
    assert_eq!((one.trace, one.events), (other.trace, other.events));
}

#[test]
fn a_rehearsal_with_stubs_shows_the_failover_of_a_store_and_the_loss_of_its_majority() {
    let (_, path) = library().into_iter().find(|(name, _)| name == "replicated-stores").unwrap();
    let mut scenario = Scenario::load(&path).unwrap();
    // Otherwise chance decides how many of the calls begin in the south.
    let call = scenario.load.iter().position(|load| matches!(load.what, LoadKind::Call(_)));
    let call = scenario.load.remove(call.unwrap());
    let shops = ["north", "south"].map(|shop| scenario.groups[shop].clone());
    scenario.load.extend(shops.map(|on| ScheduledLoad { on, ..call.clone() }));

    for seed in 1..=3 {
        let outcome = with_seed(&scenario, seed);
        let north = &outcome.leaders["chain/numbers of cell=north"];
        assert!(north.iter().any(|leader| leader.node != north[0].node), "{north:?}");
        // The calls that have failed by a time.
        let failed = |seconds| {
            let sample = outcome.samples.iter().find(|sample| sample.at_seconds >= seconds);
            sample.map(|sample| sample.calls - sample.answered).unwrap()
        };
        assert!(failed(145) <= failed(45) + 3, "seed {seed}: {:?}", outcome.samples);
        assert!(failed(180) >= failed(145) + 4, "seed {seed}: {:?}", outcome.samples);
    }
}
