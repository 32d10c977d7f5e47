//! Objects in containers, as `wasi:blobstore` means them.

use bytes::Bytes;
use futures::stream::BoxStream;
use wattle_contracts::provider::BlobReply;

/// The bytes of an object, part by part. An error says why they end before the object does.
pub type BlobData = BoxStream<'static, Result<Bytes, String>>;

/// What an operation on a container gave.
pub struct BlobAnswer {
    /// In words of the contract.
    pub reply: BlobReply,
    /// What follows [`BlobReply::Data`]; or more names behind [`BlobReply::Objects`], a line each.
    pub data: Option<BlobData>,
}

impl From<BlobReply> for BlobAnswer {
    fn from(reply: BlobReply) -> Self {
        Self { reply, data: None }
    }
}
