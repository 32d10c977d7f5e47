//! Bodies of 1 MiB and 64 MiB to a component on another node and back, compared with NATS and plain quinn.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use http_body_util::BodyExt as _;
use wattle_tests::http::{HttpConnection, Pieces, served};

use crate::commands::Options;
use crate::nats::{self, Broker, Nats};
use crate::node::Site;
use crate::report::{Report, Target};
use crate::streams::Streams;
use crate::threads::Threads;
use crate::timed::{Timed, compared, in_turns};

const APP: &str = r#"app = "bench"

[component.streamer]
wasm = "streamer.wasm"
on = { role = "b" }

[[http]]
component = "streamer"
"#;

/// NATS limits that fit the largest payload, including the client's pending buffer.
const NATS: &str = "max_payload: 67108864\nmax_pending: 268435456\n";

const AT_LEAST_NATS: Target = Target::AtLeast(1.0);
const AT_LEAST_QUINN: Target = Target::AtLeast(0.8);

/// One workload of bodies, compared with both baselines.
struct Row {
    what: [&'static str; 2],
    /// MiB in a body.
    size: u32,
    /// Number of concurrent tasks.
    tasks: u32,
    /// Repetitions per task and round.
    times: u32,
}

const ROWS: [Row; 3] = [
    Row {
        what: [
            "bodies of 1 MiB there and back, one at a time, MiB/s (NATS)",
            "bodies of 1 MiB there and back, one at a time, MiB/s (quinn)",
        ],
        size: 1,
        tasks: 1,
        times: 64,
    },
    Row {
        what: [
            "bodies of 1 MiB there and back, 8 at once, MiB/s (NATS)",
            "bodies of 1 MiB there and back, 8 at once, MiB/s (quinn)",
        ],
        size: 1,
        tasks: 8,
        times: 16,
    },
    Row {
        what: [
            "bodies of 64 MiB there and back, one at a time, MiB/s (NATS)",
            "bodies of 64 MiB there and back, one at a time, MiB/s (quinn)",
        ],
        size: 64,
        tasks: 1,
        times: 4,
    },
];

pub(crate) async fn measure(options: &Options, report: &mut Report) -> Result<()> {
    eprintln!("bodies, two nodes");
    let site = Site::new()?;
    let (front, compute) = (site.start("a", true).await?, site.start("b", false).await?);
    front.sees(1).await?;
    compute.sees(1).await?;
    site.apply(&front, APP, &["streamer"])?;
    let gateway = front.http().await?;
    served(gateway, "bench", "/bytes/1").await;
    let broker = Broker::start(NATS).await?;
    let nats = match &broker {
        Some(broker) => Some(Nats::start(broker, Threads::PerCore).await?),
        None => None,
    };
    let streams = Streams::start().await?;

    let rounds = options.pick(6, 1);
    for Row { what: [beside_nats, beside_quinn], size, tasks, times } in ROWS {
        let times = options.pick(times, times.div_ceil(8));
        let body = Bytes::from(vec![7; (size as usize) << 20]);
        // Each MiB counts as one operation.
        let mib = |all: Duration| Timed::together(size * tasks * times, all);
        let ours = async || send(gateway, tasks, times, &body).await.map(|sent| mib(sent.all));
        let theirs = async || match &nats {
            Some(nats) => nats.in_flight(tasks, times, &body).await.map(|all| Some(mib(all))),
            None => Ok(None),
        };
        let both = in_turns(rounds, &ours, theirs).await?;
        report.compare(compared(beside_nats, &both, AT_LEAST_NATS, nats::MISSING));
        let theirs =
            async || streams.send(tasks, times, &body).await.map(|sent| Some(mib(sent.all)));
        let both = in_turns(rounds, &ours, theirs).await?;
        report.compare(compared(beside_quinn, &both, AT_LEAST_QUINN, ""));
    }
    Ok(())
}

/// Runs `tasks` concurrent clients, each sending `times` bodies over a keep-alive connection.
async fn send(gateway: SocketAddr, tasks: u32, times: u32, body: &Bytes) -> Result<Timed> {
    let clients = (0..tasks).map(|_| HttpConnection::open(gateway));
    let (clients, body) = (futures::future::join_all(clients).await, body.clone());
    let sent = Timed::repeat(clients, times, move |connection| {
        Box::pin(there_and_back(connection, body.clone()))
    });
    sent.await
}

/// The component sends a body back while it is still coming in.
async fn there_and_back(connection: &mut HttpConnection, body: Bytes) -> Result<()> {
    let length = body.len();
    let (sender, pieces) = Pieces::new();
    sender.send(body).await?;
    drop(sender);
    let response = connection.send("POST", "bench", "/", pieces).await;
    ensure!(response.status() == 200, "it answered {}", response.status());
    let (mut response, mut back) = (response.into_body(), 0);
    while let Some(frame) = response.frame().await {
        back += frame?.data_ref().map_or(0, Bytes::len);
    }
    ensure!(back == length, "{back} bytes of {length} came back");
    Ok(())
}
