//! Features in combination: seeded sequences of updates, store moves, backups and faults on three nodes that
//! `wattle up -d` set up. `cargo xtask combine` runs many more of them than this test does by default.

mod checks;
mod run;
mod step;

use wattle_tests::clock::Clock;
use wattle_tests::requirement::networks;
use wattle_tests::seeds;

use self::run::Run;
use self::step::Sequence;

#[test]
fn exit_statuses_are_true_failed_versions_never_serve_and_no_data_is_lost() {
    let test = "exit_statuses_are_true_failed_versions_never_serve_and_no_data_is_lost";
    if !networks(test) || !Clock::is_available(test) {
        return;
    }
    seeds::run_each(1..=4, 2, |seed| seeds::block_on(Run::play(Sequence::draw(seed))));
}
