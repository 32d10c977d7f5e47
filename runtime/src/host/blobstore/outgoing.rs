//! Object data that a component writes.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::{Bytes, BytesMut};
use futures::{StreamExt as _, stream};
use tokio::sync::Notify;
use wasmtime_wasi::async_trait;
use wasmtime_wasi::p2::{DynOutputStream, OutputStream, Pollable, StreamError, StreamResult};
use wasmtime_wasi::runtime::{AbortOnDropJoinHandle, spawn};
use wattle_contracts::provider::{BlobReply, BlobRequest};

use crate::actor::Shared;
use crate::host_services::{BlobData, CallContext};

/// Maximum amount of data buffered for the store, in bytes. It is held in host memory, which the
/// component's limits don't cover.
const MAX_WAITING: usize = 256 << 10;

/// Maximum size of one write, in bytes.
const MAX_WRITE: usize = 64 << 10;

/// The data of an object that a component writes. If it is dropped unfinished, nothing is stored.
#[expect(unreachable_pub, reason = "the generated code exports it again, inside this crate")]
pub struct OutgoingValue {
    pipe: WrittenPipe,
    /// Whether the component has its stream.
    has_stream: bool,
    /// The upload task. `None` until the target object is known.
    upload: Option<AbortOnDropJoinHandle<Result<(), String>>>,
}

impl OutgoingValue {
    pub(super) fn new() -> Self {
        Self { pipe: WrittenPipe::default(), has_stream: false, upload: None }
    }

    /// Returns the stream for writing the data, only once. `place` is held for the stream's lifetime.
    pub(super) fn stream(&mut self, place: Arc<()>) -> Option<DynOutputStream> {
        if std::mem::replace(&mut self.has_stream, true) {
            return None;
        }
        Some(Box::new(ObjectWriter { pipe: Arc::clone(&self.pipe.0), _place: place }))
    }

    /// Starts uploading the data to an object.
    pub(super) fn send(
        &mut self,
        actor: Arc<Shared>,
        context: CallContext,
        request: BlobRequest,
    ) -> Result<(), String> {
        if self.upload.is_some() {
            return Err("this value is already being written to an object: create a new one".into());
        }
        let pipe = Arc::clone(&self.pipe.0);
        let data = pipe.read();
        self.upload = Some(spawn(async move {
            let sent =
                actor.host_services.blobs(context.clone(), &actor.id, request, Some(data)).await;
            let outcome = match sent {
                Ok(answer) => match answer.reply {
                    BlobReply::Failed(why) => Err(why),
                    _ => Ok(()),
                },
                Err(why) => Err(why),
            };
            if let Err(why) = &outcome {
                context.note_store_failure(why);
                pipe.close(why);
            }
            outcome
        }));
        Ok(())
    }

    /// Marks the data as complete, and waits until the object is stored.
    pub(super) async fn finish(self) -> Result<(), String> {
        let Self { pipe, upload, .. } = self;
        let Some(mut upload) = upload else {
            return Err("this value has no target object: call container.write-data first".into());
        };
        pipe.0.finish();
        match (&mut *upload).await {
            Ok(outcome) => outcome,
            Err(_) => Err("internal: the upload of the object was cancelled".into()),
        }
    }
}

/// Closes the pipe when its value is dropped, because it then has no reader.
#[derive(Default)]
struct WrittenPipe(Arc<Pipe>);

impl Drop for WrittenPipe {
    fn drop(&mut self) {
        self.0.close("the stream's outgoing-value was dropped");
    }
}

/// The buffer between the writing component and the store.
#[derive(Default)]
struct Pipe {
    state: Mutex<PipeState>,
    /// Notified when there is capacity, or the reader is gone.
    room: Notify,
    /// Notified when there is more data, or the data is complete.
    more: Notify,
}

#[derive(Default)]
struct PipeState {
    waiting: BytesMut,
    /// Whether a reader has been attached.
    is_read: bool,
    /// Whether the component waits for capacity without a reader, which would block forever.
    is_stuck: bool,
    /// Whether everything is written.
    is_complete: bool,
    /// The reason why the pipe was closed.
    closed: Option<String>,
}

