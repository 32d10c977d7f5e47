//! The types of blob store operations, following `wasi:blobstore`.

use bytes::Bytes;
use futures::stream::BoxStream;
use wattle_contracts::provider::BlobReply;

/// The bytes of an object, in parts. An error means that the data is incomplete, and gives the reason.
pub type BlobData = BoxStream<'static, Result<Bytes, String>>;

/// The result of an operation on a container.
pub struct BlobAnswer {
    /// The reply, as the contract defines it.
    pub reply: BlobReply,
    /// The data that follows [`BlobReply::Data`], or further names after [`BlobReply::Objects`],
    /// one per line.
    pub data: Option<BlobData>,
}

impl From<BlobReply> for BlobAnswer {
    fn from(reply: BlobReply) -> Self {
        Self { reply, data: None }
    }
}
