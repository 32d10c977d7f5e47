//! Sends a file to the node of a store, for a restore or an import.

use std::fs::File;
use std::io::{self, Read as _, Seek as _};

use anyhow::{Context as _, Result, bail};
use futures::TryStreamExt as _;
use ring::digest::{Context as Hasher, SHA256};
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use wattle_contracts::id::{ComponentId, Digest, NodeId};
use wattle_node_api::{Base64Bytes, DataLine, RESTORE_STORE_QUESTION, RestoreStep};

use super::progress::TransferProgress;
use crate::data_access::StoreArgs;

/// The size of one part, in bytes. Each node on the way holds several copies of it.
const PART_BYTES: u64 = 1 << 20;

/// An upload that a node has begun.
pub(super) struct Upload<'a> {
    pub(super) at: &'a StoreArgs,
    pub(super) store: &'a ComponentId,
    /// That node, unless it serves the store.
    pub(super) home: Option<NodeId>,
    pub(super) id: u64,
}

impl Upload<'_> {
    /// Sends the first `size` bytes of `file`, and returns their digest.
    pub(super) async fn send(&self, file: &File, size: u64) -> Result<Digest> {
        let (asker, node) = self.at.connect(self.home, self.store).await?;
        let mut progress = TransferProgress::new("sent", Some(size));

        // The next part is read, hashed and encoded while the node stores the previous one.
        let (ready, mut steps) = mpsc::channel(1);
        let file = file.try_clone()?;
        let upload = self.id;
        let digest = spawn_blocking(move || {
            let mut hasher = Hasher::new(&SHA256);
            for part in parts(&file, size)? {
                let part = part.context("can't read the file")?;
                let length = part.len();
                hasher.update(&part);

                let step = RestoreStep::Part { upload, data: Base64Bytes(part) };
                ready.blocking_send((serde_json::to_string(&step)?, length))?;
            }
            anyhow::Ok(Digest::from_bytes(hasher.finish().as_ref().try_into()?))
        });

        while let Some((step, length)) = steps.recv().await {
            // It is signed only now: a signature expires, and the previous part may have taken minutes.
            let question =
                asker.question_in_json(node, self.store, RESTORE_STORE_QUESTION, step)?;
            let lines = asker.client().post_lines("/v1/questions", &question).await?;
            match lines.try_collect::<Vec<DataLine>>().await?.pop() {
                Some(DataLine::Done) => progress.add(length),
                Some(DataLine::Failed(why)) => bail!(why),
                _ => bail!("the upload was interrupted: run the command again"),
            }
        }
        digest.await?
    }
}

/// The first `size` bytes of `file`.
pub(super) fn parts(
    mut file: &File,
    size: u64,
) -> io::Result<impl Iterator<Item = io::Result<Vec<u8>>>> {
    file.rewind()?;
    Ok((0..size).step_by(PART_BYTES as usize).map(move |start| {
        let mut part = vec![0; (size - start).min(PART_BYTES) as usize];
        file.read_exact(&mut part).map(|()| part)
    }))
}
