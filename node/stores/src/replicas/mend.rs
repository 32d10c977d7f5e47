//! Repairs a damaged replica in place, with sound extents of the other members.
//!
//! A replica knows the checksum that each extent should have, and accepts only bytes with that checksum. Mending therefore
//! changes no data, and needs neither the log nor a quorum. Any member can help, also one that is damaged elsewhere.
//!
//! If that fails, the replica needs a new copy. It notes its own damage before it asks about that of the others, so two damaged
//! replicas never give up their data by counting on each other.

use std::fmt::Display;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::consensus::{Member, ReplicaState, ReplicaStatus};
use wattle_contracts::id::NodeId;
use wattle_contracts::record::StoreInstance;
use wattle_mesh_core::deployment::{ReplicaTrouble, StoreStatus, VoterCondition};
use wattle_node_providers::error::BackendError;
use wattle_node_providers::replication::{Extent, Machine};
use wattle_node_storage::state::{IsCancelled, note_damage};

use super::ReplicaHost;
use super::gaps::RowQuery;
use super::group::Group;
use super::transport::{self, Request};

/// Timeout of one question. It allows for a whole chunk on a slow line.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(10);

/// The time for which work waits for mending. It holds back the log, and must not be taken for a hung disk.
const WORK_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum number of searches for damage in one repair.
const MAX_SEARCHES: usize = 16;

/// The time for members to apply what is committed.
pub(super) const APPLY_TIME: Duration = Duration::from_millis(500);

/// Limits the concurrent reads for other nodes.
static READS: Semaphore = Semaphore::const_new(8);

/// A question of a damaged replica to another member.
#[derive(Serialize, Deserialize)]
pub(super) enum Question {
    /// The reply is one byte, which is 0 unless the member knows of damage in its own data.
    IsDamaged,
    /// The reply is a chunk of the extent after this many bytes. It is empty if the member lacks the extent.
    Read(Extent, u64),
    /// The reply is a chunk of encoded rows after this many bytes. It is empty if the member can't supply them.
    Rows(RowQuery, u64),
}

impl ReplicaHost {
    /// Mends as much of this node's replica of `instance` as the other members can supply.
    pub(crate) async fn mend(&self, instance: &StoreInstance) {
        let Some(group) = self.group(instance) else { return };
        for search in 0..MAX_SEARCHES {
            match self.mend_once(&group).await {
                Ok((found, mended)) if found == mended && found < Extent::MAX_FOUND => return,
                Ok((_, 0)) if search > 0 => return,
                // An extent that has just changed may differ between the members.
                Ok(_) => sleep(APPLY_TIME).await,
                Err(error) => {
                    tracing::warn!(%error, "can't repair this node's replica of {instance} in place");
                    return;
                }
            }
        }
    }

    /// Whether this node's replica of `instance` has known damage.
    pub(crate) fn is_damaged(&self, instance: &StoreInstance) -> bool {
        self.group(instance).is_some_and(|group| group.with(|shared| shared.is_damaged))
    }

    /// Records the result of a check of this node's replica of `instance`.
    pub(crate) fn set_damaged(&self, instance: &StoreInstance, is_damaged: bool) {
        if let Some(group) = self.group(instance) {
            group.with(|shared| shared.is_damaged = is_damaged);
        }
    }

    /// Whether the `voters` of `instance` have a quorum without this node, and without those that have known damage.
    pub(crate) async fn has_sound_quorum(
        &self,
        instance: &StoreInstance,
        voters: Vec<NodeId>,
    ) -> bool {
        let mut conditions = Vec::new();
        for node in voters {
            let is_sound = self.is_other_node(node) && self.is_sound_on(node, instance).await;
            let condition = if is_sound { VoterCondition::Sound } else { VoterCondition::Down };
            conditions.push((node, condition));
        }
        StoreStatus::new(conditions).serves()
    }

