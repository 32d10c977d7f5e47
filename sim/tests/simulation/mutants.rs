//! Each oracle detects the mutant that breaks its invariant, with a known seed. Without the mutant, the same
//! scenario and seed pass.

mod calls;
mod reconciler;
mod short;

use wattle_sim::mutant::Mutant;
use wattle_sim::{Options, Scenario, run};

/// Fifteen minutes of heavy faults in a small mesh.
const ROUGH: &str = r#"
name = "Everything at once"
run = "23min"

[mesh.links]
latency = "5ms"
jitter = "10ms"
loss = "1%"

[[nodes]]
group = "east"
count = 3
labels = { site = "east" }

[[nodes]]
group = "west"
count = 2
labels = { site = "west" }

[[app]]
manifest = "shop.toml"

[component."shop/pricing"]
takes = "900ms"

[[call]]
from = "shop/web"
contract = "example:shop/pricing"
function = "quote"
every = "300ms"
deadline = "3s"

[[publish]]
subject = "orders.placed"
every = "700ms"

[[edit]]
every = "700ms"
keys = 60
deletes = "40%"

[[fault]]
at = "1min"
for = "2min"
cut = "west"

[[fault]]
at = "4min"
for = "20s"
crash = "all"
each = "25s"

[[fault]]
at = "8min"
for = "90s"
slow-disk = "east"
by = "300ms"

[[fault]]
at = "510s"
for = "15s"
crash = "east"
each = "20s"

[[fault]]
at = "11min"
for = "20s"
leave = "all"
each = "25s"

[[fault]]
at = "15min"
for = "3min"
degrade = "all"
loss = "10%"

[[fault]]
at = "19min"
for = "90s"
cut = "west/1"

[[fault]]
at = "20min"
for = "10s"
crash = "east"

[[fault]]
at = "20min"
for = "10s"
crash = "west/0"

[expect]
bytes = "60kB/s"
"#;

/// A timer that both replicas of its component may run.
const TIMER: &str = r#"
[[timer]]
component = "pricing"
every = "3min"
during_partition = "majority"
"#;

/// A new version of the web front, which the second node by rank can't start.
const UPDATE: &str = r#"
[[app]]
manifest = "next.toml"
at = "810s"
fails-on = "west/0"
"#;

/// The library's shop, with the web front in the west and prices in the east: calls must travel. It has a timer and
/// is updated.
fn rough() -> Scenario {
    let app = include_str!("../../scenarios/apps/shop.toml");
    let app = app
        .replace("wasm = \"web.wasm\"", "wasm = \"web.wasm\"\non = { site = \"west\" }")
        .replace("wasm = \"pricing.wasm\"", "wasm = \"pricing.wasm\"\non = { site = \"east\" }")
        .replace("replicas = 3", "replicas = 2")
        + TIMER;
    let next = app.replace("web.wasm", "web-2.wasm") + "\n[update]\ndeadline = \"10s\"\n";
    let text = ROUGH.to_owned() + UPDATE;
    let read = |name: &str| -> Result<(String, String), String> {
        let app = if name == "next.toml" { &next } else { &app };
        Ok((name.into(), app.clone()))
    };
    Scenario::parse("rough.toml", &text, &read).unwrap()
}

/// The first of these seeds with which `oracle` detects `mutant`, and the violation.
fn caught(mutant: Mutant, oracle: &str, seeds: impl Iterator<Item = u64>) -> Option<(u64, String)> {
    let mut scenario = short::exposing(mutant, oracle).unwrap_or_else(rough);
    // A run stops at the first violation, which must not be another oracle's.
    let others = wattle_sim::oracle::NAMES.into_iter().filter(|name| *name != oracle);
    scenario.expect.off = others.map(String::from).collect();
    let mut seeds = seeds;
    seeds.find_map(|seed| {
        let options = Options {
            seed: Some(seed),
            broken: Some(mutant),
            stop_early: true,
            ..Options::default()
        };
        let outcome = run(&scenario, &options, |_| {});
        let breach = outcome.first_breach().filter(|breach| breach.oracle == oracle)?;
        Some((seed, format!("at {} s: {}", breach.at_micros / 1_000_000, breach.text)))
    })
}

#[test]
fn correct_code_has_no_violations_and_every_invariant_is_exercised() {
    let outcome = run(&rough(), &Options::default(), |_| {});
    let breaches: Vec<_> = outcome.verdicts.iter().flat_map(|v| &v.breaches).collect();
    assert!(breaches.is_empty(), "{breaches:#?}");
    let sites = run(&short::scenario(short::SITES), &Options::default(), |_| {});
    let both = outcome.verdicts.iter().zip(&sites.verdicts);
    let idle: Vec<_> = both.filter(|(one, other)| one.checked + other.checked == 0).collect();
    assert!(idle.is_empty(), "{idle:#?}");
}

/// Each entry has a mutant, its oracle, and a seed known to expose it. Other seeds are tried after that one.
macro_rules! mutants {
    ($($name:ident: $mutant:ident, $oracle:literal, $known:literal;)*) => {
        $(
            #[test]
            fn $name() {
                let found = caught(Mutant::$mutant, $oracle, [$known].into_iter().chain(2..=8));
                let Some((seed, what)) = found else { panic!("{} found nothing", $oracle) };
                println!("{:?} is found by {} with seed {seed}: {what}", Mutant::$mutant, $oracle);
            }
        )*

        #[test]
        fn every_oracle_has_a_mutant_and_every_mutant_an_oracle() {
            let oracles: std::collections::BTreeSet<&str> = [$($oracle),*].into();
            assert_eq!(oracles, wattle_sim::oracle::NAMES.into());
            // The mutants of calls and of the reconciler have tests of their own.
            let mutants: std::collections::BTreeSet<Mutant> =
                [$(Mutant::$mutant,)* Mutant::HideFailedStarts].into_iter().chain(calls::MUTANTS).collect();
            assert_eq!(mutants, Mutant::ALL.into());
        }
    };
}

mutants! {
    records_that_are_never_compared_do_not_converge: NoReconciliation, "converge", 1;
    a_mesh_that_does_not_dial_again_does_not_converge: NoRedial, "converge", 1;
    a_record_acknowledged_before_it_is_on_disk_is_lost: SkipSync, "records-kept", 1;
    an_older_change_that_overrides_a_newer_one_is_detected: OlderWins, "records-kept", 1;
    a_node_that_forgets_tombstones_resurrects_deleted_records: ForgetTombstones, "deletes-stay", 1;
    a_message_wrongly_marked_as_handled_is_lost: LoseMessages, "messages-kept", 1;
    a_message_that_is_handled_again_is_seen: HandleAgain, "messages-once", 1;
    a_retry_that_the_link_forbids_is_detected: RepeatEverything, "calls-once", 1;
    a_call_without_a_deadline_does_not_end: NoDeadline, "deadlines", 1;
    a_side_that_waits_for_a_majority_is_seen: NeedMajority, "both-sides", 1;
    replicas_that_are_never_stopped_violate_placement: NeverStop, "placement", 1;
    treating_a_lost_ping_as_a_dead_node_is_detected: SilenceIsDeath, "no-false-death", 1;
    excessive_traffic_is_detected: Chatter, "bounds", 1;
    uncoordinated_timer_runs_are_detected: RunAlone, "timers-once", 1;
    a_node_that_does_not_roll_back_with_the_others_is_detected: NeverGoBack, "one-version", 1;
    a_site_that_keeps_a_failed_version_is_detected: NeverGoBack, "no-failed-version", 1;
    a_second_store_at_a_site_is_detected: ElectAlone, "one-per-site", 1;
}
