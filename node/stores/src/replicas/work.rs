//! Executes a replica's work on its data.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::spawn_blocking;
use wattle_contracts::consensus::{Member, ReplicaState, ReplicaStatus};
use wattle_contracts::id::{ComponentId, Digest};
use wattle_contracts::record::StoreInstance;
use wattle_mesh_core::consensus::{Action, Aside, Decision, Work, Worked};
use wattle_mesh_core::following::without_stamps;
use wattle_node_base::state::NodeState;
use wattle_node_providers::backends::Service;
use wattle_node_providers::error::BackendError;
use wattle_node_providers::replication::{Machine, Piece, Tenure};
use wattle_node_storage::state::{KeptCopy, Stamp, StampMismatch, StoreGate};

use super::ReplicaHost;
use super::group::Group;
use super::journal::LockedJournal;
use super::journal_copy::{JournalCursor, JournalPiece};
use super::mend::with_remedy;
use crate::asides::Purpose;

/// The time for requests that were admitted to the embedded backend to reach its files.
const SETTLE_TIME: Duration = Duration::from_millis(100);

/// The time for its open transactions and uploads to end.
const DRAIN_TIME: Duration = Duration::from_secs(35);

/// The end of some work.
pub(super) struct Done {
    pub(super) result: Worked,
    /// The data, which the first work opens.
    pub(super) machine: Option<Arc<dyn Machine>>,
    pub(super) service: Option<Service>,
    /// The files were deleted or replaced while they were open, which makes the result void.
    pub(super) lost_files: Option<StampMismatch>,
}

pub(super) async fn run(
    host: Arc<ReplicaHost>,
    group: Arc<Group>,
    machine: Option<Arc<dyn Machine>>,
    work: Work,
    tenure: Option<Tenure>,
) -> Done {
    let mut done = Done { result: Worked::Done, machine, service: None, lost_files: None };
    let mut journal = host.journal(&group).await;
    let outcome = match host.before_work(&group, &mut journal, &work).await {
        Ok(()) => host.work(&group, &mut done, &mut journal, work, tenure).await,
        Err(error) => Err(BackendError::other(error)),
    };
    drop(journal);

    done.result = match outcome {
        Ok(result) => result,
        Err(BackendError::Damaged(why)) => Worked::Damaged(with_remedy(&group, &why)),
        Err(BackendError::Mismatch(why)) => Worked::Mismatch(why.to_string()),
        Err(error) => Worked::Failed(error.to_string()),
    };
    if matches!(done.result, Worked::Failed(_)) {
        done.lost_files = host.stamp_mismatch(&group).await.unwrap_or_default();
    }
    done
}

/// Flushes the data.
async fn flush(group: &Group, machine: &dyn Machine) -> Result<Option<u64>, BackendError> {
    check_flush(machine.flush().await?, group.with(|shared| shared.can_replay_lost_writes))
}

/// Counts a lost write as damage, unless the log is kept for it.
fn check_flush(first_left: Option<u64>, can_replay: bool) -> Result<Option<u64>, BackendError> {
    if first_left == Some(0) && !can_replay {
        let why = "its disk has lost a write: restart the node";
        return Err(BackendError::Damaged(why.into()));
    }
    Ok(first_left)
}

impl ReplicaHost {
    /// The data under the name `storage`, of a store of `contract`.
    pub(super) fn machine(
        &self,
        contract: &str,
        storage: &ComponentId,
    ) -> Result<Arc<dyn Machine>, BackendError> {
        self.data_of(storage).machine(contract, storage)
    }

