//! Replicated stores on three nodes, compared with etcd, with JetStream, and with stores that are not replicated.

mod backlog;
mod copy;
pub(crate) mod etcd;
mod idle;
mod jetstream;
mod merge;
mod pipeline;
pub(crate) mod trio;

use anyhow::Result;

use self::etcd::Etcd;
use self::jetstream::JetStreamKv;
use self::trio::Trio;
use crate::commands::Options;
use crate::report::{Comparison, Report, Target};
use crate::statistics::median;
use crate::timed::{Timed, compared, in_turns};

pub(crate) const ROWS: [&str; 5] = ["replicas", "merge", "idle-stores", "new-replica", "backlog"];

const NEWS: &str = "[provider.news]\ncontract = \"wattle:messaging\"\nsubjects = [\"bench.>\"]\n";

pub(crate) async fn measure(options: &Options, report: &mut Report) -> Result<()> {
    if options.wants("replicas") {
        eprintln!("replicated stores");
        let (mut trio, mut etcd) = (Trio::start().await?, Etcd::start().await?);
        beside_etcd(options, report, &trio, etcd.as_ref()).await?;
        beside_jetstream(options, report, &trio).await?;
        beside_unreplicated(options, report, &trio).await?;
        failover(options, report, &mut trio, etcd.as_mut()).await?;
    }
    if options.wants("merge") {
        merge::measure(options, report).await?;
    }
    if options.wants("idle-stores") {
        idle::measure(options, report).await?;
    }
    if options.wants("new-replica") {
        copy::measure(options, report).await?;
    }
    if options.wants("backlog") {
        backlog::measure(options, report).await?;
    }
    Ok(())
}

async fn beside_etcd(
    options: &Options,
    report: &mut Report,
    trio: &Trio,
    etcd: Option<&Etcd>,
) -> Result<()> {
    for (what, operation, tasks, times, target) in [
        (
            "3 replicas: writes per second, 64 at once (etcd)",
            "write",
            64,
            100,
            Target::AtLeast(1.5),
        ),
        ("3 replicas: one write, p50 (etcd)", "write", 1, 200, Target::AtMost(1.0)),
        ("3 replicas: one linearizable read, p50 (etcd)", "read", 1, 500, Target::AtMost(1.0)),
    ] {
        let times = options.pick(times, times / 10);
        let ours = async || trio.keys("majority", operation, tasks, times).await;
        let theirs = async || etcd.map(|etcd| etcd.repeat(operation, tasks, times)).transpose();
        let rounds = in_turns(options.pick(5, 1), ours, theirs).await?;
        report.compare(compared(what, &rounds, target, etcd::MISSING));
    }
    Ok(())
}

async fn beside_jetstream(options: &Options, report: &mut Report, trio: &Trio) -> Result<()> {
    let (bucket, times) = (JetStreamKv::start().await?, options.pick(40, 4));
    let ours = async || trio.keys("majority", "write", 64, times).await;
    let theirs = async || match &bucket {
        Some(bucket) => bucket.write(64, times).await.map(Some),
        None => Ok(None),
    };
    let rounds = in_turns(options.pick(3, 1), ours, theirs).await?;
    let what = "3 replicas: writes per second, 64 at once (JetStream KV)";
    report.compare(compared(what, &rounds, Target::AtLeast(2.0), jetstream::MISSING));
    Ok(())
}

async fn beside_unreplicated(options: &Options, report: &mut Report, trio: &Trio) -> Result<()> {
    let (rounds, times) = (options.pick(3, 1), options.pick(15, 2));
    for (what, statements) in [
        ("3 replicas: SQL transactions of one statement per second, 64 at once (1 replica)", 1),
        ("3 replicas: SQL transactions of `begin`, two statements and `commit`, the same", 2),
    ] {
        let transact = async |component| {
            Timed::calls(&trio.client, component, "transact", 64, |_| {
                format!("{statements}, {times}")
            })
            .await
        };
        let ours = async || transact("bench/majority").await;
        let both = in_turns(rounds, ours, async || transact("bench/single").await.map(Some));
        report.compare(compared(what, &both.await?, Target::AtLeast(0.5), ""));
    }
    let times = options.pick(5_000, 500);
    let ours = async || trio.keys("each-side", "read", 1, times).await;
    let both = in_turns(options.pick(9, 1), ours, async || {
        trio.keys("near", "read", 1, times).await.map(Some)
    });
    let what = "read from an `each-side` store, p50 (an unreplicated store on the same node)";
    report.compare(compared(what, &both.await?, Target::AtMost(1.2), ""));
    Ok(())
}

async fn failover(
    options: &Options,
    report: &mut Report,
    trio: &mut Trio,
    mut etcd: Option<&mut Etcd>,
) -> Result<()> {
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    for _ in 0..options.pick(3, 1) {
        ours.push(trio.kill_leader().await?.as_secs_f64());
        if let Some(etcd) = &mut etcd {
            theirs.push(etcd.kill_leader().await?.as_secs_f64());
        }
    }
    report.compare(Comparison {
        what: "leader killed: until a write succeeds (etcd)",
        ours: format!("{:.2} s", median(&ours)),
        theirs: etcd.map_or_else(|| etcd::MISSING.into(), |_| format!("{:.2} s", median(&theirs))),
        found: Some(median(&ours)),
        target: Target::Below(1.5, "s"),
    });
    let (failed, written) = trio.stop_leader().await?;
    let text = format!("{failed}, beside {written} that succeeded");
    report.check(
        "leader stopped gracefully: failed writes",
        text,
        failed as f64,
        Target::Below(0.0, "writes"),
    );
    Ok(())
}

/// The manifest of a `bench-client` on the node `role`, with its key-value store and its database.
fn client(name: &str, role: &str, store: &str, database: &str) -> String {
    format!(
        "[component.{name}]\nwasm = \"bench_client.wasm\"\non = {{ role = \"{role}\" }}\n\
         limits = {{ reuse = 1000 }}\nuses = [\"{store}\", \"{database}\", \"news\"]\n"
    )
}

/// The manifest of a provider.
fn provider(name: &str, contract: &str, settings: &str) -> String {
    format!("[provider.{name}]\ncontract = \"{contract}\"\n{settings}\n")
}
