//! Frames that have an encoded header and raw bytes, and the task that produces them.

use anyhow::{Result, anyhow};
use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, TryFutureExt as _, future, stream};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::mpsc;
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::record::Denial;
use wattle_contracts::wire;

use super::cargo::{Frame, Frames, Work};

/// Maximum number of raw bytes in one frame.
pub(super) const FRAME_BYTES: usize = 1 << 20;

/// The number of frames that wait for the stick.
const QUEUED_FRAMES: usize = 2;

/// The writing end of a section. It fails once the section has been cut or abandoned.
pub(super) struct FrameSender(mpsc::Sender<Frame>);

impl FrameSender {
    pub(super) fn has_ended(&self) -> bool {
        self.0.is_closed()
    }

    pub(super) fn send<T: Serialize>(
        &self,
        items: u32,
        header: &T,
        data: &[u8],
    ) -> impl Future<Output = Result<()>> + Send + use<T> {
        let bytes = wire::encode(header).map(|header| [header.as_slice(), data].concat().into());
        let frames = self.0.clone();
        async move {
            let sent = frames.send(Frame { items, bytes: bytes? }).await;
            sent.map_err(|_| anyhow!("the section has ended"))
        }
    }
}

/// The frames that `task` sends, followed by its error if it fails.
pub(super) fn produce<F>(task: impl FnOnce(FrameSender) -> F) -> Frames
where
    F: Future<Output = Result<()>> + Send + 'static,
{
    let (sender, mut frames) = mpsc::channel(QUEUED_FRAMES);
    let task = tokio::spawn(task(FrameSender(sender)));
    let end = task.map(|outcome| outcome.unwrap_or_else(|error| Err(error.into())));
    let end = end
        .into_stream()
        .filter_map(|outcome| future::ready(outcome.map_err(failed).err().map(Err)));
    stream::poll_fn(move |context| frames.poll_recv(context)).map(Ok).chain(end).boxed()
}

/// The header and the raw bytes of the next frame.
pub(super) async fn receive<T: DeserializeOwned>(
    frames: &mut Frames,
) -> Result<Option<(T, Bytes)>> {
    let frame = frames.next().await.transpose().map_err(|error| anyhow!(error.message))?;
    let Some(Frame { bytes, .. }) = frame else { return Ok(None) };
    let (header, data) = wire::decode_first(&bytes)?;
    Ok(Some((header, bytes.slice(bytes.len() - data.len()..))))
}

/// Boxes the body of a method of `Cargo`.
pub(super) fn work<'a, T>(body: impl Future<Output = Result<T>> + Send + 'a) -> Work<'a, T> {
    Box::pin(body.map_err(failed))
}

fn failed(error: anyhow::Error) -> CallError {
    let kind = if error.is::<Denial>() { ErrorKind::NotAllowed } else { ErrorKind::Internal };
    CallError::new(kind, format!("{error:#}"))
}
