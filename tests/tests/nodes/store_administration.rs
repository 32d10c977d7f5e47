//! Seeded schedules of administration and faults for a replicated store, on four real nodes. `cargo xtask faults` runs
//! many more of them than this test does by default.
//!
//! - Every acknowledged write is in the serving store, or in a copy that `wattle store ls` names, unless an operator has
//!   deleted it or every disk that had it was destroyed.
//! - No write of a deleted store is in its successor.
//! - After each step the store serves and settles, with no other help than the commands that Wattle advises.

mod audit;
mod client;
mod cluster;
mod recovery;
mod run;
mod schedule;

use wattle_tests::requirement::{block_devices, programs};
use wattle_tests::seeds;

use self::run::Run;
use self::schedule::Schedule;

/// Number of steps after which a schedule ends, unless `WATTLE_TEST_SEEDS` names the seeds.
const SHORT_LENGTH: usize = 4;

#[test]
fn no_schedule_loses_a_write_revives_a_deleted_one_or_ends_stuck() {
    let test = "no_schedule_loses_a_write_revives_a_deleted_one_or_ends_stuck";
    if !block_devices(test) || !programs(test, &["fsfreeze"]) {
        return;
    }

    seeds::run_each(1..=3, 3, |seed| {
        let mut schedule = Schedule::draw(seed);
        if !seeds::are_given() {
            schedule.turns.truncate(SHORT_LENGTH);
        }
        seeds::block_on(Box::pin(Run::play(schedule)));
    });
}
