//! The file in which the folder of an unreplicated store has the store's id. Everything here blocks.

use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt as _;

use anyhow::Result;
use wattle_contracts::id::ComponentId;
use wattle_node_local::data_dir::replace_file;

use super::ProviderFiles;
use super::arrival::{sync, unless_missing};

/// The file's folder within the store's. No release takes it for a database or container, or sends it in a move.
const FOLDER: &str = ".store";
const FILE: &str = "id";

impl ProviderFiles {
    /// The id in the folder of `store`, if it has one.
    pub fn id(&self, store: &ComponentId) -> io::Result<Option<String>> {
        match fs::read(self.of(store).join(FOLDER).join(FILE)) {
            Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Writes the id, durably. It fails without the store's folder, since it must not vouch for a lost one.
    pub fn write_id(&self, store: &ComponentId, id: &str) -> Result<()> {
        let own = self.of(store).join(FOLDER);
        if !own.exists() {
            DirBuilder::new().mode(0o700).create(&own)?;
        }
        replace_file(&own.join(FILE), id.as_bytes())?;

        // The store's folder, the app's and that of all apps may be new too.
        Ok(own.ancestors().skip(1).take(3).try_for_each(sync)?)
    }

    /// Deletes the id, durably, so that the next store to use the folder adopts it.
    pub fn clear_id(&self, store: &ComponentId) {
        let own = self.of(store).join(FOLDER);
        if let Err(error) =
            unless_missing(fs::remove_file(own.join(FILE)).and_then(|()| sync(&own)))
        {
            tracing::warn!(%store, %error, "can't delete the id in the folder of a store");
        }
    }
}