    async fn work(
        &self,
        group: &Group,
        done: &mut Done,
        journal: &mut LockedJournal,
        work: Work,
        tenure: Option<Tenure>,
    ) -> Result<Worked, BackendError> {
        let machine = match &done.machine {
            Some(machine) => Arc::clone(machine),
            None => {
                self.close_backend(&group.name.storage).await?;
                let machine = self.machine(&group.name.contract, &group.name.storage)?;
                *group.machine.lock().await = Some(Arc::downgrade(&machine));
                Arc::clone(done.machine.insert(machine))
            }
        };
        match work {
            Work::Open { is_new } => {
                if let Some(why) = self.stamp_mismatch(group).await? {
                    return Ok(Worked::Missing(format!(
                        "{why}; mount its disk, or see: wattle store check"
                    )));
                }
                machine.open(is_new).await?;
            }
            Work::Apply(effects) if let Some(piece) = JournalPiece::parse(&effects) => {
                journal.or_clear(move |it| piece.write(it)).await;
            }
            Work::Apply(effects) => {
                machine.defer_writes(group.with(|shared| shared.may_defer_writes));
                let bare = without_stamps(effects.clone());
                let applied = self.apply_with_mending(group, &*machine, bare).await;
                self.unless_needed(group, applied).await?;
                self.record_changes(group, journal, effects).await;
            }
            Work::CaughtUp => machine.caught_up().await?,
            Work::Flush => {
                let flushed = self.with_mending(group, || Box::pin(flush(group, &*machine))).await;
                let first_left = self.unless_needed(group, flushed).await?;
                done.lost_files = self.stamp_mismatch(group).await?;
                if done.lost_files.is_none() {
                    self.write_stamp(group, machine).await?;
                }
                return Ok(Worked::Flushed(first_left));
            }
            Work::Read(cursor, size) if let Some(place) = JournalCursor::parse(&cursor) => {
                return place.answer(group, journal, size).await.map_err(BackendError::other);
            }
            Work::Read(cursor, size) => {
                let read = self.with_mending(group, || machine.read(cursor.clone(), size)).await;
                let Piece { effect, next } = self.unless_needed(group, read).await?;
                return Ok(Worked::Piece(effect, next));
            }
            // Mended rows may be newer than this entry, and a difference would cost the replica its vote.
            Work::Checksum(..) if group.with(|shared| shared.applied < shared.mended_until) => {
                return Err(BackendError::Damaged("it is catching up after a repair".into()));
            }
            Work::Checksum(cursor, size) => {
                // A comparison is about the data on the disks. The read mends damage, and the next flush tries again.
                if cursor.is_empty()
                    && let Err(error) = machine.flush().await
                    && !matches!(error, BackendError::Damaged(_))
                {
                    return Err(error);
                }
                let read = self.with_mending(group, || machine.read(cursor.clone(), size)).await;
                let Piece { effect, next } = read?;
                let sum = Digest::of(&effect).as_bytes().first_chunk().copied().unwrap_or_default();
                return Ok(Worked::Checksum(u64::from_be_bytes(sum), next));
            }
            Work::SetAside(aside) => self.set_aside(group, &*machine, *aside).await?,
            Work::Restore => self.restore(group, &*machine).await.inspect_err(|error| {
                group.with(|shared| shared.resume_error = Some(error.to_string()));
            })?,
            Work::Clear => {
                machine.clear().await?;
                group.with(|shared| shared.is_damaged = false);
                group.with(|shared| shared.mended_until = 0);
                group.with(|shared| shared.last_write = None);
            }
            Work::Lead(_) => {
                let tenure = tenure.ok_or_else(|| BackendError::other("the tenure has ended"))?;
                done.service = Some(machine.lead(tenure).await?);
            }
            Work::Follow => machine.follow().await?,
        }
        Ok(Worked::Done)
    }

    /// Compares a replica's files with the stamp of their last flush.
    pub(super) async fn stamp_mismatch(
        &self,
        group: &Group,
    ) -> Result<Option<StampMismatch>, BackendError> {
        let Some(stamp) = group.with(|shared| shared.stamp.clone()) else { return Ok(None) };
        let folder = self.files.of(&group.name.storage);
        let compared = spawn_blocking(move || stamp.mismatch(&folder)).await;
        compared.map_err(BackendError::other)?.map_err(BackendError::other)
    }

