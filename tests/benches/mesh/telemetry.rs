//! Measures the cost of tracing one request in a hundred.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Empty};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;

use crate::commands::Options;
use crate::hello::{self, CONNECTIONS};
use crate::load;
use crate::node::Site;
use crate::report::{Comparison, Report, Target};
use crate::statistics::{grouped, median};

const TURN: Duration = Duration::from_millis(100);

pub(crate) async fn measure(options: &Options, report: &mut Report) -> Result<()> {
    eprintln!("telemetry");
    let collector = format!("http://{}", collector().await?);
    let flags = ["--otlp", &collector, "--trace-sample", "1%"];
    // The noise between identical processes, and over time, exceeds the effect. So use many pairs, each in
    // short turns.
    let (pairs, turns) = options.pick((24, 12), (1, 2));
    let [mut ours, mut theirs, mut ratios] = [const { Vec::new() }; 3];
    for pair in 0..pairs {
        // Alternate which one starts first.
        let (on, off) = if pair % 2 == 0 {
            rates([&flags, &[]], turns).await.map(|[on, off]| (on, off))?
        } else {
            rates([&[], &flags], turns).await.map(|[off, on]| (on, off))?
        };
        ours.push(on);
        theirs.push(off);
        ratios.push(on / off);
    }
    report.compare(Comparison {
        what: "HTTP hello, 1 % traced to a collector, requests per second (no telemetry)",
        ours: grouped(median(&ours)),
        theirs: grouped(median(&theirs)),
        found: Some(median(&ratios)),
        target: Target::AtLeast(0.98),
    });
    ratios.sort_by(f64::total_cmp);
    if let (Some(low), Some(high)) = (ratios.get(pairs / 4), ratios.get(pairs * 3 / 4)) {
        report.print(
            "1 % traced, the middle half of the pairs of nodes",
            format!("{low:.3}x to {high:.3}x"),
        );
    }
    Ok(())
}

/// Requests per second of two new nodes with these flags.
async fn rates(flags: [&[&str]; 2], turns: u32) -> Result<[f64; 2]> {
    let mut sides = Vec::new();
    for flags in flags {
        let site = Site::new()?;
        let node = site.start_with("a", &[&["--http", "127.0.0.1:0"], flags].concat()).await?;
        sides.push((hello::served(&site, &node).await?, node, site));
    }
    let mut rates = [Vec::new(), Vec::new()];
    for _ in 0..turns {
        for ((server, ..), rates) in sides.iter().zip(&mut rates) {
            rates.push(load::put(*server, load::HELLO, CONNECTIONS, TURN).await?.rate);
        }
    }
    Ok(rates.map(|rates| median(&rates)))
}

/// Starts a collector that accepts and discards everything.
async fn collector() -> Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    let take = |request: Request<Incoming>| async {
        let _ = request.into_body().collect().await;
        Ok::<_, Infallible>(Response::new(Empty::<Bytes>::new()))
    };
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(
                http1::Builder::new().serve_connection(TokioIo::new(stream), service_fn(take)),
            );
        }
    });
    Ok(address)
}
