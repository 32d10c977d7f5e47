//! Measures link resolution: lookup time, build time and memory of a table with 10,000 links,
//! spread over 1,000 components or all on one.
//!
//! `cargo bench -p wattle-mesh-net --bench links`. Fails if the median lookup of ten rounds takes
//! more than 2 µs.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a measurement")]

use std::hint::black_box;
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use wattle_contracts::id::{ComponentId, ContractId, NodeId};
use wattle_contracts::record::{App, Hlc, Link, LinkKey, LinkOptions, LinkSpec, Version};
use wattle_mesh_core::links::Links;

const LIMIT: Duration = Duration::from_micros(2);
const LINKS: usize = 10_000;
const LOOKUPS: usize = 100_000;
const ROUNDS: usize = 10;

fn main() -> ExitCode {
    let alone = std::env::args().nth(1).and_then(|components| components.parse().ok());
    let reached = match alone {
        Some(components) => measure(components),
        // One process each: memory freed by the first run would hide the usage of the second.
        None => [1000, 1].into_iter().all(|components: usize| {
            let mut command = Command::new(std::env::current_exe().unwrap());
            command.arg(components.to_string()).status().unwrap().success()
        }),
    };
    if reached { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn measure(components: usize) -> bool {
    let (apps, records) = declared(components);
    let version =
        Version { at: Hlc { millis: 1, counter: 0 }, writer: NodeId::from_bytes([1; 32]) };
    let before = resident_kib();
    let begun = Instant::now();
    let links = Links::new(
        apps.iter().map(|app| (app, version)),
        records.iter().map(|(key, link)| (key, link, version)),
    );
    let built = begun.elapsed();
    let memory = resident_kib().saturating_sub(before);
    assert_eq!(links.len(), LINKS);

    let wanted = wanted(components);
    let mut rounds: Vec<Duration> = (0..ROUNDS).map(|_| round(&links, &wanted)).collect();
    rounds.sort();
    let (median, worst) = (rounds[ROUNDS / 2], rounds[ROUNDS - 1]);
    println!(
        "{LINKS} links of {components} components: a lookup takes {median:?} (the slowest of {ROUNDS} rounds: \
         {worst:?}; the limit is {LIMIT:?}); the table was built in {built:?} and holds about \
         {memory} KiB"
    );
    median <= LIMIT
}

/// The mean time of many lookups, in an order that defeats caches.
fn round(links: &Links, wanted: &[(ComponentId, ContractId)]) -> Duration {
    let begun = Instant::now();
    for (from, contract) in wanted {
        let import = links.get(black_box(from), black_box(contract));
        assert!(black_box(import).is_some());
    }
    begun.elapsed() / u32::try_from(wanted.len()).unwrap()
}

/// Ten components per app. Every tenth link is an override record instead of part of the app, so
/// the table holds `LINKS` in total.
fn declared(components: usize) -> (Vec<App>, Vec<(LinkKey, Link)>) {
    let mut apps: Vec<App> = (0..components.div_ceil(10))
        .map(|app| App::new(format!("app-{app}").parse().unwrap()))
        .collect();
    let mut records = Vec::new();
    for number in 0..LINKS {
        let (component, import) = (number % components, number / components);
        let from = name(component);
        let contract: ContractId = format!("example:package-{import}/api").parse().unwrap();
        let to = format!("target-{}", number % 7);
        if number % 10 == 0 {
            let key = LinkKey {
                from: from.clone(),
                contract: contract.clone(),
                name: Default::default(),
            };
            let to = format!("other/{to}").parse().unwrap();
            records.push((key, Link { to, options: LinkOptions::default() }));
        }
        apps[component / 10].links.push(LinkSpec {
            from: from.name,
            contract,
            name: Default::default(),
            to: to.parse().unwrap(),
            options: LinkOptions::default(),
        });
    }
    (apps, records)
}

fn name(component: usize) -> ComponentId {
    format!("app-{}/component-{component}", component / 10).parse().unwrap()
}

/// The imports to look up, each with the version that the component was built against.
fn wanted(components: usize) -> Vec<(ComponentId, ContractId)> {
    let mut random = SmallRng::seed_from_u64(7);
    let one = |_| {
        let component = random.random_range(0..components);
        let import = random.random_range(0..LINKS / components);
        let contract = format!("example:package-{import}/api@0.1.{}", import % 5);
        (name(component), contract.parse().unwrap())
    };
    (0..LOOKUPS).map(one).collect()
}

/// The resident memory of this process (proc(5)), in KiB.
fn resident_kib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    line.and_then(|rest| rest.split_whitespace().next()?.parse().ok()).unwrap_or(0)
}
