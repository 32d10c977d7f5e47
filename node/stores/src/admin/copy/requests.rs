//! Operators' requests to copy a store.

use std::sync::Arc;

use anyhow::{Result, anyhow, bail, ensure};
use tokio::sync::mpsc;
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_node_api::{CopyCount, CopyStatus, CopyStore, OpenStore};

use super::ends::ProviderStore;
use super::task::{Copy, CopyTask};
use crate::admin::StoreAdmin;
use crate::admin::requests::STATUS_LINES;
use crate::admin::sessions::StoreSession;
use crate::keys::KeyWriter;

impl StoreAdmin {
    /// Lets another node use a store of this one, to copy into it.
    pub(in crate::admin) async fn open_store(
        self: &Arc<Self>,
        store: &ComponentId,
        request: &OpenStore,
    ) -> Result<StoreSession> {
        let desired = self.refresher.fresh_desired_state();
        ensure!(
            self.providers.serves_key_value(&desired, store),
            "`{store}` is not served by this node; try again"
        );
        ensure!(
            !self.keyvalue.is_leaving(&self.providers.handoff_name(store)),
            "`{store}` is being moved or copied"
        );
        if let Some(other) = self.providers.switched_to(store) {
            let links = desired.links_to(store);
            ensure!(
                links == 0,
                "`{store}` was switched to `{other}`, and forwards to it the calls of {links} \
                 links that still lead to `{store}` (wattle app link ls): point them to `{other}` \
                 first"
            );
            if let Some(until) = desired.is_called_until(store, self.state.now()) {
                tokio::time::sleep_until(self.state.started() + until.elapsed()).await;
            }
            // It has no callers any more, and its data is older than the incoming copy.
            self.forget_switch(store).await?;
        }
        match self.store_sessions.open(store.clone(), request.by) {
            Some(session) => Ok(session),
            None => bail!("too many copies to this node are in progress; try again later"),
        }
    }

    /// Makes the switched `store` an empty one that serves again.
    async fn forget_switch(self: &Arc<Self>, store: &ComponentId) -> Result<()> {
        let name = self.providers.handoff_name(store);
        if !self.providers.replicas().has(store) || name != store.to_string() {
            return self.keyvalue.forget(&name).await;
        }

        // A group deletes through its log, whose replay would otherwise bring keys back.
        self.keyvalue.stay(&name).await?;
        let stale = self.end(store, None);
        let cleared = KeyWriter::new(&stale).clear().await;
        cleared.map_err(|why| {
            anyhow!("can't delete the stale keys of `{store}`: {why:#}; try again with --delete")
        })
    }

    fn end(
        self: &Arc<Self>,
        store: &ComponentId,
        elsewhere: Option<(NodeId, u64)>,
    ) -> ProviderStore {
        ProviderStore { stores: Arc::clone(self), store: store.clone(), elsewhere }
    }

    /// Copies a store that this node serves, as long as the caller listens.
    pub(in crate::admin) fn copy_store(
        self: &Arc<Self>,
        from: &ComponentId,
        request: CopyStore,
    ) -> Result<mpsc::Receiver<CopyStatus>> {
        let CopyStore { to, node: server, session, delete, switch } = request;
        let desired = self.refresher.fresh_desired_state();
        ensure!(
            self.providers.serves_key_value(&desired, from),
            "`{from}` is not served by this node; try again"
        );
        ensure!(!self.store_sessions.is_used(from), "a copy into `{from}` is in progress");
        let elsewhere = if server == self.state.id() {
            self.check_session(session, &to, server).map(|()| None)?
        } else {
            Some((server, session))
        };
        let (status, lines) = mpsc::channel(STATUS_LINES);
        match self.providers.switched_to(from) {
            // Only the links were not changed yet.
            Some(there) if there == to && switch => {
                let (count, not_compared) = (CopyCount::default(), None);
                status.try_send(CopyStatus::Copied { count, not_compared, switched: true })?;
                return Ok(lines);
            }
            Some(there) => {
                bail!("`{from}` was switched to `{there}`, which has its data: copy that")
            }
            None => {}
        }
        ensure!(
            !switch || (self.alone_serves(&desired, from) && elsewhere.is_none()),
            "this node can't forward requests to `{to}` on behalf of `{from}`; try again"
        );
        let source = self.end(from, None);
        let destination = self.end(&to, elsewhere);
        let (stores, from) = (Arc::clone(self), from.clone());
        let task = CopyTask { stores, from, to, deletes: delete, switches: switch };
        tokio::spawn(async move { Copy::new(task, &source, &destination, status).run().await });
        Ok(lines)
    }
}
