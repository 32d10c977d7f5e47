//! The data that a component streams after its reply: an object's bytes, or a container's object names.

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use tokio::sync::mpsc;
use wasmtime::component::ResourceAny;
use wattle_contracts::provider::BlobRequest;

use super::streams::Input;
use super::{CONTAINER, Failure, Guest};
use crate::host_services::BlobData;

/// Number of names requested per call.
const NAMES_AT_ONCE: u64 = 1_000;

pub(super) enum Flow {
    Whole(Bytes),
    /// A stream, and the number of bytes that remain.
    Bytes(Input, u64),
    /// A `stream-object-names`, output as one name per line.
    Names(ResourceAny),
    Ended,
}

impl Flow {
    /// Streams the data. The component runs concurrently on the worker threads, and stops when the
    /// reader is dropped.
    pub(super) fn of(mut self, mut guest: Guest) -> BlobData {
        let (sender, mut parts) = mpsc::channel(1);
        let engine = guest.session.actor().component.engine().clone();
        engine.spawn_background(async move {
            let failure = loop {
                guest.session.put_off();
                let part = tokio::select! {
                    part = self.next(&mut guest) => part,
                    () = sender.closed() => return,
                };
                match part {
                    Ok(Some(part)) if part.is_empty() => {}
                    Ok(Some(part)) => {
                        if sender.send(Ok(part)).await.is_err() {
                            return;
                        }
                    }
                    Ok(None) => return guest.close().await,
                    Err(Failure::Reported(why)) => break why,
                    Err(Failure::Call(error)) => break error.to_string(),
                }
            };
            drop(guest);
            _ = sender.send(Err(failure)).await;
        });
        stream::poll_fn(move |context| parts.poll_recv(context)).boxed()
    }

    async fn next(&mut self, guest: &mut Guest) -> Result<Option<Bytes>, Failure> {
        match std::mem::replace(self, Self::Ended) {
            Self::Ended | Self::Bytes(_, 0) => Ok(None),
            Self::Whole(whole) => Ok(Some(whole)),
            Self::Bytes(mut input, left) => {
                let part = input.read(guest, left).await?;
                let left = left.checked_sub(part.len() as u64);
                let left = left.ok_or_else(|| {
                    guest.contract_error("returned more data than the object's size")
                })?;
                *self = Self::Bytes(input, left);
                Ok(Some(part))
            }
            Self::Names(names) => {
                let read = (&*CONTAINER, "[method]stream-object-names.read-stream-object-names");
                let (some, is_at_end): (Vec<String>, bool) =
                    guest.ask(read, (names, NAMES_AT_ONCE)).await?;
                if some.is_empty() && !is_at_end {
                    return Err(guest
                        .contract_error("returned no object names before the end of the listing"));
                }
                if !is_at_end {
                    *self = Self::Names(names);
                }
                some.iter()
                    .try_for_each(|name| BlobRequest::check_object(name))
                    .map_err(|why| Failure::Reported(why.to_string()))?;
                Ok(Some(some.into_iter().map(|name| name + "\n").collect::<String>().into()))
            }
        }
    }
}
