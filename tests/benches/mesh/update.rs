//! Measures the effect of an update on clients.

use std::fs;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::Result;
use wattle_tests::node::meet;
use wattle_tests::wait::PATIENCE;
use wattle_tests::{TestMesh, Up};

use crate::commands::Options;
use crate::hello::CONNECTIONS;
use crate::report::{Comparison, Report, Target};
use crate::statistics::{Latencies, grouped, median, micros};
use crate::{load, places};

/// The interval at which clients check whether the update is over.
const SLICE: Duration = Duration::from_millis(250);

const APP: &str = r#"app = "bench"

[component.hello]
wasm = "hello.wasm"
replicas = 2

[[http]]
component = "hello"
"#;

pub(crate) async fn measure(options: &Options, report: &mut Report) -> Result<()> {
    eprintln!("updates");
    let mesh = TestMesh::new().await;
    let [a, b] = Up::start_all(["a", "b"].map(|name| mesh.node(name).http())).await;
    meet(&[&a, &b], PATIENCE).await;
    let (gateway, manifest) = (a.http().await, mesh.write("app.toml", APP));
    let (mut during, mut at_rest) = (Latencies::default(), Latencies::default());
    let (mut seconds, mut requests) = (Vec::new(), 0);
    for version in 0..=options.pick(10, 1) {
        let built = mesh.folder().join("hello.built");
        fs::write(&built, places::guest_version("hello", version)?)?;
        mesh.publisher().sign(&built, &mesh.folder().join("hello.wasm")).await;
        if version == 0 {
            a.apply(&manifest).await.ok();
            continue;
        }
        let begun = Instant::now();
        let times = times_while(gateway, async { drop(b.apply(&manifest).await.ok()) }).await?;
        let took = begun.elapsed();
        seconds.push(took.as_secs_f64());
        requests += times.len();
        during.round(times);
        at_rest.round(times_while(gateway, tokio::time::sleep(took)).await?);
    }
    report.compare(Comparison {
        what: "HTTP hello during an update of two nodes, 32 connections, p99 (no update)",
        ours: micros(during.p99()),
        theirs: micros(at_rest.p99()),
        found: Some(during.p99() / at_rest.p99()),
        target: Target::AtMost(1.2),
    });
    // A failed request ends the measurement.
    let figure =
        format!("{:.1} s; none of {} requests failed", median(&seconds), grouped(requests as f64));
    report.print("an update of two nodes under that load", figure);
    Ok(())
}

/// The nanoseconds of each request that is made until `work` is done.
async fn times_while(gateway: SocketAddr, work: impl Future<Output = ()>) -> Result<Vec<u64>> {
    let is_done = std::cell::Cell::new(false);
    let work = async {
        work.await;
        is_done.set(true);
    };
    let clients = async {
        let mut times = Vec::new();
        while !is_done.get() {
            times.append(&mut load::put(gateway, load::HELLO, CONNECTIONS, SLICE).await?.times);
        }
        Ok(times)
    };
    tokio::join!(work, clients).1
}
