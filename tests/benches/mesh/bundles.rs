//! Bundles between an office and an offline site: their sizes, and many messages in one trip.

mod data;
mod gap;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use futures::future::try_join_all;
use hyper::Method;
use serde_json::{Value, json};

use self::gap::Gap;
use crate::commands::Options;
use crate::node::{Node, wait};
use crate::places;
use crate::report::{Report, Target};
use crate::statistics::grouped;

const APP: &str = r#"app = "bench"

[component.announcer]
wasm = "announcer.wasm"
on = { cell = "ship" }
uses = ["news"]

[component.ledger]
wasm = "ledger.wasm"
on = { cell = "hq" }
uses = ["book"]

[provider.book]
contract = "wasi:keyvalue"
on = { cell = "hq" }

[provider.news]
contract = "wattle:messaging"
subjects = ["bench.>"]

[[subscribe]]
component = "ledger"
subjects = ["bench.>"]
"#;

/// Number of records in one request, and of messages in one call.
const BATCH: u32 = 100;

/// Number of subjects. Messages are ordered within each.
const SUBJECTS: u32 = 20;

/// Number of the ledger's entries that one call reads.
const PAGE: u32 = 1000;

pub(crate) async fn measure(options: &Options, report: &mut Report) -> Result<()> {
    eprintln!("bundles");
    sizes(options.pick(10_000, 500), report).await?;
    messages(options.pick(100_000, 2000), report).await?;
    data::measure(options.pick(1024, 32), report).await
}

/// Both sides, with the app running.
async fn start() -> Result<Gap> {
    let gap = Gap::new().await?;
    gap.site.apply(&gap.office, APP, &["announcer", "ledger"])?;
    gap.trip().await?;
    gap.ship.call_when_ready("bench/announcer", "announce", "\"bench.live\", \"x\"").await?;
    Ok(gap)
}

async fn sizes(records: u32, report: &mut Report) -> Result<()> {
    let gap = start().await?;
    for batch in 0..records / BATCH {
        let value = |key| (format!("key-{key}"), format!("value {key} of {batch}"));
        let values: BTreeMap<_, _> = (0..BATCH).map(value).collect();
        let request = json!({ "values": values, "ahead": true }).to_string();
        gap.office.ask(Method::PATCH, &format!("/v1/config/other/part-{batch}"), request).await?;
    }
    let first = gap.trip().await?.0;
    let listed = gap.ship.get("/v1/config").await?;
    let arrived = listed.get("values").and_then(Value::as_array).map_or(0, Vec::len);
    ensure!(arrived == records as usize, "{arrived} of {records} records have arrived");
    let records = grouped(records.into());
    report.print(format!("a first bundle with {records} records"), bytes(first));
    // This one confirms the ship's answer.
    gap.trip().await?;
    let (there, back) = gap.trip().await?;
    let text = format!("{} there, {} back, with {records} records", bytes(there), bytes(back));
    let found = there.max(back) as f64 / 1e3;
    report.check("nothing changed", text, found, Target::Below(4.0, "kB"));

    let (old, new) = (b"not-allowed: ", b"not-granted: ");
    let mut component = places::guest("announcer")?;
    let at = component.windows(old.len()).position(|part| part == old);
    let at = at.context("the guest lacks the string to change")?;
    component.splice(at..at + old.len(), *new);
    let edited = gap.site.signed("edited");
    fs::write(&edited, &component)?;
    gap.site.sign(&edited, "announcer")?;
    gap.site.apply(&gap.office, APP, &[])?;
    let (there, back) = gap.trip().await?;
    let said = gap.ship.call("bench/announcer", "announce", "\"elsewhere\", \"x\"").await?;
    ensure!(said.contains("not-granted: "), "the ship does not run the new version: {said}");
    let size = bytes(component.len() as u64);
    let text = format!("{} there, {} back, for a file of {size}", bytes(there), bytes(back));
    let found = (there + back) as f64 / 1e3;
    report.check("one string changed in a component", text, found, Target::Below(8.0, "kB"));
    Ok(())
}

async fn messages(count: u32, report: &mut Report) -> Result<()> {
    let gap = start().await?;
    let Gap { office, ship, .. } = &gap;
    for _ in 0..count / SUBJECTS / BATCH {
        let publish = async |subject| {
            let arguments = format!("\"bench.lane-{subject}\", 100, {BATCH}");
            let said = ship.call("bench/announcer", "keep-many", &arguments).await?;
            ensure!(said.starts_with("ok("), "can't publish: {said}");
            Ok(())
        };
        try_join_all((0..SUBJECTS).map(publish)).await?;
    }
    let begun = Instant::now();
    let leg = gap.carry(ship, office).await?;
    for last in (PAGE..=count).step_by(PAGE as usize) {
        wait("the messages to be handled", async || {
            ensure!(!entries(office, last, 1).await?.is_empty(), "fewer than {last} are");
            Ok(())
        })
        .await?;
    }
    let handled = begun.elapsed();
    // Further trips must not deliver any of them again.
    gap.trip().await?;
    let after = gap.trip().await?.1;

    let (mut seen, mut last_of) = (BTreeSet::new(), BTreeMap::new());
    for first in (1..=count + 1).step_by(PAGE as usize) {
        for (sequence, subject) in entries(office, first, PAGE).await? {
            ensure!(seen.insert(sequence), "message {sequence} was handled twice");
            let previous = last_of.insert(subject, sequence);
            ensure!(previous < Some(sequence), "message {sequence} came after {previous:?}");
        }
    }
    ensure!(seen.len() == count as usize, "{} of {count} messages were handled", seen.len());
    let [pack, take, handled] = [leg.pack.time, leg.take.time, handled].map(|it| it.as_secs_f64());
    report.print(
        format!("{} waiting messages: one trip, in order, each once", grouped(count.into())),
        format!(
            "{} packed in {pack:.1} s and taken in {take:.1} s; all handled after {handled:.1} s; {} once they are confirmed",
            bytes(leg.bytes),
            bytes(after)
        ),
    );
    Ok(())
}

/// The sequence numbers and subjects of up to `count` entries of the ledger.
async fn entries(office: &Node, first: u32, count: u32) -> Result<Vec<(u64, String)>> {
    let said = office.call("bench/ledger", "entries", &format!("{first}, {count}")).await?;
    ensure!(said.starts_with("ok("), "can't read the ledger: {said}");
    let entry = |text: &str| {
        let mut words = text.split(' ');
        Some((words.next()?.parse().ok()?, words.next()?.to_owned()))
    };
    let texts = said.split('"').skip(1).step_by(2);
    texts.map(|text| entry(text).with_context(|| format!("unexpected entry `{text}`"))).collect()
}

fn bytes(count: u64) -> String {
    format!("{} bytes", grouped(count as f64))
}
