//! What it costs to trace one request of a hundred.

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

pub(crate) async fn measure(options: &Options, report: &mut Report) -> Result<()> {
    eprintln!("telemetry");
    let collector = format!("http://{}", collector().await?);
    let (one, other) = (Site::new()?, Site::new()?);
    let flags = ["--http", "127.0.0.1:0", "--otlp", &collector, "--trace-sample", "1%"];
    let (traced, plain) = (one.start_with("a", &flags).await?, other.start("a", true).await?);
    let (traced, plain) =
        (hello::served(&one, &traced).await?, hello::served(&other, &plain).await?);
    // Many short rounds: the difference is smaller than what a machine does by itself within seconds.
    let (rounds, time) =
        options.pick((60, Duration::from_millis(300)), (2, Duration::from_millis(100)));
    let [mut ours, mut theirs, mut ratios] = [const { Vec::new() }; 3];
    for _ in 0..rounds {
        let on = load::put(traced, CONNECTIONS, time).await?.rate;
        let off = load::put(plain, CONNECTIONS, time).await?.rate;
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
    Ok(())
}

/// One that takes everything, and keeps nothing.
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
