//! Keeps the [journal](super::journal) of each replica in step with its data, and gives both to followers.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use tokio::time::sleep;
use wattle_contracts::record::StoreInstance;
use wattle_contracts::wire::RELEASE_0_4;
use wattle_mesh_core::consensus::{Standing, Work};
use wattle_mesh_core::following::{
    Change, Content, HISTORY_MARK, MARK, Point, Progress, Purpose, Segment, SourceRole,
};
use wattle_node_local::timestamp;
use wattle_node_providers::replication::{Deposed, Pending, Piece, Tenure};

use super::ReplicaHost;
use super::group::{Command, Group};
use super::journal::{Journal, LockedJournal};
use super::mend::open_machine;
use crate::followers::{Answer, MAX_SEGMENT_BYTES, News, Want};

const DAY_MILLIS: u64 = 24 * 3600 * 1000;

/// The time for which changes wait for a copy. One that is away for longer gets all the data again.
const COPY_KEEP_MILLIS: u64 = 30 * DAY_MILLIS;

/// The same for the office's copy, whose bundles may be a voyage apart.
const OFFICE_KEEP_MILLIS: u64 = 180 * DAY_MILLIS;

/// The largest effect that fits into a segment or a parcel. Only a transaction that could not stream is larger, and leaves a gap.
const MAX_EFFECT_BYTES: usize = MAX_SEGMENT_BYTES - (5 << 20);

/// The size of the changes that a search reads at once, in bytes. The replica's work waits meanwhile.
const SEARCH_BYTES: usize = 1 << 20;

/// The interval at which a request checks whether the leader has applied its commits.
const APPLY_POLL: Duration = Duration::from_millis(5);

impl ReplicaHost {
    /// The stores whose followers have something to fetch.
    pub(crate) fn news(&self) -> &News {
        &self.news
    }

    /// The role in which this node's replica of `instance` feeds followers, if it does.
    pub(crate) fn source_role(&self, instance: &StoreInstance) -> Option<SourceRole> {
        let group = self.group(instance).filter(|_| !self.is_deleted(instance))?;
        group.with(|shared| match shared.serving {
            Some(_) => Some(SourceRole::Leader),
            None => (shared.standing == Standing::Member).then_some(SourceRole::Replica),
        })
    }

    /// Answers a follower with about `size` bytes. A leader that `confirms` adds the time up to which that is all.
    pub(crate) async fn feed(
        &self,
        instance: &StoreInstance,
        purpose: Purpose,
        want: Want,
        confirms: bool,
        size: usize,
    ) -> Result<Answer> {
        let group = self.group(instance).context("this node has no replica of it")?;
        let tenure = group.with(|shared| shared.serving.as_ref().map(|(_, tenure)| tenure.clone()));
        let mut until = 0;
        if let Some(tenure) = &tenure {
            // The last effect may be from before a take-over or a restore, and a follower may know other changes after it.
            let epoch = self.journal(&group).await.end().map(|end| end.stamp.epoch);
            let current =
                group.with(|shared| shared.status.as_ref().map(|it| it.lineage.generation));
            let is_base = matches!(want, Want::Base);
            if epoch != current || is_base {
                let mark = if is_base && purpose == Purpose::History { HISTORY_MARK } else { MARK };
                await_applied(&group, tenure, tenure.propose(mark.into())).await?;
            }
            if confirms {
                until = tenure.time().own().0.saturating_sub(1);
                await_applied(&group, tenure, tenure.confirm()).await?;
            }
        } else if confirms {
            // An idle store notices no dead leader by itself.
            group.offer(Command::Doubt);
        }

        let machine = open_machine(&group).await;
        let mut journal = self.journal(&group).await;
        ensure!(tenure.as_ref().is_none_or(|tenure| !tenure.is_over()), Deposed);
        let head = journal.end();
        let role = if tenure.is_some() { SourceRole::Leader } else { SourceRole::Replica };
        let mut answer = Answer { role, head, segment: None };
        let (from, head) = match (want, head) {
            (Want::After(from), Some(head)) if !from.is_snapshot => (from, head),
            (Want::Base, Some(head)) => (Progress::start(head), head),
            _ => return Ok(answer),
        };

        let last = from.last;
        let newest = from.newest();
        if let Some((_, cursor)) = from.piece.clone() {
            // Another replica may be replaying its log over newer data.
            let Some(machine) = machine.filter(|_| tenure.is_some()) else { return Ok(answer) };
            if journal.with(move |it| it.after(newest, 0)).await?.is_some() {
                let Piece { effect, next } = machine.read(cursor, size).await?;
                answer.segment =
                    Some(Segment { from, content: Content::Piece { effect, read_at: head, next } });
            }
        } else if let Some(changes) = journal.with(move |it| it.after(last, size)).await? {
            let is_all = changes.last().is_none_or(|last| last.point == head);
            answer.segment =
                Some(Segment::of_changes(from, changes, if is_all { until } else { 0 }));
        }
        Ok(answer)
    }

