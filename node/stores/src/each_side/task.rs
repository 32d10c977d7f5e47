//! The task that keeps one replica merged with its peers, and in good repair.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};
use wattle_contracts::id::NodeId;
use wattle_contracts::merge::{MergePeer, MergeState, MergeStatus};
use wattle_mesh_core::merge::{Exchange, ExpiryClock, Head, Layout, Stage, Summary, Unmerged};
use wattle_mesh_net::WallClock;
use wattle_node_base::lock;
use wattle_node_storage::audit::Audit;
use wattle_node_storage::state::MergeStep;

use super::lifecycle::MemberChange;
use super::protocol::Holding;
use super::replica::LocalReplica;
use super::writers::{ONLY_READERS, UNMERGED};
use crate::admin::StoreAdmin;

/// Minimum time between two steps, so that a stream of writes does not cause a step for each.
const STEP_PAUSE: Duration = Duration::from_millis(5);

/// The time after which a step is repeated that has failed, or that waits for other nodes.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// Minimum time between two repairs, and between two searches for missing blobs that have found none.
const REPAIR_PAUSE: Duration = Duration::from_secs(30);

/// The time after which the clocks are compared again, while they don't confirm that a key has expired.
const EXPIRY_PAUSE: Duration = Duration::from_secs(10);

/// The time for which pulls can fail before that is reported.
const PATIENCE: Duration = Duration::from_secs(30);

/// The time for which a chosen node can have neither data nor a source of it before that is reported.
const DATA_PATIENCE: Duration = Duration::from_secs(4);

/// Maximum time between two attempts of a node that is no longer selected to hand over its writes.
const MAX_HANDOVER_PAUSE: Duration = Duration::from_secs(600);

/// Keeps `replica` in line with its plan and its peers.
pub(super) async fn run(replica: Arc<LocalReplica>, admin: Arc<StoreAdmin>, audit: Arc<Audit>) {
    let now = Instant::now();
    let mut task = Task {
        replica: Arc::clone(&replica),
        admin,
        exchanges: JoinSet::new(),
        head: None,
        due: None,
        expiry: ExpiryClock::default(),
        next_expiry: now,
        next_repair: now,
        next_audit: Some(now),
        is_first_audit: true,
        has_started_over: false,
        is_unselected: false,
        waits_since: None,
        failing: None,
        missing: 0,
        handover: Handover::default(),
        audit,
        own_writes: Unmerged::default(),
        has_unmerged: false,
    };
    loop {
        task.due = None;
        let problem = task.step().await.err().map(|error| format!("{error:#}"));
        if problem.is_some() {
            task.again_in(RETRY_PAUSE);
        }
        task.watch_unmerged();
        task.report(problem);
        sleep(STEP_PAUSE).await;
        tokio::select! {
            () = replica.woken.notified() => {}
            () = replica.store.changed() => {}
            () = sleep_until(task.due.unwrap_or(now)), if task.due.is_some() => {}
            Some(Ok(ended)) = task.exchanges.join_next() => task.ended(ended),
        }
        while let Some(Ok(ended)) = task.exchanges.try_join_next() {
            task.ended(ended);
        }
    }
}

type Ended = (NodeId, Exchange, Result<()>);

struct Task {
    replica: Arc<LocalReplica>,
    admin: Arc<StoreAdmin>,
    exchanges: JoinSet<Ended>,
    head: Option<Head>,
    /// The time of the next step, unless something happens before.
    due: Option<Instant>,
    expiry: ExpiryClock,
    /// The earliest time of the next comparison of clocks.
    next_expiry: Instant,
    next_repair: Instant,
    /// The time of the next search for missing blobs.
    next_audit: Option<Instant>,
    is_first_audit: bool,
    /// Whether the data was copied again because its checksum differed. That is done once.
    has_started_over: bool,
    /// Whether `on` did not select this node at the last step.
    is_unselected: bool,
    /// The time since which it is chosen, and has no data.
    waits_since: Option<Instant>,
    /// The time since which all pulls have failed, and the last error.
    failing: Option<(Instant, String)>,
    /// The number of blobs whose bytes no linked replica has.
    missing: usize,
    handover: Handover,
    audit: Arc<Audit>,
    /// The writes of this replica that no writer has, and whether they are reported.
    own_writes: Unmerged,
    has_unmerged: bool,
}