    /// Stamps the files of a replica that has just flushed them, if it has files.
    async fn write_stamp(
        &self,
        group: &Group,
        machine: Arc<dyn Machine>,
    ) -> Result<(), BackendError> {
        // A checkpoint holds the lock of a database while it waits for the disk.
        let files = spawn_blocking(move || machine.lasting_files()).await;
        let Some(files) = files.map_err(BackendError::other)? else { return Ok(()) };
        let folder = self.files.of(&group.name.storage);
        let last = group.with(|shared| shared.stamp.clone());
        let is_first = last.is_none();
        let written = spawn_blocking(move || Stamp::write(&folder, last.as_deref(), files)).await;
        let is_full = |kind| matches!(kind, ErrorKind::StorageFull | ErrorKind::QuotaExceeded);
        match written.map_err(BackendError::other)? {
            Ok(stamp) => group.with(|shared| shared.stamp = Some(Arc::new(stamp))),
            // The log may hold the deletions that make room, so the first stamp waits for a later flush.
            Err(error) if is_first && is_full(error.kind()) => {}
            Err(error) => return Err(BackendError::other(error)),
        }
        Ok(())
    }

    /// Ends the embedded backend's use of the files of `storage`.
    async fn close_backend(&self, storage: &ComponentId) -> Result<(), BackendError> {
        if self.backends.service(storage).is_some() {
            tokio::time::sleep(SETTLE_TIME).await;
            let busy = || BackendError::other("a transaction or an upload does not end");
            StoreGate::of(&self.files.of(storage)).seal(DRAIN_TIME).await.ok_or_else(busy)?.leave();
            self.backends.retain(|provider| provider != storage);
        }
        Ok(())
    }

    /// Keeps any data of a replica as a store that no app declares.
    async fn set_aside(
        &self,
        group: &Group,
        machine: &dyn Machine,
        aside: Aside,
    ) -> Result<(), BackendError> {
        if aside.is_whole {
            // The whole log is applied, so a page that still differs is damaged, and waiting would not help.
            machine.caught_up().await?;
            if machine.flush().await?.is_some() {
                return Err(BackendError::Damaged("its disk has lost a write".into()));
            }
        } else {
            // The log is gone, so this keeps the effects in memory, as far as the damage allows.
            _ = machine.flush().await;
        }

        let instance = &group.instance;
        let is_replaced = aside.lineage.is_some()
            && !aside.is_fork(&[])
            && !self.is_deleted(instance)
            && group.with(|shared| shared.resumed.is_none());
        let purpose = if is_replaced { Purpose::Previous } else { Purpose::Fenced };
        let copy = KeptCopy {
            instance: instance.clone(),
            incarnation: self.state.data_incarnation(instance),
            contract: group.name.contract.clone(),
            aside,
            last_write: group.with(|shared| shared.last_write),
            is_partial: false,
            was_declared: false,
        };
        let values = machine.lasting_files().is_none().then_some(machine);
        let storage = &group.name.storage;
        let kept = match self.asides.keep(storage, values, copy, purpose).await {
            // The replica would give up on the data, and a repair saves all but the damaged pages.
            Err(BackendError::Damaged(why)) if !aside.is_whole && aside.is_fork(&[]) => {
                let advice = format!(
                    "its data can't be set aside: {why}; run: wattle store repair {storage}"
                );
                return Err(BackendError::other(advice));
            }
            kept => kept?,
        };
        match kept {
            Some(name) if is_replaced => {
                tracing::info!(
                    "this node keeps its data of {instance} as `{name}` until it is replaced"
                );
            }
            Some(name) => tracing::warn!(
                "this node had data of {instance} that its replicas may lack, and has kept it as `{name}`; see: wattle store ls"
            ),
            None => {}
        }
        self.histories_due.notify_one();
        Ok(())
    }

