//! The handlers that a node reports as failing.

use std::time::Duration;

use proptest::prelude::*;
use wattle_contracts::id::{AppName, Labels};
use wattle_contracts::record::{Handler, HandlerKey};
use wattle_mesh_core::outcomes::{self, FailingHandlers, Outcomes, Tally};
use wattle_mesh_core::time::Time;

fn at(seconds: u64) -> Time {
    Time::since_start(Duration::from_secs(seconds))
}

fn app() -> AppName {
    "plant".parse().unwrap()
}

/// Whether `handler` is failing at the second `now`, after these samples.
fn fails(handler: &Handler, samples: &[(u64, Tally)], now: u64) -> bool {
    let mut outcomes = Outcomes::default();
    samples.iter().for_each(|(second, calls)| outcomes.add(at(*second), &app(), handler, *calls));
    !outcomes.failing(at(now)).is_empty()
}

#[test]
fn a_handler_fails_after_three_failures_and_five_seconds_until_it_succeeds() {
    let timer = Handler::Timer("poll".parse().unwrap());
    let good = Tally::of(true);
    let bad = Tally::of(false);
    let thrice = [(0, bad), (1, bad), (2, bad)];
    assert!(!fails(&timer, &thrice[..2], 1_000));
    assert!(!fails(&timer, &thrice, 4));
    assert!(fails(&timer, &thrice, 5));
    assert!(fails(&timer, &thrice, 400 * 24 * 3600));
    assert!(!fails(&timer, &[(0, bad), (1, bad), (2, good), (3, bad)], 100));
    assert!(!fails(&timer, &[(0, bad), (1, bad), (2, bad), (60, good)], 60));
}

#[test]
fn the_attempts_at_one_bad_message_do_not_fail_its_subscription() {
    let group = Handler::Subscription("sales".parse().unwrap());
    let bad = Tally::of(false);
    let again = Tally { repeats: 1, ..Tally::of(false) };
    assert!(!fails(&group, &[(0, bad), (1, again), (3, again), (7, again), (15, again)], 20));
    assert!(fails(&group, &[(0, bad), (1, again), (3, bad), (7, bad)], 20));
}

#[test]
fn only_an_outage_erases_the_usual_share_of_failures() {
    let recent = |pause: u64, calls: &str| {
        let mut outcomes = Outcomes::default();
        let handler = Handler::Calls("web".parse().unwrap());
        for (count, call) in (0..).zip(calls.chars()) {
            outcomes.add(at(count * pause), &app(), &handler, Tally::of(call == '+'));
        }
        let (_, known) = outcomes.of(&app()).next().unwrap();
        (known.recent().successes, known.recent().failures)
    };
    assert_eq!(recent(1, "++-------+--+--+--+--+"), (7, 15));
    assert_eq!(recent(1, "++------------++"), (2, 0));
    assert_eq!(recent(60, "+++---+"), (4, 3));
    assert_eq!(recent(24 * 3600, "+++---+"), (1, 0));
}

proptest! {
    #[test]
    fn an_erratic_handler_is_reported_anew_at_most_every_five_seconds_and_each_change_has_a_deadline(
        samples in prop::collection::vec((0..3u64, 0..4u64), 1..200),
    ) {
        let mut outcomes = Outcomes::default();
        let handler = Handler::Calls("web".parse().unwrap());
        let mut was_failing = false;
        let mut began = None;
        let mut deadline = Time::NEVER;
        for (second, (successes, failures)) in (0..).zip(samples) {
            let sample = Tally { successes, failures, repeats: 0 };
            outcomes.add(at(second), &app(), &handler, sample);
            let is_failing = !outcomes.failing(at(second)).is_empty();
            prop_assert!(is_failing == was_failing || sample.calls() > 0 || deadline <= at(second));
            if is_failing && !was_failing {
                prop_assert!(began.replace(second).is_none_or(|last| second >= last + 5));
            }
            (was_failing, deadline) = (is_failing, outcomes.next_deadline(at(second)));
        }
    }

    #[test]
    fn failing_handlers_travel_in_labels_that_older_nodes_hide(
        keys in prop::collection::btree_set(any::<u32>().prop_map(HandlerKey), 1..=8),
    ) {
        let (failing, mut labels): (FailingHandlers, _) = ([(app(), keys)].into(), Labels::new());
        outcomes::announce(&mut labels, &failing);
        let is_hidden = |(key, text): (&String, &String)| key.starts_with("wattle.backlog.") && !text.contains('/');
        prop_assert!(labels.iter().all(is_hidden));
        prop_assert_eq!(outcomes::take(&mut labels), failing);
        prop_assert!(labels.is_empty());
    }
}
