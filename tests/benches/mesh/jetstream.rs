//! JetStream: a file stream with one replica, and publishers that wait for each acknowledgement.

use std::process::Command;

use anyhow::{Context as _, Result};
use async_nats::jetstream;
use bytes::Bytes;

use crate::nats::Broker;
use crate::places;
use crate::timed::Timed;

pub(crate) const STREAM: &str = "bench";
/// The subjects that the stream stores.
const SUBJECTS: &str = "bench.>";
const SUBJECT: &str = "bench.kept";

/// The reason why an older server is not compared.
pub(crate) const NOT_SYNCED: &str = "this nats-server can't sync each message: 2.10 or later can";

/// A stream, and a client.
pub(crate) struct JetStream {
    pub(crate) context: jetstream::Context,
    /// Whether a message is synced to disk before it is acknowledged.
    pub(crate) synced: bool,
    broker: Broker,
}

impl JetStream {
    pub(crate) async fn start(server: &str) -> Result<Self> {
        let synced = knows_sync(server)?;
        let sync = if synced { ", sync_interval: always" } else { "" };
        let config = format!("jetstream {{ store_dir: \"FOLDER\"{sync} }}");
        let broker = Broker::start_in(server, places::on_disk("nats")?, &config).await;
        let context = jetstream::new(async_nats::connect(&broker.address).await?);
        let stream = jetstream::stream::Config {
            name: STREAM.into(),
            subjects: vec![SUBJECTS.into()],
            storage: jetstream::stream::StorageType::File,
            num_replicas: 1,
            ..Default::default()
        };
        context.create_stream(stream).await.context("nats-server makes no stream")?;
        Ok(Self { context, synced, broker })
    }

    /// Runs `tasks` concurrent tasks that each publish `count` messages in sequence.
    pub(crate) async fn publish(&self, tasks: u32, count: u32, body: &Bytes) -> Result<Timed> {
        let (clients, body) = (vec![self.context.clone(); tasks as usize], body.clone());
        let published = Timed::repeat(clients, count, move |context| {
            let body = body.clone();
            Box::pin(async move {
                context.publish(SUBJECT, body).await?.await?;
                Ok(())
            })
        });
        published.await
    }

    /// The server's address, for another client.
    pub(crate) fn address(&self) -> &str {
        &self.broker.address
    }
}

/// Whether this version has `sync_interval: always`, as 2.10 and later do.
pub(crate) fn knows_sync(server: &str) -> Result<bool> {
    let output = Command::new(server).arg("--version").output();
    let output = output.with_context(|| format!("can't run `{server} --version`"))?;
    Ok(version(&String::from_utf8_lossy(&output.stdout)) >= (2, 10))
}

/// The first two numbers of `nats-server: v2.9.10`.
fn version(text: &str) -> (u32, u32) {
    let numbers = text.rsplit_once('v').map_or("", |(_, numbers)| numbers.trim());
    let mut numbers = numbers.split('.').map_while(|number| number.parse().ok());
    (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0))
}