    /// Copies the data that the replica returns to into place.
    async fn restore(&self, group: &Group, machine: &dyn Machine) -> Result<(), BackendError> {
        let name = group.with(|shared| shared.resumed.clone());
        let name = name.ok_or_else(|| BackendError::other("no copy was chosen"))?;
        let kept = self.machine(&group.name.contract, &name)?;
        let copy = self.asides.restore(&name, &*kept, machine).await?;
        group.with(|shared| shared.last_write = copy.last_write);
        Ok(())
    }
}

/// Changes the last status of a replica whose task has failed.
pub(super) fn fail(status: &mut ReplicaStatus, problem: &str) {
    if status.state == ReplicaState::Leader {
        status.state = ReplicaState::Follower;
    }
    (status.leader, status.problem) = (None, Some(problem.into()));
}

/// Logs the changes of a replica that concern an operator.
pub(super) fn log_change(
    state: &NodeState,
    store: &StoreInstance,
    before: Option<&ReplicaStatus>,
    now: &ReplicaStatus,
    term: u64,
) {
    if let Some(problem) = &now.problem
        && before.is_none_or(|before| before.problem != now.problem)
    {
        tracing::error!(%store, "the replica has a problem: {problem}");
    }
    let Some(before) = before else { return };
    if before.state != now.state || before.lineage != now.lineage {
        let role = match now.state {
            ReplicaState::Leader => "serves",
            ReplicaState::Follower => "follows",
            ReplicaState::Copying => "is copying the data",
            ReplicaState::Detached => "is detached, and has no vote",
            ReplicaState::Fenced => "was fenced or removed",
        };
        let epoch = now.lineage.epoch().0;
        tracing::info!(epoch, "this node's replica of {store} {role}");
    }
    if let Some(leader) = now.leader.filter(|_| before.leader != now.leader) {
        tracing::info!(term, "{} is now the leader of {store}", state.node_name(leader));
    }

    let members = || now.members.iter().map(|one| one.member);
    if !members().eq(before.members.iter().map(|one| one.member)) {
        let describe = |one: Member| {
            let role = match (one.is_tiebreaker, one.is_voter) {
                (true, true) => " (tiebreaker)",
                (true, false) => " (tiebreaker without a vote)",
                (false, false) => " (learner)",
                (false, true) => "",
            };
            format!("{}{role}", state.node_name(one.node))
        };
        let names: Vec<String> = members().map(describe).collect();
        tracing::info!(term, "the members of {store} are now {}", names.join(", "));
    }
}

/// Logs a decision of this node's replica.
pub(super) fn log_decision(state: &NodeState, store: &StoreInstance, decision: Decision) {
    let Decision { term, action, cause } = decision;
    let name = |node| state.node_name(node);
    let step = match action {
        Action::Lead => format!("was elected to lead {store}"),
        Action::StepDown => format!("steps down as the leader of {store}"),
        Action::HandOver(to) => format!("is handing {store} over to {}", name(to)),
        Action::Invite(node) => format!("is inviting {} to {store}", name(node)),
        Action::Add(node) => format!("is adding {} to {store}", name(node)),
        Action::Promote(node) => format!("is giving {} a vote in {store}", name(node)),
        Action::Demote(node) => format!("is taking the vote of {} in {store}", name(node)),
        Action::Remove(node) => format!("is removing {} from {store}", name(node)),
    };
    tracing::info!(term, "{} {step}: {cause}", name(state.id()));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_write_is_damage_only_if_the_log_cannot_replay_it() {
        assert!(matches!(check_flush(Some(0), false), Err(BackendError::Damaged(_))));
        for (first_left, can_replay) in [(Some(0), true), (Some(7), false), (None, false)] {
            assert_eq!(check_flush(first_left, can_replay).unwrap(), first_left);
        }
    }
}
