//! Features in combination: seeded sequences of updates, store moves, backups and faults on three nodes that `wattle up -d`
//! set up. `cargo xtask combine` runs many more of them than this test does by default.

mod checks;
mod machine;
mod run;
mod step;

use std::ops::RangeInclusive;
use std::sync::Mutex;

use wattle_tests::clock::Clock;
use wattle_tests::requirement::networks;

use self::run::Run;
use self::step::Sequence;

/// Seeds to run, as `FIRST-LAST`.
const SEEDS: &str = "WATTLE_TEST_SEEDS";

/// Number of sequences that run at the same time.
const JOBS: &str = "WATTLE_TEST_JOBS";

fn seeds() -> RangeInclusive<u64> {
    let Ok(text) = std::env::var(SEEDS) else { return 1..=4 };
    let (first, last) = text.split_once('-').unwrap_or((&text, &text));
    first.parse().unwrap()..=last.parse().unwrap()
}

/// Runs one sequence on a thread of its own, so that a failure ends no other.
fn passes(seed: u64) -> bool {
    let run = move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(Run::play(Sequence::draw(seed)));
    };
    let thread = std::thread::Builder::new().name(format!("seed {seed}")).spawn(run).unwrap();
    thread.join().is_ok()
}

#[test]
fn exit_statuses_are_true_failed_versions_never_serve_and_no_data_is_lost() {
    let test = "exit_statuses_are_true_failed_versions_never_serve_and_no_data_is_lost";
    if !networks(test) || !Clock::is_available(test) {
        return;
    }
    let jobs = std::env::var(JOBS).map_or(2, |jobs| jobs.parse().unwrap());
    let (waiting, failed) = (Mutex::new(seeds()), Mutex::new(Vec::new()));
    let next = || waiting.lock().unwrap().next();
    std::thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| {
                while let Some(seed) = next() {
                    let passed = passes(seed);
                    println!("seed {seed}: {}", if passed { "passed" } else { "FAILED" });
                    failed.lock().unwrap().extend((!passed).then_some(seed));
                }
            });
        }
    });
    let failed = failed.into_inner().unwrap();
    let count = seeds().count();
    println!("{} of {count} sequences passed", count - failed.len());
    assert!(failed.is_empty(), "these seeds failed: {failed:?}; repeat one with {SEEDS}=SEED");
}