/// The attempts to hand over the writes to one of some replicas.
#[derive(Default)]
struct Handover {
    to: Vec<NodeId>,
    attempts: usize,
    next: Option<Instant>,
}

impl Task {
    async fn step(&mut self) -> Result<()> {
        let (replica, plan) = (Arc::clone(&self.replica), self.replica.plan());
        let offer_ends = lock(&replica.offers).prune();
        self.due = offer_ends;
        if let Some(layout) = plan.layout.as_ref().filter(|_| plan.is_damaged) {
            self.repair(layout).await?;
        }
        let head = replica
            .snapshot()
            .and_then(|it| it.read(|step| Ok(step.exists().then(|| step.head().clone()))));
        let was_copying = self.head.as_ref().is_some_and(|head| head.stage == Stage::Copying);
        self.head = head.inspect_err(|_| replica.set_serves(false))?;
        let stage = self.head.as_ref().map(|head| head.stage);

        let was_unselected = std::mem::replace(&mut self.is_unselected, plan.layout.is_none());
        if stage == Some(Stage::Ready) {
            match (was_unselected, self.is_unselected) {
                (false, true) => replica.log_change(MemberChange::Unselected),
                (true, false) => replica.log_change(MemberChange::Reselected),
                (false, false) if was_copying => replica.log_change(MemberChange::Copied),
                _ => {}
            }
        }

        if self.head.as_ref().is_some_and(|head| head.lacks_identity(replica.incarnation)) {
            return replica.identify().await;
        }
        let Some(layout) = &plan.layout else {
            replica.set_serves(false);
            return self.hand_over(&plan.live_holders).await;
        };
        self.handover = Handover::default();
        replica.set_serves(stage == Some(Stage::Ready) && !layout.is_surplus);
        let is_waiting = stage != Some(Stage::Ready) && (layout.is_chosen || stage.is_some());
        self.waits_since = is_waiting.then(|| self.waits_since.unwrap_or_else(Instant::now));
        if self.head.as_ref().is_some_and(|head| head.is_merging) && stage != Some(Stage::Erasing) {
            // A pull finishes its own merge, unless the node has restarted.
            let merged = match replica.staging.try_lock() {
                Ok(_staging) => replica.store.merge().await,
                Err(_) => Ok(()),
            };
            if let Err(error) = &merged {
                // Its links must learn that they need a detour.
                replica.not_stored(error);
                self.exchange(layout)?;
            }
            return merged;
        }
        if stage != Some(Stage::Ready) {
            self.next_audit = Some(Instant::now());
            if self.exchanges.is_empty()
                && replica.prepare(self.head.as_ref(), &plan, layout).await?
            {
                self.again_in(Duration::ZERO);
                return Ok(());
            }
            if is_waiting || replica.holding().await? != Holding::Nothing {
                self.again_in(RETRY_PAUSE);
            }
            return if stage == Some(Stage::Copying) { self.exchange(layout) } else { Ok(()) };
        }
        let tended = self.tend_blobs(layout).await;
        self.exchange(layout)?;
        if layout.is_surplus {
            self.again_in(RETRY_PAUSE);
            if let Some(theirs) = replica.sound_peer(layout).await
                && replica.abandon(theirs.vector).await?
            {
                replica.log_change(MemberChange::Surplus);
            }
        }
        self.compare(layout).await?;
        self.clean(layout).await.and(tended)
    }

