//! NATS request/reply: a broker, a responder in a process of its own, and a client.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::Result;
use bytes::Bytes;
use futures::StreamExt as _;
use tempfile::TempDir;
use wattle_tests::ports;
use wattle_tests::servers::{self, Server};

use crate::helper::{self, Helper};
use crate::statistics::nanos_since;
use crate::threads::{Threads, Workshop};

/// The role of the responding process.
pub(crate) const RESPONDER: &str = "nats-responder";

const SUBJECT: &str = "bench.echo";

/// A responder and a client at a broker.
pub(crate) struct Nats {
    client: async_nats::Client,
    workshop: Workshop,
    _responder: Helper,
}

impl Nats {
    pub(crate) async fn start(broker: &Broker, threads: Threads) -> Result<Self> {
        let responder = Helper::start(RESPONDER, threads, Some(&broker.address))?;
        let workshop = Workshop::open(threads)?;
        let address = broker.address.clone();
        let client = workshop.run(async move { Ok(async_nats::connect(address).await?) }).await?;
        Ok(Self { client, workshop, _responder: responder })
    }

    /// Makes `calls` sequential requests, and returns the nanoseconds of each.
    pub(crate) async fn one_in_flight(&self, calls: u32, payload: &Bytes) -> Result<Vec<u64>> {
        let (client, payload) = (self.client.clone(), payload.clone());
        let requests = async move {
            let mut times = Vec::with_capacity(calls as usize);
            for _ in 0..calls {
                let begun = Instant::now();
                client.request(SUBJECT, payload.clone()).await?;
                times.push(nanos_since(begun));
            }
            Ok(times)
        };
        self.workshop.run(requests).await
    }

    /// Runs `tasks` concurrent tasks of `calls` sequential requests each, and returns the total time.
    pub(crate) async fn in_flight(
        &self,
        tasks: u32,
        calls: u32,
        payload: &Bytes,
    ) -> Result<Duration> {
        let (client, payload) = (self.client.clone(), payload.clone());
        let requests = async move {
            let begun = Instant::now();
            let requests = (0..tasks).map(|_| {
                let (client, payload) = (client.clone(), payload.clone());
                tokio::spawn(async move {
                    for _ in 0..calls {
                        client.request(SUBJECT, payload.clone()).await?;
                    }
                    Ok::<_, anyhow::Error>(())
                })
            });
            for task in requests.collect::<Vec<_>>() {
                task.await??;
            }
            Ok(begun.elapsed())
        };
        self.workshop.run(requests).await
    }
}

/// The responder's process.
pub(crate) async fn respond(address: &str) -> Result<()> {
    let client = async_nats::connect(address).await?;
    let mut requests = client.subscribe(SUBJECT).await?;
    client.flush().await?;
    helper::ready("ready")?;
    while let Some(request) = requests.next().await {
        if let Some(reply) = request.reply {
            client.publish(reply, request.payload).await?;
        }
    }
    Ok(())
}

/// The text shown instead of its results if the server is missing.
pub(crate) const MISSING: &str = "not there: `cargo xtask setup` installs nats-server";

/// The environment variable that overrides the system's `nats-server`.
pub(crate) const SERVER: &str = "WATTLE_NATS_SERVER";

/// Finds `nats-server`: in [`SERVER`], or else where it is installed.
pub(crate) fn server() -> Option<String> {
    if let Some(server) = std::env::var_os(SERVER).filter(|server| !server.is_empty()) {
        return Some(server.to_string_lossy().into_owned());
    }
    Some(servers::program("nats-server")?.to_string_lossy().into_owned())
}

/// A broker, which ends when this is dropped.
pub(crate) struct Broker {
    pub(crate) address: String,
    _server: Server,
    _folder: TempDir,
}

impl Broker {
    /// Starts a broker with `config` in a temporary folder. Returns `None` if there is no server.
    pub(crate) async fn start(config: &str) -> Result<Option<Self>> {
        let Some(server) = server() else { return Ok(None) };
        let folder = tempfile::Builder::new().prefix("wattle-bench-nats-").tempdir()?;
        Ok(Some(Self::start_in(&server, folder, config).await))
    }

    /// Starts a broker in `folder`, for which `FOLDER` stands in `config`.
    pub(crate) async fn start_in(server: &str, folder: TempDir, config: &str) -> Self {
        let address = ports::tcp();
        let command = Command::new(server);
        let server =
            servers::nats::start_program(command, folder.path(), address.port(), config).await;
        Self { address: format!("nats://{address}"), _server: server, _folder: folder }
    }
}
