//! Updates of a real component that are judged by the requests at a shop. `cargo xtask updates` runs more seeds.

use std::ops::{Range, RangeInclusive};

use rand::RngExt as _;
use wattle_sim::rng::Seeded;

use super::*;

/// The second at which the update is declared.
const UPDATE: u64 = 60;

/// The seconds after a rollback at which the version gets its second trial.
const SECOND_TRIAL: u64 = 600;

/// The till asks the ERP for each request. A version that may not reach it fails them all.
const APP: &str = r#"
per = "cell"
[provider.web]
contract = "wasi:http/outgoing-handler"
hosts = ["erp.example"]
[[link]]
from = "courier"
contract = "wasi:http/outgoing-handler"
to = "web"
[[http]]
component = "courier"
"#;

const BAD: &str = r#"change.provider.web.hosts = ["misspelt.example"]"#;
const GOOD: &str = r#"change.component.courier.config.version = "2""#;

fn seeds() -> RangeInclusive<u64> {
    let Ok(chosen) = std::env::var("WATTLE_MODEL_SEEDS") else { return 1..=1 };
    let (first, last) = chosen.split_once('-').unwrap_or((&chosen, &chosen));
    first.parse().unwrap()..=last.parse().unwrap()
}

/// Requests at this interval, in these seconds.
fn requests(every: &str, seconds: Range<u64>) -> String {
    format!(
        "[[request]]\non = 'till'\npath = '/erp.example/stock'\nevery = '{every}'\nstart = '{}s'\nuntil = '{}s'\n",
        seconds.start, seconds.end
    )
}

fn outage(seconds: Range<u64>) -> String {
    let length = seconds.end - seconds.start;
    format!("[[fault]]\nat = '{}s'\nfor = '{length}s'\nrefuse = 'erp.example'\n", seconds.start)
}

/// An office and a shop with two tills, in which the app gets this `change`. Returns the standing failure of the update,
/// and whether any request has failed.
fn play(
    seed: u64,
    code: &mut Option<Code>,
    (change, minutes): (&str, u64),
    trade: &str,
) -> (Option<String>, bool) {
    let text = format!(
        "name = 'shop'\nrun = '{minutes}min'\nseed = {seed}\nmesh.gossip = 'stand-in'\n\
         [[nodes]]\ngroup = 'office'\nlabels = {{ cell = 'hq' }}\n\
         [[nodes]]\ngroup = 'till'\ncount = 2\nlabels = {{ cell = 'north', at = 'courier' }}\n\
         [[app]]\nmanifest = 'm'\non = 'office'\n\
         [[app]]\nmanifest = 'm'\non = 'office'\nat = '{UPDATE}s'\n{change}\n\
         [outside.'erp.example']\nbody = '12'\n{trade}"
    );
    let manifest = manifest(&["courier"], APP);
    let scenario = Scenario::parse("s.toml", &text, &|_| Ok(("m.toml".into(), manifest.clone())));
    let scenario = scenario.unwrap_or_else(|error| panic!("{error}"));
    let code = Some(code.get_or_insert_with(|| Code::load(&scenario).unwrap()).clone());

    let outcome = run(&scenario, &Options { code, ..Options::default() }, |_| {});
    assert!(outcome.is_good(), "{:?}", outcome.first_breach());
    let mut work = outcome.verdict.work.iter().filter(|work| work.name.starts_with("request"));
    let has_failures = work.any(|work| work.succeeded < work.tried);
    (outcome.failed_updates.get("a").cloned(), has_failures)
}

#[track_caller]
fn assert_is_final((failure, _): (Option<String>, bool)) {
    assert!(failure.as_ref().is_some_and(|why| why.contains("in the second trial")), "{failure:?}");
}

#[test]
fn every_bad_update_is_rolled_back_at_one_request_a_minute() {
    let mut code = None;
    for seed in seeds() {
        println!("seed {seed}");
        // The shop may open before the update or after it.
        let opens = Seeded::new(seed).random_range(20..300);
        assert_is_final(play(seed, &mut code, (BAD, 40), &requests("1min", opens..2300)));
    }
}

#[test]
fn every_bad_update_is_rolled_back_at_a_hundred_requests_a_second() {
    let mut code = None;
    for seed in seeds() {
        println!("seed {seed}");
        // The ten minutes between the two trials have no requests, which would only take time to simulate.
        let opens = Seeded::new(seed).random_range(UPDATE - 5..UPDATE + 10);
        let first = opens.max(UPDATE);
        let second = first + SECOND_TRIAL;
        let trade = requests("10ms", opens..first + 10) + &requests("10ms", second..second + 18);
        assert_is_final(play(seed, &mut code, (BAD, 14), &trade));
    }
}

#[test]
fn no_good_update_stays_rolled_back_after_an_outage_at_one_request_a_minute() {
    let mut code = None;
    for seed in seeds() {
        println!("seed {seed}");
        let mut rng = Seeded::new(seed);
        let start = rng.random_range(20..300);
        let trade = requests("1min", 20..2900) + &outage(start..start + rng.random_range(180..900));
        assert_eq!(play(seed, &mut code, (GOOD, 50), &trade), (None, true));
    }
}

#[test]
fn no_good_update_stays_rolled_back_after_an_outage_at_a_hundred_requests_a_second() {
    let mut code = None;
    for seed in seeds() {
        println!("seed {seed}");
        // The outage begins around the first requests, and may end at any moment of a rollback.
        let mut rng = Seeded::new(seed);
        let opens = rng.random_range(UPDATE - 3..UPDATE + 5);
        let start = opens - 2 + rng.random_range(0..4);
        let end = start + rng.random_range(4..14);
        let trade = requests("10ms", opens..end + 6) + &outage(start..end);
        assert_eq!(play(seed, &mut code, (GOOD, 14), &trade), (None, true));
    }
}
