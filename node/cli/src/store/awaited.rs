//! The stores of a rebuilt site that wait for a backup of the office's copy.

use std::path::Path;

use anyhow::{Context as _, Result};
use wattle_contracts::id::{CellName, ComponentId};
use wattle_contracts::trust::UnixMillis;
use wattle_node_api::DeclaredStore;

use super::backup::{Backup, Restore};
use super::declared_stores;
use crate::NodeArgs;
use crate::data_access::StoreArgs;
use crate::site::{SiteArgs, fetch_machines};

/// One such store, as a node at the office or at the site sees it.
pub(crate) struct AwaitedStore {
    pub(crate) store: ComponentId,
    /// The time of the rebuild, which tells its backups from those of an earlier one.
    pub(crate) ordered: UnixMillis,
    at: StoreArgs,
}

impl AwaitedStore {
    /// Those of `site`.
    pub(crate) async fn all(node: &NodeArgs, site: &CellName) -> Result<Vec<Self>> {
        let client = node.client()?;
        let label = format!("{}={site}", CellName::LABEL);
        let mut stores = declared_stores(&client, &[("site", &label), ("all", "true")]).await?;
        stores.retain(|one| {
            !one.instance.is_of_other_cell(site.as_str()) && one.identity.awaits_backup
        });
        if stores.is_empty() {
            return Ok(Vec::new());
        }

        let order = fetch_machines(&client, site).await?.rebuild;
        let ordered = order.context("the node lacks the order of the site's rebuild")?.at;
        let at = StoreArgs {
            site: SiteArgs::of(site),
            node: node.clone(),
            moment: None,
            is_write: false,
        };
        let awaited =
            |one: DeclaredStore| Self { store: one.instance.store, ordered, at: at.clone() };
        Ok(stores.into_iter().map(awaited).collect())
    }

    /// Whether the site has a live machine that may become its home.
    pub(crate) async fn has_machine(&self) -> Result<bool> {
        Ok(self.at.awaiting_home(&self.store).await?.is_some())
    }

    /// Writes the office's copy to `file`.
    pub(crate) async fn back_up(&self, file: &Path) -> Result<()> {
        let backup = Backup::new(self.store.clone(), file.into(), self.at.clone());
        backup.write().await.map(drop)
    }

    /// Fills it from `file`, and gives it a home. `replace` deletes the data that an interrupted attempt has left.
    pub(crate) async fn restore(&self, file: &Path, replace: bool) -> Result<()> {
        let restore = Restore {
            file: file.into(),
            store: self.store.clone(),
            replace,
            from_site: None,
            decryption: Default::default(),
            at: self.at.clone(),
        };
        restore.fill(true).await.map(drop)
    }
}
