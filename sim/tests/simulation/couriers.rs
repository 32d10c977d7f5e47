//! Offline sites, which only their couriers reach.

use std::path::Path;

use wattle_sim::{Options, Scenario, report, run};

fn ship() -> Scenario {
    Scenario::load(&Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios/courier.toml")).unwrap()
}

#[test]
fn a_courier_carries_updates_verdicts_and_messages_although_a_stick_is_lost() {
    let scenario = ship();
    let outcome = run(&scenario, &Options::default(), |_| {});
    assert!(outcome.is_good(), "{:#?}", outcome.first_breach());
    let lost: Vec<_> = outcome.journeys.iter().filter(|one| !one.is_taken()).collect();
    assert!(matches!(lost[..], [one] if one.outcome == "lost"), "{lost:#?}");
    assert!(outcome.counts.handled > 200 && outcome.counts.answered > 100, "{:?}", outcome.counts);
    assert!(outcome.journeys.iter().any(|one| one.contents.contains("changes of stores")));
    assert!(outcome.failed_updates.contains_key("shop"));
    let page = report::html(&scenario, &outcome);
    assert!(page.contains("Bundles over time") && page.contains("<td>lost</td>"));

    // Messages are handled only when a bundle arrives.
    let handled =
        |seconds| outcome.samples.iter().find(|it| it.at_seconds >= seconds).unwrap().handled;
    assert_eq!(handled(12 * 60), handled(15 * 60));
    assert!(handled(17 * 60) > handled(15 * 60) + 30);
}

#[test]
fn without_trips_nothing_crosses_and_the_oracles_report_it() {
    let mut scenario = ship();
    scenario.couriers[0].every = scenario.run;
    let outcome = run(&scenario, &Options::default(), |_| {});
    let broken = outcome.verdicts.iter().filter(|verdict| !verdict.breaches.is_empty());
    let broken: Vec<&str> = broken.map(|verdict| verdict.oracle).collect();
    assert!(broken.contains(&"converge") && broken.contains(&"messages-kept"), "{broken:?}");
}