    /// Applies `effects`. New damage is repaired from the replica's own log, or else by mending.
    pub(super) async fn apply_with_mending(
        &self,
        group: &Group,
        machine: &dyn Machine,
        effects: Vec<(u64, Bytes)>,
    ) -> Result<(), BackendError> {
        let outcome = machine.apply(effects.clone()).await;
        if !matches!(outcome, Err(BackendError::Damaged(_))) {
            return outcome;
        }
        note_damage();
        if group.with(|shared| shared.is_damaged) {
            return outcome;
        }

        if let Ok(saved) = self.saved_log(group).await {
            // Later parts would make the staged file differ from those of the other members in a comparison.
            let last = effects.last().map_or(0, |(index, _)| *index);
            let mut log = saved.effects();
            log.retain(|(index, _)| *index <= last);
            machine.restage(log).await?;
        }
        self.with_mending(group, || machine.apply(effects.clone())).await
    }

    /// Runs `work`. If that meets new damage, it runs once more after mending.
    pub(super) async fn with_mending<'a, T>(
        &self,
        group: &Group,
        work: impl Fn() -> BoxFuture<'a, Result<T, BackendError>>,
    ) -> Result<T, BackendError> {
        let outcome = work().await;
        if !matches!(outcome, Err(BackendError::Damaged(_))) {
            return outcome;
        }
        // The background check has time for all that is left.
        note_damage();
        if group.with(|shared| shared.is_damaged) {
            return outcome;
        }

        _ = timeout(WORK_TIMEOUT, Box::pin(self.mend(&group.instance))).await;
        let outcome = work().await;
        group.with(|shared| shared.is_damaged |= matches!(outcome, Err(BackendError::Damaged(_))));
        outcome
    }

    /// Turns damage, which would cost the replica its data, into a plain failure while the others need that data.
    pub(super) async fn unless_needed<T>(
        &self,
        group: &Group,
        outcome: Result<T, BackendError>,
    ) -> Result<T, BackendError> {
        let Err(BackendError::Damaged(why)) = outcome else { return outcome };
        let voters: Vec<NodeId> =
            members(group).into_iter().filter(|one| one.is_voter).map(|one| one.node).collect();
        let votes = group.with(|shared| shared.status.as_ref().is_some_and(works))
            && !voters.iter().all(|node| self.is_other_node(*node));
        if votes && !Box::pin(self.has_sound_quorum(&group.instance, voters)).await {
            return Err(BackendError::other(with_remedy(group, &why)));
        }
        Err(BackendError::Damaged(why))
    }

    /// Answers `caller`, if it is a member of `instance`.
    pub(super) async fn answer_member(
        &self,
        caller: NodeId,
        instance: &StoreInstance,
        question: Question,
    ) -> Result<Bytes, CallError> {
        let caller = self.state.mesh_started()?.first(caller);
        let Some(group) = self.group(instance).filter(|group| group.has_member(caller)) else {
            let why = format!("node {} is no member of {instance}", self.state.node_name(caller));
            tracing::info!("refusing to help with a repair: {why}");
            return Err(CallError::new(ErrorKind::NotAllowed, why));
        };

        match question {
            Question::IsDamaged => Ok(vec![u8::from(self.is_damaged(instance))].into()),
            Question::Rows(query, skipped) => {
                let _permit = READS.acquire().await;
                Ok(self.rows_for(&group, query, skipped).await.unwrap_or_default())
            }
            Question::Read(extent, skipped) => {
                let Some(machine) = open_machine(&group).await else { return Ok(Bytes::new()) };
                let _permit = READS.acquire().await;
                let read = machine.read_extent(extent, skipped).await;
                Ok(read.unwrap_or_default().into())
            }
        }
    }

    /// The other members that can help with a repair.
    pub(super) fn donors(&self, group: &Group) -> Vec<NodeId> {
        let nodes = members(group).into_iter().map(|one| one.node);
        nodes.filter(|node| self.is_other_node(*node) && self.state.reads_0_4(*node)).collect()
    }

    /// Returns the numbers of extents that one search has found, and of those that were mended.
    async fn mend_once(&self, group: &Group) -> Result<(usize, usize), BackendError> {
        let mut donors = self.donors(group);
        let Some(machine) = open_machine(group).await.filter(|_| !donors.is_empty()) else {
            return Ok((0, 0));
        };

        let cancel = self.state.stopping().child_token();
        let _cancel_on_drop = cancel.clone().drop_guard();
        let is_cancelled: IsCancelled = Arc::new(move || cancel.is_cancelled());
        let found = machine.damaged_extents(is_cancelled).await?;
        drop(machine);

        let instance = &group.instance;
        let mut mended = 0;
        for extent in &found {
            mended += usize::from(self.mend_extent(group, extent, &mut donors).await?);
        }
        if mended > 0 {
            tracing::warn!(
                parts = mended,
                "repaired damage in {instance} from the other replicas; check this node's disk"
            );
        }
        Ok((found.len(), mended))
    }

    /// Tries the `donors` in turn, and drops those that don't respond.
    async fn mend_extent(
        &self,
        group: &Group,
        extent: &Extent,
        donors: &mut Vec<NodeId>,
    ) -> Result<bool, BackendError> {
        for donor in donors.clone() {
            let Ok(bytes) = self.fetch_extent(donor, &group.instance, extent).await else {
                donors.retain(|other| *other != donor);
                continue;
            };

            // Held during the write, which a replica that is loaded again would not know of.
            let current = group.machine.lock().await;
            let Some(machine) = current.as_ref().and_then(Weak::upgrade) else { break };
            if machine.mend(extent.clone(), bytes).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// As much of `extent` as `donor` has.
    async fn fetch_extent(
        &self,
        donor: NodeId,
        instance: &StoreInstance,
        extent: &Extent,
    ) -> Result<Vec<u8>, CallError> {
        let mut bytes = Vec::new();
        while (bytes.len() as u64) < extent.size {
            let question = Question::Read(extent.clone(), bytes.len() as u64);
            let chunk = self.ask_member(donor, instance, question).await?;
            bytes.extend_from_slice(&chunk);
            if (chunk.len() as u64) < Extent::CHUNK_BYTES {
                break;
            }
        }
        Ok(bytes)
    }

    async fn is_sound_on(&self, node: NodeId, instance: &StoreInstance) -> bool {
        let status = self.status_of(node, instance).await.ok().flatten();
        if !status.as_ref().is_some_and(works) {
            return false;
        }
        if self.state.reads_0_4(node) {
            match self.ask_member(node, instance, Question::IsDamaged).await {
                Err(error) if error.kind == ErrorKind::NotAllowed => {}
                reply => return reply.is_ok_and(|reply| reply.first() == Some(&0)),
            }
        }

        // An older node can't be asked, and a former member gets no answer. Gossip has the same fact a little later.
        let Some(mesh) = self.state.mesh() else { return false };
        let view = mesh.view();
        let failure =
            view.node(mesh.present(node)).and_then(|it| it.runs.failing.get(&instance.store));
        failure.is_none_or(|failure| failure.trouble() != ReplicaTrouble::Damaged)
    }

    pub(super) async fn ask_member(
        &self,
        node: NodeId,
        instance: &StoreInstance,
        question: Question,
    ) -> Result<Bytes, CallError> {
        let request = Request::Mend(instance.store.clone(), instance.site.clone(), question);
        transport::call(&self.state, node, request, QUESTION_TIMEOUT).await
    }

    fn is_other_node(&self, node: NodeId) -> bool {
        self.state.mesh().is_some_and(|mesh| mesh.present(node) != self.state.id())
    }
}

pub(super) async fn open_machine(group: &Group) -> Option<Arc<dyn Machine>> {
    group.machine.lock().await.as_ref().and_then(Weak::upgrade)
}

/// Describes damage that stops a replica. An only replica needs an operator.
pub(super) fn with_remedy(group: &Group, why: &impl Display) -> String {
    if members(group).len() > 1 {
        return why.to_string();
    }
    format!(
        "{why}; to continue without the damaged data, run: wattle store repair {}",
        group.name.storage
    )
}

fn members(group: &Group) -> Vec<Member> {
    group.with(|it| it.status.iter().flat_map(|it| &it.members).map(|it| it.member).collect())
}

pub(super) fn works(status: &ReplicaStatus) -> bool {
    status.has_data && matches!(status.state, ReplicaState::Leader | ReplicaState::Follower)
}
