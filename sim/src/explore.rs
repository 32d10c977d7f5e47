//! Runs many seeds with random faults on top of a scenario's own, and shrinks a failing fault schedule to a
//! minimal one.

mod swarm;

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::PoisonError;
use std::sync::atomic::{AtomicU64, Ordering};

pub use self::swarm::swarm;
use crate::machine::Fidelity;
use crate::run::{Options, RunOutcome, run};
use crate::scenario::{Fault, Scenario};

/// The parameters of an exploration.
#[derive(Debug, Clone)]
pub struct ExplorationPlan {
    /// The first seed.
    pub first: u64,
    /// Number of seeds.
    pub seeds: u64,
    /// Number of parallel runs.
    pub jobs: usize,
    /// The compiled components of the scenario's apps, if real ones are to run.
    pub code: Option<crate::wasm::Code>,
    /// A deliberately injected bug.
    pub broken: Option<crate::mutant::Mutant>,
}

/// A seed that violates an invariant.
#[derive(Debug)]
pub struct FailingSeed {
    /// The seed.
    pub seed: u64,
    /// The outcome of the run with the remaining random faults.
    pub outcome: RunOutcome,
    /// Number of random faults before shrinking.
    pub before: usize,
    /// The positions of the remaining faults, counted from 1.
    pub kept: Vec<usize>,
    /// The remaining faults.
    pub faults: Vec<Fault>,
}

/// Runs seeds until one violates an invariant. Returns the lowest failing seed among those started, with its
/// faults shrunk. Calls `done` with the number of finished runs after each one.
pub fn explore(
    scenario: &Scenario,
    plan: &ExplorationPlan,
    done: impl Fn(u64) + Sync,
) -> Option<FailingSeed> {
    explore_faults(scenario, plan, |seed| swarm(scenario, seed), done)
}

/// Runs the first seed without random faults, and returns it unless it passes. Invariants also hold where no work gets
/// done, so exploring such a scenario would prove nothing.
pub fn failing_without_faults(scenario: &Scenario, plan: &ExplorationPlan) -> Option<FailingSeed> {
    let seed = plan.first;
    let outcome = attempt(scenario, plan, seed, Vec::new(), false);
    (!outcome.has_passed()).then(|| FailingSeed {
        seed,
        outcome,
        before: 0,
        kept: Vec::new(),
        faults: Vec::new(),
    })
}

/// Like [`explore`], but takes each seed's faults from `draw` instead of [`swarm`].
pub fn explore_faults(
    scenario: &Scenario,
    plan: &ExplorationPlan,
    draw: impl Fn(u64) -> Vec<Fault> + Sync,
    done: impl Fn(u64) + Sync,
) -> Option<FailingSeed> {
    let (next, count) = (AtomicU64::new(0), AtomicU64::new(0));
    let bad = Mutex::new(BTreeSet::new());
    let is_over = || !bad.lock().unwrap_or_else(PoisonError::into_inner).is_empty();
    std::thread::scope(|scope| {
        for _ in 0..plan.jobs.max(1) {
            scope.spawn(|| {
                loop {
                    let at = next.fetch_add(1, Ordering::Relaxed);
                    if at >= plan.seeds || is_over() {
                        return;
                    }
                    let seed = plan.first.saturating_add(at);
                    if !attempt(scenario, plan, seed, draw(seed), true).is_good() {
                        bad.lock().unwrap_or_else(PoisonError::into_inner).insert(seed);
                    }
                    done(count.fetch_add(1, Ordering::Relaxed) + 1);
                }
            });
        }
    });
    let seed = bad.into_inner().unwrap_or_else(PoisonError::into_inner).pop_first()?;
    Some(shrink(scenario, plan, seed, &draw(seed)))
}

fn attempt(
    scenario: &Scenario,
    plan: &ExplorationPlan,
    seed: u64,
    faults: Vec<Fault>,
    stop_early: bool,
) -> RunOutcome {
    let (code, broken, fidelity) = (plan.code.clone(), plan.broken, Fidelity::Pipes);
    let options = Options { seed: Some(seed), faults, code, broken, fidelity, stop_early };
    run(scenario, &options, |_| {})
}

/// Removes ever smaller parts of a schedule that are not needed for the violation (Zeller and Hildebrandt,
/// "Simplifying and Isolating Failure-Inducing Input", 2002).
fn shrink(scenario: &Scenario, plan: &ExplorationPlan, seed: u64, all: &[Fault]) -> FailingSeed {
    let take = |kept: &[usize]| -> Vec<Fault> {
        kept.iter().filter_map(|index| all.get(*index).cloned()).collect()
    };
    let breaks = |kept: &[usize]| !attempt(scenario, plan, seed, take(kept), true).is_good();
    let mut kept: Vec<usize> = (0..all.len()).collect();
    let mut part = kept.len().div_ceil(2);
    while part > 0 && !kept.is_empty() {
        let mut at = 0;
        while at < kept.len() {
            let without: Vec<usize> =
                kept.iter().take(at).chain(kept.iter().skip(at + part)).copied().collect();
            if breaks(&without) {
                kept = without;
            } else {
                at += part;
            }
        }
        part = if part == 1 { 0 } else { part.div_ceil(2) };
    }
    let faults = take(&kept);
    let outcome = attempt(scenario, plan, seed, faults.clone(), false);
    let kept = kept.into_iter().map(|index| index + 1).collect();
    FailingSeed { seed, outcome, before: all.len(), kept, faults }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU64;

    use super::*;
    use crate::mutant::Mutant;

    const SMALL: &str = "name = \"small\"\nrun = \"6min\"\n[[nodes]]\ngroup = \"node\"\ncount = 4\n\
        [[edit]]\nevery = \"1s\"\nkeys = 5\n[expect]\nconverge = \"60s\"\n";

    fn small() -> Scenario {
        Scenario::parse("small.toml", SMALL, &|name| Err(name.into())).unwrap()
    }

    #[test]
    fn a_violated_invariant_is_found_and_its_shrunk_schedule_still_violates_it() {
        let scenario = small();
        let broken = Some(Mutant::NoRedial);
        let plan = ExplorationPlan { first: 1, seeds: 40, jobs: 2, code: None, broken };
        let done = AtomicU64::new(0);
        let count = |all| _ = done.fetch_max(all, Ordering::Relaxed);
        let found = explore(&scenario, &plan, count).unwrap();
        assert!(done.into_inner() >= 1);
        assert!((1..=2).contains(&found.faults.len()), "{:?}", found.faults);
        // The printed command reproduces the run.
        let all = swarm(&scenario, found.seed);
        let faults = found.kept.iter().map(|number| all[number - 1].clone()).collect();
        let options = Options { seed: Some(found.seed), faults, broken, ..Options::default() };
        let again = run(&scenario, &options, |_| {});
        assert_eq!(again.trace, found.outcome.trace);
        assert!(!again.is_good() && !again.around.is_empty() && !again.views.is_empty());
    }

    #[test]
    fn nothing_is_found_where_nothing_is_broken() {
        let plan = ExplorationPlan { first: 1, seeds: 12, jobs: 2, code: None, broken: None };
        let found = explore(&small(), &plan, |_| {});
        assert!(found.is_none(), "{found:#?}");
    }
}