    /// Greets the `holders` in turn, which makes them fetch this replica's writes, until one has them all.
    async fn hand_over(&mut self, holders: &[NodeId]) -> Result<()> {
        let replica = Arc::clone(&self.replica);
        let Some(head) = self.head.as_ref().filter(|head| head.stage == Stage::Ready) else {
            return Ok(());
        };
        if head.is_merging {
            return replica.store.merge().await;
        }
        if replica.has_handed_over(&head.vector) {
            return Ok(());
        }

        let handover = &mut self.handover;
        if handover.to != holders {
            *handover = Handover { to: holders.to_vec(), ..Handover::default() };
        }
        let Some(&node) = holders.iter().cycle().nth(handover.attempts) else { return Ok(()) };
        if handover.next.is_none_or(|next| next <= Instant::now()) {
            if let Some(theirs) = replica.greet(node).await.ok().filter(|theirs| theirs.serves) {
                *lock(&replica.handed_over) = theirs.vector;
            }
            let pause = RETRY_PAUSE.saturating_mul(1 << handover.attempts.min(16));
            handover.next = Some(Instant::now() + pause.min(MAX_HANDOVER_PAUSE));
            handover.attempts += 1;
        }

        if let Some(next) = handover.next {
            self.again_at(next);
        }
        Ok(())
    }

    /// Begins the exchanges that are due.
    fn exchange(&mut self, layout: &Layout) -> Result<()> {
        let (replica, now) = (Arc::clone(&self.replica), self.replica.state.now());
        let own = replica.summary()?;
        let mut peers = lock(&replica.peers);
        let links = peers.wanted_links(layout);
        peers.update(own, &links);
        let (begun, next) = peers.advance(now);
        for (node, exchange) in begun {
            let promised =
                peers.summary(node).map(|theirs| theirs.vector.clone()).unwrap_or_default();
            let replica = Arc::clone(&replica);
            self.exchanges.spawn(async move {
                let outcome = match exchange {
                    Exchange::Greet => {
                        replica.greet(node).await.map(|theirs| replica.heard(node, theirs))
                    }
                    Exchange::Pull => replica.pull(node, &promised).await,
                };
                (node, exchange, outcome)
            });
        }
        next.into_iter().for_each(|next| self.again_in(next.since(now)));
        Ok(())
    }

    fn ended(&mut self, (node, exchange, outcome): Ended) {
        lock(&self.replica.peers).ended(self.replica.state.now(), node, outcome.is_ok());
        if exchange == Exchange::Pull {
            let since = self.failing.take().map_or_else(Instant::now, |(since, _)| since);
            self.failing = outcome.err().map(|error| {
                let name = self.replica.state.node_name(node);
                (since, format!("can't merge with node {name}: {error:#}"))
            });
            self.failing.iter().for_each(
                |(_, why)| tracing::debug!(store = %self.replica.instance.store, "{why}"),
            );
        }
    }

    /// Removes the damaged data if another replica is sound. Lost keys then have the replica copied again, and lost blobs are
    /// fetched.
    async fn repair(&mut self, layout: &Layout) -> Result<()> {
        self.again_at(self.next_repair.max(Instant::now() + RETRY_PAUSE));
        if Instant::now() >= self.next_repair && self.replica.sound_peer(layout).await.is_some() {
            self.next_repair = Instant::now() + REPAIR_PAUSE;
            self.next_audit = Some(Instant::now());
            // Only an operator gives up the files from before the store had replicas, or accepts foreign ones.
            self.replica.state.holds().verify_files(&self.replica.instance.store)?;
            self.admin.discard_damaged(self.replica.instance.store.clone()).await?;
        }
        Ok(())
    }

    /// Has the data copied again if it differs from that of the replica above it, which has seen the same writes.
    async fn compare(&mut self, layout: &Layout) -> Result<()> {
        let (Some(head), Some(&node)) = (&self.head, layout.upstream.first()) else {
            return Ok(());
        };
        let differs = |theirs: &Summary| {
            theirs.vector == head.vector && theirs.checksum.is_some_and(|sum| sum != head.checksum)
        };
        if !lock(&self.replica.peers).summary(node).is_some_and(differs) {
            return Ok(());
        }
        let why = format!(
            "the checksum of this replica differs from that of node {}",
            self.replica.state.node_name(node)
        );
        ensure!(!self.has_started_over, "{why}, also after a new copy: run `wattle store check`");
        let theirs = self.replica.greet(node).await?;
        if differs(&theirs) && theirs.serves && self.replica.abandon(theirs.vector.clone()).await? {
            tracing::warn!(store = %self.replica.instance.store, "{why}: copying the store again");
            self.has_started_over = true;
        }
        Ok(())
    }

