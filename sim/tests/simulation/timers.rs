//! What both sides of a partition do about timers is the app's choice.

use std::path::Path;

use wattle_sim::{Options, Scenario, run};

#[test]
fn each_side_runs_a_timer_or_only_the_one_with_most_nodes() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios/timers.toml");
    let outcome = run(&Scenario::load(&path).unwrap(), &Options::default(), |_| {});
    assert!(outcome.is_good(), "{:#?}", outcome.first_breach());
    let [stock, payment] = ["books/stock", "books/payment"].map(|timer| &outcome.timers[timer]);
    let sum = |timer: &std::collections::BTreeMap<String, u64>| timer.values().sum::<u64>();
    // Twenty minutes, of which ten with two sides, and one minute more for what was under way when they began.
    assert!((17..=20).contains(&sum(payment)), "{payment:?}");
    assert!((27..=32).contains(&sum(stock)), "{stock:?}");
}
