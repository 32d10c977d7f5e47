//! The app chooses how timers behave on each side of a partition.

use std::path::Path;

use wattle_sim::{Options, Scenario, run};

#[test]
fn each_side_runs_a_timer_or_only_the_one_with_most_nodes() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios/timers.toml");
    let outcome = run(&Scenario::load(&path).unwrap(), &Options::default(), |_| {});
    assert!(outcome.is_good(), "{:#?}", outcome.first_breach());
    let [stock, payment] = ["books/stock", "books/payment"].map(|timer| &outcome.timers[timer]);
    let sum = |timer: &std::collections::BTreeMap<String, u64>| timer.values().sum::<u64>();
    // Twenty minutes, ten of them partitioned, plus one for a run in progress when the partition began.
    assert!((17..=20).contains(&sum(payment)), "{payment:?}");
    assert!((27..=32).contains(&sum(stock)), "{stock:?}");
}
