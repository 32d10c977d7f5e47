//! Runs a seeded test with many seeds, several at a time.

use std::env;
use std::ops::RangeInclusive;
use std::sync::Mutex;
use std::thread;

/// Seeds to run, as `FIRST-LAST`.
const SEEDS: &str = "WATTLE_TEST_SEEDS";

/// Number of seeds that run at the same time.
const JOBS: &str = "WATTLE_TEST_JOBS";

/// Runs `test` with each of `seeds`, `jobs` at a time, and fails at the end if any has failed. The environment variables
/// `WATTLE_TEST_SEEDS` and `WATTLE_TEST_JOBS` override both.
pub fn run_each(seeds: RangeInclusive<u64>, jobs: usize, test: fn(u64)) {
    let seeds = env::var(SEEDS).map_or(seeds, |text| {
        let (first, last) = text.split_once('-').unwrap_or((&text, &text));
        first.parse().unwrap()..=last.parse().unwrap()
    });
    let jobs = env::var(JOBS).map_or(jobs, |jobs| jobs.parse().unwrap());
    let count = seeds.clone().count();
    let (waiting, failed) = (Mutex::new(seeds), Mutex::new(Vec::new()));
    let next = || waiting.lock().unwrap().next();
    thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| {
                while let Some(seed) = next() {
                    // On a thread of its own, so that a failure ends no other seed.
                    let thread = thread::Builder::new().name(format!("seed {seed}"));
                    let passed = thread.spawn(move || test(seed)).unwrap().join().is_ok();
                    println!("seed {seed}: {}", if passed { "passed" } else { "FAILED" });
                    failed.lock().unwrap().extend((!passed).then_some(seed));
                }
            });
        }
    });
    let failed = failed.into_inner().unwrap();
    println!("{} of {count} seeds passed", count - failed.len());
    assert!(failed.is_empty(), "these seeds failed: {failed:?}; repeat one with {SEEDS}=SEED");
}

/// Whether the environment names the seeds, as in a long run.
pub fn are_given() -> bool {
    env::var_os(SEEDS).is_some()
}

/// Runs the asynchronous part of one seed on the current thread.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future)
}

/// The pseudo-random number at `position` in the sequence of SplitMix64 (Steele, Lea, Flood, 2014).
pub(crate) fn mix(position: u64) -> u64 {
    let mut x = position.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}
