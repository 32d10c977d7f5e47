//! The `wasi:io` streams that a component returns for an object. They are either host streams from
//! its own imports, or implemented by the component, which then exports `wasi:io/streams`.

use std::sync::LazyLock;

use bytes::Bytes;
use wasmtime::component::{
    ComponentNamedList, ComponentType, Lift, Lower, ResourceAny, ResourceType,
};
use wasmtime_wasi::p2::{DynInputStream, DynOutputStream, StreamError};
use wattle_contracts::id::ContractId;

use super::{Failure, Guest};

static STREAMS: LazyLock<ContractId> = LazyLock::new(|| ContractId::fixed("wasi", "io", "streams"));

/// Maximum size of one read or write, in bytes.
const PART_BYTES: usize = 256 << 10;

/// `streams.stream-error`.
#[derive(ComponentType, Lift)]
#[component(variant)]
enum Error {
    #[component(name = "last-operation-failed")]
    LastOperationFailed(ResourceAny),
    #[component(name = "closed")]
    Closed,
}

pub(super) enum Stream<T> {
    OfNode(T),
    OfComponent(ResourceAny),
}

pub(super) type Input = Stream<DynInputStream>;
pub(super) type Output = Stream<DynOutputStream>;

impl<T: Send + 'static> Stream<T> {
    /// Takes the stream behind a handle. A component's own stream is dropped when the request ends.
    pub(super) async fn take(guest: &mut Guest, handle: ResourceAny) -> Result<Self, Failure> {
        if handle.ty() != ResourceType::host::<T>() {
            guest.handles.push(handle);
            return Ok(Self::OfComponent(handle));
        }
        let taken = guest.session.step("handing over a stream", move |store, _| {
            Box::pin(async move {
                let stream = handle.try_into_resource::<T>(&mut *store)?;
                Ok(store.data_mut().table().delete(stream)?)
            })
        });
        Ok(Self::OfNode(taken.await?))
    }
}

impl Input {
    /// Reads at least one of the `left` remaining bytes.
    pub(super) async fn read(&mut self, guest: &mut Guest, left: u64) -> Result<Bytes, Failure> {
        let most = usize::try_from(left).unwrap_or(PART_BYTES).min(PART_BYTES);
        let part = match self {
            Self::OfNode(stream) => guest.wait(stream.blocking_read(most)).await?,
            Self::OfComponent(stream) => {
                let read =
                    guest.stream("[method]input-stream.blocking-read", (*stream, most as u64));
                Bytes::from(read.await.map(|part: Vec<u8>| part)?)
            }
        };
        if part.is_empty() {
            Err(guest.contract_error("ended the object before its last byte"))
        } else {
            Ok(part)
        }
    }
}

impl Output {
    pub(super) async fn write(
        &mut self,
        guest: &mut Guest,
        mut part: Bytes,
    ) -> Result<(), Failure> {
        let stream = match self {
            Self::OfNode(stream) => return guest.wait(stream.blocking_write_and_flush(part)).await,
            Self::OfComponent(stream) => *stream,
        };
        while !part.is_empty() {
            let room: u64 = guest.stream("[method]output-stream.check-write", (stream,)).await?;
            let room = usize::try_from(room).unwrap_or(PART_BYTES).min(PART_BYTES);
            let piece = part.split_to(room.min(part.len())).to_vec();
            if piece.is_empty() {
                flush(guest, stream).await?;
            } else {
                guest.stream::<_, ()>("[method]output-stream.write", (stream, piece)).await?;
            }
        }
        Ok(())
    }

    /// Flushes and drops the stream. A value can't be finished while its stream exists.
    pub(super) async fn close(self, guest: &mut Guest) -> Result<(), Failure> {
        let Self::OfComponent(stream) = self else { return Ok(()) };
        flush(guest, stream).await?;
        guest.handles.retain(|handle| *handle != stream);
        Ok(guest.session.release(stream).await?)
    }
}

async fn flush(guest: &mut Guest, stream: ResourceAny) -> Result<(), Failure> {
    guest.stream("[method]output-stream.blocking-flush", (stream,)).await
}

impl Guest {
    /// Calls a method of a stream that the component implements.
    async fn stream<P, R>(&mut self, method: &str, arguments: P) -> Result<R, Failure>
    where
        P: ComponentNamedList + Lower + Send + Sync + 'static,
        R: ComponentType + Lift + Send + Sync + 'static,
    {
        let answer: Result<R, Error> = self.session.call((&STREAMS, method), arguments).await?;
        answer.map_err(|error| {
            if let Error::LastOperationFailed(error) = error {
                self.handles.push(error);
            }
            self.contract_error(CLOSED)
        })
    }

    /// Waits for a host stream, until the call's deadline.
    async fn wait<T>(
        &mut self,
        work: impl Future<Output = Result<T, StreamError>>,
    ) -> Result<T, Failure> {
        match self.session.limit(work).await? {
            Ok(outcome) => Ok(outcome),
            Err(StreamError::Closed) => Err(self.contract_error(CLOSED)),
            Err(StreamError::LastOperationFailed(why) | StreamError::Trap(why)) => {
                Err(Failure::Reported(why.to_string()))
            }
        }
    }
}

const CLOSED: &str = "closed the object's stream before its end";
