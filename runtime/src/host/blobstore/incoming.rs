//! Object data that a component reads.

use std::sync::Arc;

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _};
use wasmtime_wasi::async_trait;
use wasmtime_wasi::p2::{DynInputStream, InputStream, Pollable, StreamError, StreamResult};

use crate::host_services::BlobData;

/// Maximum size of a synchronous read, in bytes. The data is briefly held in host memory, which the
/// component's limits don't cover.
const MAX_WHOLE: u64 = 16 << 20;

/// An object, or a part of it, that is still arriving.
#[expect(unreachable_pub, reason = "the generated code exports it again, inside this crate")]
pub struct IncomingValue {
    size: u64,
    data: BlobData,
    /// Its slot among the call's outstanding operations.
    place: Arc<()>,
}

impl IncomingValue {
    pub(super) fn new(size: u64, data: Option<BlobData>, place: Arc<()>) -> Self {
        let data = data.unwrap_or_else(|| futures::stream::empty().boxed());
        Self { size, data, place }
    }

    pub(super) fn size(&self) -> u64 {
        self.size
    }

    /// Reads all data, if it is within the size limit.
    pub(super) async fn whole(mut self) -> Result<Vec<u8>, String> {
        let too_much = |size: u64| {
            format!(
                "the data has {size} bytes, but at most {MAX_WHOLE} can be read at once: use \
                 incoming-value-consume-async, or read it in parts"
            )
        };
        if self.size > MAX_WHOLE {
            return Err(too_much(self.size));
        }
        let mut whole = Vec::new();
        while let Some(part) = self.data.next().await {
            whole.extend_from_slice(&part?);
            let size = whole.len() as u64;
            if size > MAX_WHOLE {
                return Err(too_much(size));
            }
        }
        Ok(whole)
    }

    pub(super) fn stream(self) -> DynInputStream {
        let Self { data, place, .. } = self;
        Box::new(ObjectReader { data, held: Bytes::new(), end: None, _place: place })
    }
}

/// The data as a WASI stream.
struct ObjectReader {
    data: BlobData,
    /// Data that was received but not read yet.
    held: Bytes,
    /// The outcome, once the data has ended.
    end: Option<Result<(), String>>,
    _place: Arc<()>,
}

impl ObjectReader {
    fn take_in(&mut self, next: Option<Result<Bytes, String>>) {
        match next {
            Some(Ok(part)) => self.held = part,
            Some(Err(why)) => self.end = Some(Err(why)),
            None => self.end = Some(Ok(())),
        }
    }

    fn is_waiting(&self) -> bool {
        self.held.is_empty() && self.end.is_none()
    }
}

impl InputStream for ObjectReader {
    fn read(&mut self, size: usize) -> StreamResult<Bytes> {
        // A component may poll repeatedly without ever blocking.
        if self.is_waiting()
            && let Some(next) = self.data.next().now_or_never()
        {
            self.take_in(next);
        }
        if !self.held.is_empty() {
            return Ok(self.held.split_to(size.min(self.held.len())));
        }
        match self.end.replace(Ok(())) {
            Some(Ok(())) => Err(StreamError::Closed),
            Some(Err(why)) => Err(StreamError::LastOperationFailed(wasmtime::format_err!("{why}"))),
            None => {
                self.end = None;
                Ok(Bytes::new())
            }
        }
    }
}

#[async_trait]
impl Pollable for ObjectReader {
    async fn ready(&mut self) {
        while self.is_waiting() {
            let next = self.data.next().await;
            self.take_in(next);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(parts: Vec<Result<&'static str, String>>) -> IncomingValue {
        let size = parts.iter().flatten().map(|part| part.len() as u64).sum();
        let parts = parts.into_iter().map(|part| part.map(Bytes::from));
        IncomingValue::new(size, Some(futures::stream::iter(parts).boxed()), Arc::default())
    }

    #[tokio::test]
    async fn data_is_read_whole_or_in_the_requested_parts() {
        assert_eq!(value(vec![Ok("abc"), Ok(""), Ok("d")]).whole().await.unwrap(), b"abcd");
        let mut stream = value(vec![Ok("abc"), Ok(""), Ok("d")]).stream();
        assert_eq!(stream.blocking_read(2).await.unwrap(), "ab");
        assert_eq!(stream.blocking_read(9).await.unwrap(), "c");
        assert_eq!(stream.blocking_read(9).await.unwrap(), "d");
        assert!(matches!(stream.blocking_read(9).await, Err(StreamError::Closed)));
        let mut large = value(Vec::new());
        large.size = MAX_WHOLE + 1;
        assert!(large.whole().await.unwrap_err().contains("consume-async"));
    }

    #[tokio::test]
    async fn interrupted_data_reports_the_cause_and_does_not_look_complete() {
        let broken = || value(vec![Ok("abc"), Err("the disk is gone".into())]);
        assert_eq!(broken().whole().await.unwrap_err(), "the disk is gone");
        let mut stream = broken().stream();
        assert_eq!(stream.read(9).unwrap(), "abc");
        let Err(StreamError::LastOperationFailed(error)) = stream.read(9) else { panic!("whole") };
        assert!(error.to_string().contains("the disk is gone"), "{error}");
        assert!(matches!(stream.read(9), Err(StreamError::Closed)));
    }
}
