//! The requests between a follower and its sources, at both ends.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::{StoreInstance, StoreSite};
use wattle_contracts::wire::{self, WireError};
use wattle_mesh_core::authorization::senders::StoreSenders;
use wattle_mesh_core::following::{Point, Progress, Purpose, Segment, SourceRole};
use wattle_mesh_net::Reply;
use wattle_node_base::bulk::{BulkTransfer, Offered, Packing};
use wattle_node_base::rpc::{self, Protocol};

use super::FollowerHost;

/// Maximum size of a segment, in bytes: some changes, and the largest effect after them.
pub const MAX_SEGMENT_BYTES: usize = 32 << 20;

/// The size of a segment that crosses no line, in bytes.
pub(super) const LOCAL_SEGMENT_BYTES: usize = 1 << 20;

/// Timeout of a request on a short line.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A request about the store in the call's route.
#[derive(Debug, Serialize, Deserialize)]
struct Request {
    site: Option<StoreSite>,
    /// `None` tells a follower that the caller has news.
    pull: Option<(Pull, Packing)>,
}

/// A follower's request for one segment. Its source then tells it of the next change.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Pull {
    pub(super) purpose: Purpose,
    /// Whether the callee should answer from its own archive, and not from its replica.
    pub(super) is_for_follower: bool,
    pub(super) want: Want,
    /// Asks the leader up to which time the answer is complete. Repeated requests have the same number.
    pub(super) confirmation: Option<u64>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Want {
    /// Only the state of the source.
    Nothing,
    /// The first segment of a run.
    Base,
    After(Progress),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Answer {
    pub(crate) role: SourceRole,
    /// The newest whole state of the source.
    pub(crate) head: Option<Point>,
    pub(crate) segment: Option<Segment>,
}

impl Request {
    fn senders(&self) -> StoreSenders {
        match self.pull {
            // The follower then asks the sources that it chooses itself.
            None => StoreSenders::Members,
            // Those that `history` or `copies` selects.
            Some(_) => StoreSenders::Named,
        }
    }
}

impl rpc::Request for Request {
    const PROTOCOL: Protocol = Protocol::Followers;

    type Response = Bytes;

    fn decode(response: Bytes) -> Result<Bytes, WireError> {
        Ok(response)
    }
}

impl FollowerHost {
    /// Answers a request of the node `from` about `store`.
    pub async fn serve(
        &self,
        from: NodeId,
        store: &ComponentId,
        payload: &[u8],
    ) -> Result<Reply, CallError> {
        let served = async {
            let request: Request = wire::decode(payload)?;
            let instance = StoreInstance { store: store.clone(), site: request.site.clone() };
            self.data.state.check_sender(request.senders(), from, &instance)?;

            let Some((pull, packing)) = request.pull else {
                self.wake_followers(&instance);
                return Ok(Vec::new());
            };

            ensure!(
                self.may_follow(from, pull.purpose, &instance),
                "by its records, this node keeps no {} of the store",
                pull.purpose.word()
            );
            let answer =
                wire::encode(&self.answer_in_time(from, &instance, pull, packing.size()).await?)?;
            let (offered, head) = self.data.state.parcels().offer(from, answer, packing).await?;
            anyhow::Ok([wire::encode(&offered)?.as_slice(), &head].concat())
        };
        match served.await {
            Ok(response) => Ok(Reply::new(Bytes::from(response))),
            Err(error) => Err(CallError::new(ErrorKind::NotLinked, format!("{error:#}"))),
        }
    }

    /// Sends `pull` to `node`, which may be this one.
    pub(super) async fn pull(
        &self,
        node: NodeId,
        instance: &StoreInstance,
        pull: Pull,
    ) -> Result<Answer> {
        let state = &self.data.state;
        if node == state.id() {
            return self.answer_in_time(node, instance, pull, LOCAL_SEGMENT_BYTES).await;
        }

        let response =
            self.call(node, instance, Some((pull, state.parcels().packing(node)))).await?;
        let (offered, head): (Offered, _) = wire::decode_first(&response)?;
        let transfer = BulkTransfer::begin(state, &instance.store, node, 0)?;
        let answer = transfer.receive(offered, response.slice_ref(head), MAX_SEGMENT_BYTES).await?;
        Ok(wire::decode_large(&answer)?)
    }

    /// Tells the followers of `instance` on `node` that this one has news.
    pub(super) async fn notify(&self, node: NodeId, instance: &StoreInstance) -> Result<()> {
        if node == self.data.state.id() {
            self.wake_followers(instance);
            return Ok(());
        }
        self.call(node, instance, None).await.map(drop)
    }

    /// Whether `node` may have all the data of `instance` for `purpose`.
    pub fn may_follow(&self, node: NodeId, purpose: Purpose, instance: &StoreInstance) -> bool {
        let state = &self.data.state;
        let (desired, view) =
            (self.data.refresher.fresh_desired_state(), state.view().unwrap_or_default());
        let known = purpose.declaration(&desired, &instance.store).zip(view.node(node));
        known.is_some_and(|(spec, node)| purpose.selects(spec, instance, &node.about.labels))
            && !state.is_gone(node)
    }

    /// Answers `pull` from the store itself; `None` if this node has no replica of it.
    async fn answer_from_store(
        &self,
        from: NodeId,
        instance: &StoreInstance,
        pull: &Pull,
        size: usize,
    ) -> Result<Option<Answer>> {
        let replicas = self.data.providers.replicas();
        if replicas.source_role(instance).is_some() {
            return replicas
                .feed(instance, pull.purpose, pull.want.clone(), pull.confirmation.is_some(), size)
                .await
                .map(Some);
        }
        if self.takes_snapshots(instance) {
            return self.snapshots.answer(&self.data, from, instance, pull, size).await.map(Some);
        }
        Ok(None)
    }

    /// Whether this node has a serving replica of the `each-side` store `instance`.
    pub fn takes_snapshots(&self, instance: &StoreInstance) -> bool {
        self.data.providers.each_side().service(&instance.store).is_some()
            && instance.is_used_by(self.data.state.published().labels())
    }

    async fn answer_in_time(
        &self,
        from: NodeId,
        instance: &StoreInstance,
        pull: Pull,
        size: usize,
    ) -> Result<Answer> {
        self.news().note_pull(instance, from);
        let answer = async {
            if pull.is_for_follower {
                return self.answer_from_archive(instance, &pull).await;
            }
            let _turn = self.pulls.acquire().await?;
            self.answer_from_store(from, instance, &pull, size)
                .await?
                .context("it has no working replica")
        };
        timeout(TIMEOUT, Box::pin(answer)).await.map_err(|_| anyhow!("it is busy"))?
    }

    async fn answer_from_archive(&self, instance: &StoreInstance, pull: &Pull) -> Result<Answer> {
        let follower =
            self.followers.find(pull.purpose, instance).context("it does not follow the store")?;
        let mut archive = self.followers.archive(&follower).await?;
        let role = if follower.with(|status| status.is_stalled) {
            SourceRole::Stalled
        } else {
            SourceRole::Follower
        };
        Ok(Answer { role, head: archive.head(), segment: archive.next(&pull.want).await? })
    }

    fn wake_followers(&self, instance: &StoreInstance) {
        for follower in
            Purpose::ALL.into_iter().filter_map(|purpose| self.followers.find(purpose, instance))
        {
            follower.wake.notify_one();
        }
    }

    async fn call(
        &self,
        node: NodeId,
        instance: &StoreInstance,
        pull: Option<(Pull, Packing)>,
    ) -> Result<Bytes> {
        let request = Request { site: instance.site.clone(), pull };
        let call = self.data.state.client()?.about(&instance.store).call(node, &request, TIMEOUT);
        call.await.map_err(|error| anyhow!(error.message))
    }
}