    /// The last `count` points of a [`HISTORY_MARK`] in the journal of `instance`, the oldest first.
    pub(crate) async fn last_marks(
        &self,
        instance: &StoreInstance,
        count: usize,
    ) -> Result<Vec<Point>> {
        let group = self.group(instance).context("this node has no replica of it")?;
        let end = self.journal(&group).await.end().map_or(0, |end| end.index);

        let mut marks = Vec::new();
        let mut index = 0;
        while index < end {
            let mut journal = self.journal(&group).await;
            let frames = journal.with(move |it| it.frames_after(index, SEARCH_BYTES)).await?;
            index = frames.last().map_or(end, |(_, change)| change.point.index);

            let found = frames.iter().filter(|(_, change)| change.effect == HISTORY_MARK);
            marks.extend(found.map(|(_, change)| change.point));
            marks.drain(..marks.len().saturating_sub(count));
        }
        Ok(marks)
    }

    /// Drops the changes that no follower can need any more.
    pub(crate) async fn expire_journals(&self) {
        let desired = self.state.published();
        for group in self.all() {
            let declared = |purpose: Purpose| purpose.declaration(&desired, &group.instance.store);
            let history =
                declared(Purpose::History).and_then(|spec| Some(spec.history()?.keep_millis));
            let mut keep = history.max(declared(Purpose::Copy).map(|_| COPY_KEEP_MILLIS));
            if self.feeds_office(&group.instance) {
                keep = keep.max(Some(OFFICE_KEEP_MILLIS));
            }
            if group.name.storage != group.name.store {
                // A tiebreaker has the stores of many sites, and is next to their followers.
                keep = keep.min(Some(DAY_MILLIS));
            }

            let mut journal = self.journal(&group).await;
            match keep {
                _ if journal.end().is_none()
                    || desired.app(&group.instance.store.app).is_none() => {}
                Some(keep) => journal.or_clear(move |it| it.expire(timestamp::now().0, keep)).await,
                None => journal.or_clear(Journal::clear).await,
            }
        }
    }

    /// Whether the store of `group` has followers, so that its effects need stamps.
    pub(super) fn is_followed(&self, group: &Group) -> bool {
        let desired = self.state.published();
        Purpose::ALL
            .iter()
            .any(|purpose| purpose.declaration(&desired, &group.instance.store).is_some())
            || self.feeds_office(&group.instance)
    }

    /// Whether the office's copy of this site's `instance` follows its log, if it has one. Wattle 0.3 knows `office_copy`
    /// but can't apply a stamped effect, so that waits until the mesh admits no such node.
    pub(crate) fn feeds_office(&self, instance: &StoreInstance) -> bool {
        let desired = self.state.published();
        Purpose::OfficeCopy.declaration(&desired, &instance.store).is_some()
            && desired.offline_sites().site_of(desired.labels()).is_some()
            && self.state.mesh().is_some_and(|mesh| mesh.needs() >= RELEASE_0_4)
    }

    pub(super) async fn journal(&self, group: &Group) -> LockedJournal {
        let folder = || self.journals.join(group.name.storage.to_string());
        LockedJournal::new(Arc::clone(&group.journal).lock_owned().await, folder).await
    }

    /// Makes the journal end at the data on which `work` begins.
    pub(super) async fn before_work(
        &self,
        group: &Group,
        journal: &mut LockedJournal,
        work: &Work,
    ) -> io::Result<()> {
        let Some(end) = journal.end() else { return Ok(()) };
        let (last_effect, lineage) =
            group.with(|shared| (shared.last_effect, shared.status.as_ref().map(|it| it.lineage)));

        // A journal that is being copied does not lead to the data yet.
        let is_copying = group.with(|shared| matches!(shared.standing, Standing::Copying { .. }));
        // A lineage without a parent begins with whatever files an operator has accepted.
        let is_foreign = !is_copying
            && lineage.is_some_and(|it| it.parent.is_none() && it.generation != end.stamp.epoch);
        if is_foreign || matches!(work, Work::Clear | Work::Restore | Work::Open { is_new: true }) {
            return journal.clear().await;
        }
        if !is_copying && end.index != last_effect {
            journal.or_clear(move |it| it.rewind(last_effect)).await;
        }
        if matches!(work, Work::Flush) {
            journal.or_clear(Journal::flush).await;
        }
        Ok(())
    }

    /// Adds the `effects` that the replica has just applied.
    pub(super) async fn record_changes(
        &self,
        group: &Group,
        journal: &mut LockedJournal,
        effects: Vec<(u64, Bytes)>,
    ) {
        // A replica that leaves also applies entries that were never committed.
        let is_member = group.with(|shared| shared.standing == Standing::Member);
        for (index, effect) in effects {
            match Change::of(index, effect)
                .filter(|it| is_member && it.effect.len() <= MAX_EFFECT_BYTES)
            {
                Some(change) => journal.push(change),
                None if journal.end().is_some() => journal.or_clear(Journal::clear).await,
                None => {}
            }
        }
        if journal.end().is_some() {
            self.news.tell(&group.instance);
        }
    }
}

/// Waits for `pending`, and then until the data has all that is committed.
async fn await_applied(group: &Group, tenure: &Tenure, pending: Pending) -> Result<()> {
    pending.await?;
    let commit = group.with(|shared| shared.status.as_ref().map_or(0, |status| status.commit));
    while group.with(|shared| shared.applied < commit) {
        ensure!(!tenure.is_over(), Deposed);
        sleep(APPLY_POLL).await;
    }
    Ok(())
}
