//! Two JetStream clients pass durable messages back and forth. Each message is acknowledged to its publisher,
//! delivered to the other client by a consumer, and acknowledged by that client.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use async_nats::jetstream;
use async_nats::jetstream::consumer::{AckPolicy, PullConsumer, pull};
use async_nats::jetstream::message::Acker;
use bytes::Bytes;
use futures::StreamExt as _;
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::helper::{self, Helper};
use crate::jetstream::{JetStream, STREAM};
use crate::threads::Threads;
use crate::timed::Timed;

/// The role of the responding process.
pub(crate) const RESPONDER: &str = "jetstream-responder";

/// The subject prefix, which the lane follows.
const THERE: &str = "bench.there";
const BACK: &str = "bench.back";

/// Timeout of a message's round trip.
const PATIENCE: Duration = Duration::from_secs(30);

/// One of the two clients, and the process of the other one.
pub(crate) struct Rally {
    context: jetstream::Context,
    /// Notified when a message of the lane has returned.
    lanes: Arc<[Notify]>,
    _responder: Helper,
}

impl Rally {
    /// Starts both clients, with at most `lanes` lanes.
    pub(crate) async fn start(stream: &JetStream, lanes: u32) -> Result<Self> {
        let responder = Helper::start(RESPONDER, Threads::PerCore, Some(stream.address()))?;
        let context = stream.context.clone();
        let lanes: Arc<[Notify]> = (0..lanes).map(|_| Notify::new()).collect();
        let mut messages = subscribe(&context, BACK).await?;
        let told = lanes.clone();
        tokio::spawn(async move {
            while let Some(message) = messages.next().await {
                let (message, acker) = message?.split();
                let lane = lane(&message).and_then(|lane| told.get(lane.parse::<usize>().ok()?));
                lane.context("a message without a lane came back")?.notify_one();
                acknowledge(&acker).await?;
            }
            Ok::<_, anyhow::Error>(())
        });
        Ok(Self { context, lanes, _responder: responder })
    }

    /// Passes `times` messages in each direction on each of `lanes` concurrent lanes.
    pub(crate) async fn pass(&self, lanes: u32, times: u32, body: &Bytes) -> Result<Timed> {
        let clients: Vec<_> = (0..lanes).map(|lane| (self.context.clone(), lane)).collect();
        let (told, body) = (self.lanes.clone(), body.clone());
        let there_and_back = Timed::repeat(clients, times, move |(context, lane)| {
            let (told, body) = (told.clone(), body.clone());
            Box::pin(async move {
                let back = told.get(*lane as usize).context("there are fewer lanes")?;
                context.publish(format!("{THERE}.{lane}"), body).await?.await?;
                timeout(PATIENCE, back.notified()).await.context("no message came back")
            })
        });
        Ok(Timed::together(2 * lanes * times, there_and_back.await?.all))
    }
}

/// The responder's process.
pub(crate) async fn respond(address: &str) -> Result<()> {
    let context = jetstream::new(async_nats::connect(address).await?);
    let mut messages = subscribe(&context, THERE).await?;
    helper::ready("ready")?;
    while let Some(message) = messages.next().await {
        let (message, acker) = message?.split();
        let context = context.clone();
        tokio::spawn(async move {
            let lane = lane(&message).context("a message without a lane")?.to_owned();
            context.publish(format!("{BACK}.{lane}"), message.payload).await?.await?;
            acknowledge(&acker).await
        });
    }
    Ok(())
}

async fn subscribe(context: &jetstream::Context, way: &str) -> Result<pull::Stream> {
    let name = way.replace('.', "-");
    let config = pull::Config {
        durable_name: Some(name.clone()),
        filter_subject: format!("{way}.*"),
        ack_policy: AckPolicy::Explicit,
        ..Default::default()
    };
    let stream = context.get_stream(STREAM).await?;
    let consumer: PullConsumer = stream.get_or_create_consumer(&name, config).await?;
    Ok(consumer.messages().await?)
}

fn lane(message: &async_nats::Message) -> Option<&str> {
    message.subject.as_str().rsplit_once('.').map(|(_, lane)| lane)
}

async fn acknowledge(acker: &Acker) -> Result<()> {
    acker.ack().await.map_err(|error| anyhow!("a message is not acknowledged: {error}"))
}
