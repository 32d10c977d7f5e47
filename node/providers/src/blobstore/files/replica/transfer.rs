//! Proposes the parts of one object as its data arrives.

use std::collections::VecDeque;
use std::fs::File;
use std::sync::Arc;

use futures::TryStreamExt as _;
use wattle_runtime::BlobData;

use super::effect::{Change, Part};
use super::proposer::{Proposal, Proposer};
use super::staging::{OF_COPY, Staging};
use crate::blobstore::files::checksums::Object;
use crate::blobstore::files::container::failed;
use crate::blobstore::files::header::Header;
use crate::blobstore::files::{Files, PART, check_object_room, parts};
use crate::error::BackendError;

/// The number of parts that may be proposed and not yet applied.
pub(super) const WINDOW: usize = 32;

/// An object whose last part is not proposed yet. Dropping it discards the staged files.
pub(super) struct Transfer {
    log: Arc<Proposer>,
    id: u64,
    header: Header,
    /// The number of bytes in staged files.
    offset: u64,
    /// The bytes after those.
    rest: Vec<u8>,
    window: VecDeque<Proposal>,
}

impl Transfer {
    /// Proposes all of `data` but its last part.
    pub(super) async fn receive(
        log: &Arc<Proposer>,
        files: &Files,
        object: &str,
        mut data: BlobData,
    ) -> Result<Self, BackendError> {
        let mut transfer = Self {
            log: Arc::clone(log),
            id: rand::random::<u64>() & !OF_COPY,
            header: Header::new(object),
            offset: 0,
            rest: Vec::new(),
            window: VecDeque::new(),
        };
        while let Some(mut bytes) = data.try_next().await.map_err(BackendError::other)? {
            check_object_room(&files.reserve, transfer.offset, bytes.len() as u64)?;
            while !bytes.is_empty() {
                if transfer.rest.len() == PART {
                    transfer.stage(WINDOW).await?;
                }
                let length = bytes.len().min(PART - transfer.rest.len());
                transfer.rest.extend_from_slice(&bytes.split_to(length));
            }
        }
        Ok(transfer)
    }

    /// Proposes the same data again, read from the leader's staged file.
    pub(super) async fn repeat(mut self, files: &Files) -> Result<Self, BackendError> {
        if self.offset == 0 {
            return Ok(self);
        }
        self.stage(1).await?;
        let (path, name) = (Staging::new(&files.root).path(self.id), self.header.name.clone());
        let open = move |_| {
            File::open(path).and_then(Object::open).map_err(|error| failed("write", &name, &error))
        };
        let staged = files.with("", open).await?;
        if staged.size != self.offset {
            return Err(interrupted());
        }
        Self::receive(&self.log, files, &self.header.name, parts(staged, 0, self.offset)).await
    }

    /// Proposes the last part, with which the object appears in the container's `folder`.
    pub(super) fn finish(mut self, folder: String) -> Proposal {
        let proposal = self.propose(Some(folder));
        self.offset = 0;
        proposal
    }

    /// Proposes a part, and waits until fewer than `window` are not applied.
    async fn stage(&mut self, window: usize) -> Result<(), BackendError> {
        let proposal = self.propose(None);
        self.window.push_back(proposal);
        while self.window.len() >= window
            && let Some(oldest) = self.window.pop_front()
        {
            self.log.applied(oldest).await.map_err(|_| interrupted())?;
        }
        Ok(())
    }

    fn propose(&mut self, container: Option<String>) -> Proposal {
        let (offset, data) = (self.offset, std::mem::take(&mut self.rest));
        self.offset += data.len() as u64;
        let part = Part {
            transfer: self.id,
            header: self.header.clone(),
            offset,
            data: data.into(),
            container,
        };
        self.log.propose(&[Change::Write(part)])
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        if self.offset > 0 {
            self.log.propose(&[Change::Discard(Some(self.id))]);
        }
    }
}

fn interrupted() -> BackendError {
    BackendError::Unreachable(
        "the store's leader has changed, and the object was not written: try again".into(),
    )
}
