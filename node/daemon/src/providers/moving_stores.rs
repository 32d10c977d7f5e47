//! Admits requests to the embedded SQL databases and blob stores of this node, which may be moving.

use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::ComponentId;
use wattle_contracts::record::ReplicationMode;
use wattle_node_providers::backends::LocalProvider;
use wattle_node_providers::error::BackendError;
use wattle_node_providers::keyvalue::StoreHost as _;
use wattle_node_storage::state::{GatePass, StoreAway, StoreGate};

use super::ProviderHost;
use crate::peers::not_running;

/// The decision on a new request.
pub(crate) enum StoreEntry {
    /// This node serves it. A move waits until the pass is dropped.
    Served(Option<GatePass>),
    /// The store has left, and the caller has to look for its new home.
    Left,
}

impl ProviderHost {
    /// Admits a new request to `server`. It waits during the last phase of a move.
    pub(crate) async fn enter_store(
        &self,
        provider: &ComponentId,
        server: &LocalProvider<'_>,
    ) -> Result<StoreEntry, CallError> {
        if !matches!(server, LocalProvider::Backend(backend) if backend.is_embedded()) {
            return Ok(StoreEntry::Served(None));
        }
        if let Some(end) = self.hold_end(provider) {
            end.await?;
            if !self.is_home_of(provider) {
                return Ok(StoreEntry::Left);
            }
        }
        match self.mode_of(provider) {
            Some(ReplicationMode::Majority) => {
                return Ok(Box::pin(self.enter_replica(provider)).await);
            }
            None if self.keyvalue.has_moves() => {}
            Some(ReplicationMode::EachSide) | None => return Ok(StoreEntry::Served(None)),
        }
        // Boxed, to keep each request's future small.
        Box::pin(self.enter_moving_store(provider)).await
    }

    /// Like [`Self::enter_store`], for a request from another node.
    pub(crate) async fn enter_served_store(
        &self,
        provider: &ComponentId,
        server: &LocalProvider<'_>,
    ) -> Result<Option<GatePass>, CallError> {
        match self.enter_store(provider, server).await? {
            StoreEntry::Served(pass) => Ok(pass),
            StoreEntry::Left => {
                Err(CallError::new(ErrorKind::Unreachable, not_running(provider, self.state.id())))
            }
        }
    }

    /// Checks that this node may open the files of `provider`. No move begins its last phase until the pass is dropped.
    pub(super) async fn open_store(
        &self,
        provider: &ComponentId,
    ) -> Result<GatePass, BackendError> {
        let pass =
            StoreGate::of(&self.provider_files.of(provider)).pass().map_err(BackendError::other)?;
        let admitted = self.keyvalue.admit(&provider.to_string()).await;
        admitted
            .map_err(|why| BackendError::other(format!("`{provider}` is not served: {why:#}")))?;

        let home = self.state.own_instance(provider);
        let verified = home.map_or(Ok(()), |home| self.state.holds().verify_home(&home));
        verified
            .map_err(|hold| BackendError::other(format!("`{provider}` is not served: {hold}")))?;
        Ok(pass)
    }

    /// Admits a request to the leader. It waits during a handover, after which it has to look for the next leader.
    async fn enter_replica(&self, provider: &ComponentId) -> StoreEntry {
        let Some((_, tenure)) = self.replicas.tenure(provider) else { return StoreEntry::Left };
        match tenure.gate().enter().await {
            Ok(pass) if !tenure.is_over() => StoreEntry::Served(Some(pass)),
            _ => StoreEntry::Left,
        }
    }

    async fn enter_moving_store(&self, provider: &ComponentId) -> Result<StoreEntry, CallError> {
        let Ok(pass) = StoreGate::of(&self.provider_files.of(provider)).enter().await else {
            return Ok(StoreEntry::Left);
        };
        let Err(why) = self.keyvalue.admit(&provider.to_string()).await else {
            return Ok(StoreEntry::Served(Some(pass)));
        };
        match why.downcast_ref::<StoreAway>() {
            // The caller may have routed the request by older records than this node has now.
            Some(away) if *away == StoreAway::Moving || !self.is_home_of(provider) => {
                Ok(StoreEntry::Left)
            }
            _ => Err(CallError::new(
                ErrorKind::Unreachable,
                format!("`{provider}` is not served: {why:#}"),
            )),
        }
    }
}