    /// Drops old tombstones. The root also deletes expired keys.
    async fn clean(&mut self, layout: &Layout) -> Result<()> {
        let (store, now) = (Arc::clone(&self.replica.store), WallClock::default().now().0);
        let is_root = layout.upstream.is_empty() && self.replica.plan().is_writer;
        let writer = is_root.then(|| store.writer());
        let due = self.replica.snapshot()?.read(|step| step.next_cleaning(writer.is_some()))?;
        if writer.is_none() || due.is_none_or(|due| due > now) {
            self.expiry.reset();
        }
        match due {
            Some(due) if due <= now => {
                let now =
                    if writer.is_some() { self.confirm(due, layout).await? } else { Some(now) };
                let Some(now) = now else { return Ok(()) };
                store.write(0, move |step: &mut MergeStep<'_>| step.clean(writer, now)).await?
            }
            // Keys that expire one after another are deleted together. The upper bound allows for a clock that is set.
            Some(due) => self.again_in(
                Duration::from_millis(due - now)
                    .clamp(Duration::from_secs(1), Duration::from_secs(3_600)),
            ),
            None => {}
        }
        Ok(())
    }

    /// The time of the [`ExpiryClock`], if that has reached `due_millis`. Otherwise schedules the next attempt.
    async fn confirm(&mut self, due_millis: u64, layout: &Layout) -> Result<Option<u64>> {
        if Instant::now() >= self.next_expiry {
            let (state, before) = (&self.replica.state, WallClock::default().now().0);
            let mesh = state.mesh_started()?;
            let offsets = mesh.clock_offsets().await.into_values().collect();
            // The clock may have been set while the offsets were computed.
            let wall = before.min(WallClock::default().now().0);
            let has_gap = self.replica.plan().has_holder_across_gap;
            let time = self.expiry.read(state.now(), wall, offsets, layout, has_gap);
            if time >= due_millis {
                return Ok(Some(time));
            }
            self.next_expiry = Instant::now() + EXPIRY_PAUSE;
        }
        self.again_at(self.next_expiry);
        Ok(None)
    }

    /// Deletes the bytes of replaced blobs, and fetches those that are missing.
    async fn tend_blobs(&mut self, layout: &Layout) -> Result<()> {
        let (replica, now) = (Arc::clone(&self.replica), Instant::now());
        let Some(blobs) = &replica.blobs else { return Ok(()) };
        if blobs.take_audit() {
            self.next_audit.get_or_insert(now);
        }
        // A bundle has brought some of them.
        if lock(&replica.missing).len() < self.missing {
            self.next_audit = Some(now);
        }
        if self.next_audit.is_some_and(|due| due <= now) {
            self.next_audit = Some(now + REPAIR_PAUSE);
            // The bytes of a difference that is incomplete have no names yet.
            let is_alone = std::mem::take(&mut self.is_first_audit) && self.exchanges.is_empty();
            let staging = is_alone.then(|| replica.staging.try_lock().ok()).flatten();
            let is_receiving = replica.snapshot()?.read(|step| step.receiving())?.is_some();
            let wanted = blobs.audit(staging.is_some() && !is_receiving).await?;
            drop(staging);
            lock(&replica.missing).clone_from(&wanted);
            self.missing = wanted.len();
            for node in &layout.links {
                if self.missing > 0 {
                    self.missing = replica
                        .fetch_all(*node, blobs, wanted.clone())
                        .await
                        .unwrap_or(self.missing);
                }
            }
            if self.missing == 0 {
                self.next_audit = (!wanted.is_empty()).then_some(now);
            }
        }
        let collection = blobs.collect().await?;
        collection.into_iter().chain(self.next_audit).for_each(|due| self.again_at(due));
        Ok(())
    }

    /// Reports the writes of this node and of others that the store's `writers` keep from merging.
    fn watch_unmerged(&mut self) {
        let Some(head) = &self.head else { return };
        let now = self.replica.state.now();
        self.replica.audit_refused(&head.vector, &self.audit);

        let has_unmerged = self.replica.keeps_unmerged(&head.vector, &mut self.own_writes);
        if has_unmerged && !self.has_unmerged {
            tracing::warn!("the replica of {}: {UNMERGED}", self.replica.instance);
        }
        self.has_unmerged = has_unmerged;

        let others = lock(&self.replica.refused_writes).next_due(now);
        for due in others.into_iter().chain(self.own_writes.next_due(now)) {
            self.again_in(due.since(now));
        }
    }

    fn report(&mut self, problem: Option<String>) {
        let (replica, plan) = (Arc::clone(&self.replica), self.replica.plan());
        let head = self.head.clone().unwrap_or_default();
        let lag = |(node, theirs): (NodeId, Option<&Summary>)| MergePeer {
            node,
            lag: theirs.map(|theirs| theirs.vector.lacks(&head.vector)),
        };
        let peers: Vec<_> = lock(&replica.peers).links().map(lag).collect();
        let is_stranded = plan.layout.is_none()
            && !replica.has_handed_over(&head.vector)
            && !peers.is_empty()
            && peers.iter().all(|peer| peer.lag.is_some_and(|lag| lag > 0));
        if peers.is_empty() {
            self.failing = None;
        }
        let has_only_readers = !plan.holders.is_empty()
            && plan.layout.as_ref().is_some_and(|it| plan.holders.is_subset(&it.barred));
        let problem = problem.or_else(|| match (&self.failing, self.waits_since) {
            _ if is_stranded && !plan.is_writer => Some(UNMERGED.into()),
            _ if is_stranded => Some("`on` no longer selects this node, which has writes that no other replica has yet: connect it to one, or select it again".into()),
            _ if self.missing > 0 && plan.has_holder_across_gap => Some(format!("this replica lacks the bytes of {} objects, and asks for them with the next bundle", self.missing)),
            _ if self.missing > 0 => Some(format!("no reachable replica has the bytes of {} objects: write or delete them", self.missing)),
            (Some((since, why)), _) if since.elapsed() > PATIENCE => Some(why.clone()),
            (_, Some(since)) if since.elapsed() > DATA_PATIENCE && peers.is_empty() && head.stage != Stage::Adopting => {
                Some(match plan.has_holder_across_gap {
                    _ if has_only_readers => ONLY_READERS.into(),
                    true => "this replica waits for the bundle that brings its data".into(),
                    false => "this replica waits for a node that has the data: start that node, or revoke it if it is lost".into(),
                })
            }
            _ => None,
        });
        let state = match &plan.layout {
            _ if replica.serves() => MergeState::Serving,
            Some(layout) if !layout.is_chosen => MergeState::Retiring,
            _ => MergeState::Copying,
        };
        // The data on a node that is not eligible is an unused copy.
        let exists = self.head.is_some() && plan.layout.is_some();
        let Head { vector, checksum, conflicts, .. } = head;
        let status = MergeStatus {
            state,
            writes: vector.total(),
            checksum,
            conflicts,
            peers,
            // The replica serves all the same, so this must not fail an update.
            problem: problem.clone().or_else(|| self.has_unmerged.then(|| UNMERGED.into())),
        };
        *lock(&replica.status) = exists.then_some(status);
        let before = std::mem::replace(&mut *lock(&replica.problem), problem.clone());
        if before != problem {
            problem.iter().for_each(|why| tracing::warn!(store = %replica.instance.store, "{why}"));
            replica.state.wake_scheduler();
        }
    }

    fn again_in(&mut self, pause: Duration) {
        self.again_at(Instant::now() + pause);
    }

    fn again_at(&mut self, time: Instant) {
        self.due = Some(self.due.map_or(time, |due| due.min(time)));
    }
}