impl Pipe {
    fn state(&self) -> MutexGuard<'_, PipeState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn finish(&self) {
        self.state().is_complete = true;
        self.more.notify_one();
    }

    /// Closes the pipe. Only the first reason is kept.
    fn close(&self, why: &str) {
        self.state().closed.get_or_insert_with(|| why.to_owned());
        self.room.notify_one();
    }

    /// The reading end, as a stream.
    fn read(self: &Arc<Self>) -> BlobData {
        self.state().is_read = true;
        let next = |pipe: Arc<Self>| async move { Some((Ok(pipe.next().await?), pipe)) };
        stream::unfold(Arc::clone(self), next).boxed()
    }

    /// Takes all buffered data. `None` after the end.
    async fn next(&self) -> Option<Bytes> {
        loop {
            {
                let mut state = self.state();
                if !state.waiting.is_empty() {
                    let waiting = state.waiting.split().freeze();
                    self.room.notify_one();
                    return Some(waiting);
                }
                if state.is_complete {
                    return None;
                }
            }
            self.more.notified().await;
        }
    }
}

/// The writing end, as a WASI stream.
struct ObjectWriter {
    pipe: Arc<Pipe>,
    _place: Arc<()>,
}

impl OutputStream for ObjectWriter {
    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        if bytes.len() > self.check_write()? {
            return Err(StreamError::trap("the write is larger than check-write allowed"));
        }
        self.pipe.state().waiting.extend_from_slice(&bytes);
        self.pipe.more.notify_one();
        Ok(())
    }

    fn flush(&mut self) -> StreamResult<()> {
        Ok(())
    }

    fn check_write(&mut self) -> StreamResult<usize> {
        let state = self.pipe.state();
        let failed = |why: &str| StreamError::LastOperationFailed(wasmtime::format_err!("{why}"));
        if let Some(why) = &state.closed {
            return Err(failed(why));
        }
        if state.is_complete {
            return Err(StreamError::Closed);
        }
        if state.is_stuck && !state.is_read {
            return Err(failed(
                "this value's buffer is full: call container.write-data before writing all of it",
            ));
        }
        Ok(MAX_WAITING.saturating_sub(state.waiting.len()).min(MAX_WRITE))
    }
}

#[async_trait]
impl Pollable for ObjectWriter {
    async fn ready(&mut self) {
        loop {
            {
                let mut state = self.pipe.state();
                let has_room = state.waiting.len() < MAX_WAITING;
                if has_room || state.is_complete || state.closed.is_some() {
                    return;
                }
                if !state.is_read {
                    state.is_stuck = true;
                    return;
                }
            }
            self.pipe.room.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_component_writes_as_fast_as_the_store_reads() {
        let mut value = OutgoingValue::new();
        let mut stream = value.stream(Arc::default()).unwrap();
        assert!(value.stream(Arc::default()).is_none(), "there is one stream");
        let mut data = value.pipe.0.read();
        let mut written = 0;
        while let Ok(size @ 1..) = stream.check_write() {
            stream.write(vec![7; size].into()).unwrap();
            written += size;
        }
        assert_eq!(written, MAX_WAITING);
        assert_eq!(data.next().await.unwrap().unwrap().len(), MAX_WAITING);
        assert_eq!(stream.write_ready().await.unwrap(), MAX_WRITE);
        stream.write("end".into()).unwrap();
        value.pipe.0.finish();
        assert_eq!(data.next().await.unwrap().unwrap(), "end");
        assert!(data.next().await.is_none());
        assert!(matches!(stream.check_write(), Err(StreamError::Closed)));
    }

    #[tokio::test]
    async fn a_component_that_would_block_forever_gets_an_error() {
        let mut value = OutgoingValue::new();
        let mut stream = value.stream(Arc::default()).unwrap();
        for _ in 0..MAX_WAITING / MAX_WRITE {
            let room = stream.write_ready().await.unwrap();
            stream.write(vec![0; room].into()).unwrap();
        }
        let error = stream.write_ready().await.unwrap_err().to_string();
        assert!(error.contains("container.write-data"), "{error}");
        assert!(value.finish().await.unwrap_err().contains("has no target object"));
        assert!(stream.write_ready().await.unwrap_err().to_string().contains("was dropped"));
    }
}
