//! HTTP through a node, compared with wasmtime's own handler in a hyper server.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Result;

use crate::commands::Options;
use crate::helper::Helper;
use crate::load;
use crate::node::{Node, Site, wait};
use crate::plain_http;
use crate::report::{Comparison, Report, Target};
use crate::statistics::{Latencies, grouped, median};
use crate::threads::Threads;

pub(crate) const CONNECTIONS: usize = 32;

const APP: &str = r#"app = "bench"

[component.hello]
wasm = "hello.wasm"

[[http]]
component = "hello"
"#;

pub(crate) async fn measure(options: &Options, report: &mut Report) -> Result<()> {
    eprintln!("HTTP hello");
    let site = Site::new()?;
    let node = site.start("a", true).await?;
    let server = served(&site, &node).await?;
    let plain = Helper::start(plain_http::SERVER, Threads::PerCore, None)?;
    let other: SocketAddr = plain.said.parse()?;

    let (rounds, time) = options.pick((6, Duration::from_secs(4)), (2, Duration::from_millis(300)));
    let [mut ours, mut theirs] = [const { Vec::new() }; 2];
    let [mut our_times, mut their_times] = [(); 2].map(|()| Latencies::default());
    for round in 0..=rounds {
        let our_load = load::put(server, load::HELLO, CONNECTIONS, time).await?;
        let their_load = load::put(other, load::HELLO, CONNECTIONS, time).await?;
        if round > 0 {
            ours.push(our_load.rate);
            theirs.push(their_load.rate);
            our_times.round(our_load.times);
            their_times.round(their_load.times);
        }
    }
    let (ours, theirs) = (median(&ours), median(&theirs));
    report.compare(Comparison {
        what: "HTTP hello, 32 connections, requests per second (wasmtime's handler in hyper)",
        ours: grouped(ours),
        theirs: grouped(theirs),
        found: Some(ours / theirs),
        target: Target::AtLeast(0.95),
    });
    report.print("HTTP hello, Wattle", our_times.text());
    report.print("HTTP hello, wasmtime's handler", their_times.text());
    Ok(())
}

/// Waits until `node` serves `hello`, and returns its address.
pub(crate) async fn served(site: &Site, node: &Node) -> Result<SocketAddr> {
    site.apply(node, APP, &["hello"])?;
    let server = node.http().await?;
    wait("the app", async || {
        load::put(server, load::HELLO, 1, Duration::from_millis(1)).await.map(drop)
    })
    .await?;
    Ok(server)
}
