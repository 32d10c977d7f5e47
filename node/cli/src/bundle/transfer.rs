//! Streams a bundle between the stick and the node.

use std::io;

use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use indicatif::ProgressBar;
use serde::de::DeserializeOwned;
use tokio::sync::mpsc;
use tokio::task::{block_in_place, spawn_blocking};
use wattle_contracts::bundle::{Index, Part};
use wattle_node_api::{CheckReply, Client, PackOutcome, PackReport, PackRequest, TakeReport};
use wattle_node_bundle::{Deframer, PackEvent, Parts, ReadError, StickWriter, length_prefix};

use crate::output::progress_bar;

/// A bundle on a stick, whose index is intact.
pub(super) struct Bundle {
    pub(super) parts: Parts,
    pub(super) file: Bytes,
    pub(super) index: Index,
}

impl Bundle {
    /// Asks the node what taking the bundle would do. Also checks that no part is missing or truncated.
    pub(super) async fn check(&self, client: &Client) -> Result<CheckReply> {
        self.index.parts().try_for_each(|part| self.parts.open(*part).map(drop))?;
        self.upload(client, "/v1/bundles/check", self.parts_of(true), ProgressBar::hidden()).await
    }

    /// Has the node take the bundle.
    pub(super) async fn take(&self, client: &Client) -> Result<TakeReport> {
        let bar = progress_bar(format!("taking from {}", self.index.from), Some(self.index.size()));
        let parts = [self.parts_of(true), self.parts_of(false)].concat();
        self.upload(client, "/v1/bundles/take", parts, bar).await
    }

    /// Offers the node an outdated bundle. It takes nothing of that, but prepares the answer that a restored sender needs.
    pub(super) async fn offer_outdated(&self, client: &Client) -> Result<TakeReport> {
        self.upload(client, "/v1/bundles/take", self.parts_of(true), ProgressBar::hidden()).await
    }

    /// Reads all parts, and checks their digests.
    pub(super) fn verify(&self) -> Result<(), ReadError> {
        let bar = progress_bar("verifying".into(), Some(self.index.size()));
        let mut chunks = self.parts.chunks(self.index.parts().copied().collect());
        chunks.try_for_each(|chunk| chunk.map(|chunk| bar.inc(chunk.len() as u64)))
    }

    fn parts_of(&self, is_head: bool) -> Vec<Part> {
        let sections = self.index.sections.iter().filter(|section| section.is_head() == is_head);
        sections.flat_map(|section| section.parts.iter().copied()).collect()
    }

    async fn upload<T: DeserializeOwned>(
        &self,
        client: &Client,
        path: &str,
        parts: Vec<Part>,
        bar: ProgressBar,
    ) -> Result<T> {
        let head = [Bytes::copy_from_slice(&length_prefix(self.file.len())), self.file.clone()];
        let (chunks, (sender, mut receiver)) = (self.parts.chunks(parts), mpsc::channel(2));
        let reading = spawn_blocking({
            let bar = bar.clone();
            move || {
                for chunk in chunks {
                    let chunk = chunk.inspect_err(|_| {
                        _ = sender.blocking_send(Err(io::ErrorKind::InvalidData.into()))
                    })?;
                    bar.inc(chunk.len() as u64);
                    if sender.blocking_send(Ok(chunk)).is_err() {
                        break;
                    }
                }
                Ok::<(), ReadError>(())
            }
        });
        let body =
            stream::iter(head.map(Ok)).chain(stream::poll_fn(move |cx| receiver.poll_recv(cx)));
        let reply = client.post_stream(path, body.boxed()).await;
        reading.await??;
        Ok(reply?)
    }
}

/// Has the node pack a bundle, and writes it to the stick. A failure leaves the stick as it was.
pub(super) async fn pack(
    client: &Client,
    writer: &mut StickWriter,
    request: &PackRequest,
) -> Result<PackReport> {
    let report = receive(client, writer, request).await;
    writer.abort();
    report
}

async fn receive(
    client: &Client,
    writer: &mut StickWriter,
    request: &PackRequest,
) -> Result<PackReport> {
    let bar = progress_bar(format!("packing for {}", request.to), None);
    let mut body = client.post_for_stream("/v1/bundles/pack", request).await?;
    let mut deframer = Deframer::new(PackEvent::MAX_BYTES);
    while let Some(piece) = body.next().await {
        deframer.push(&piece?);
        while let Some(event) = deframer.pop_frozen()? {
            match PackEvent::decode(event).context("the node's response is malformed")? {
                PackEvent::End(json) => match serde_json::from_slice(&json)? {
                    PackOutcome::Packed(report) => return Ok(report),
                    PackOutcome::Failed(why) => bail!("{why}"),
                },
                event => {
                    if let PackEvent::Data(bytes) = &event {
                        bar.inc(bytes.len() as u64);
                    }
                    block_in_place(|| writer.write(&event))?;
                }
            }
        }
    }
    bail!("the node has stopped; run the command again")
}
