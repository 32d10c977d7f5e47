//! Packs durable messages for a bundle, takes them from one, and settles those that an inventory confirms.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use futures::future::join_all;
use futures::stream::{self, BoxStream, StreamExt as _};
use tokio::time::{Instant, sleep, timeout};
use wattle_contracts::bundle::{CargoKind, Holding};
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::CellName;
use wattle_contracts::message::{Group, Stamp};
use wattle_contracts::wire::WireError;
use wattle_mesh_core::outbox::{
    Action, Batch, BatchError, CarriedMessage, Inquiry, Intake, IntakeProblem, Order, PackRequest,
    Packing, Reach as _, Refused, SendOutcome, Settled, relayed_log_holdings, unanswered_groups,
};

use super::changes::DROP_BATCH;
use super::counts::one_more;
use super::{KeptMessage, Messenger};
use crate::StoreError;

/// Maximum time for which an inventory waits for all answers, and for one page of an answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);
const PAGE_TIMEOUT: Duration = Duration::from_secs(10);

/// The pause of a question that has met another one. A group takes one at a time from each node.
const QUESTION_PAUSE: Duration = Duration::from_millis(5);

/// Maximum time for which a bundle waits for the logs.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);

/// A failure to pack, take or confirm messages. They stay with their publisher.
#[derive(Debug, thiserror::Error)]
pub enum CarryError {
    /// A frame is refused.
    #[error(transparent)]
    Refused(#[from] BatchError),
    /// A frame can't be encoded.
    #[error(transparent)]
    Wire(#[from] WireError),
    /// The disk has failed.
    #[error("failed to read or write the outbox: {0}")]
    Disk(#[from] StoreError),
}

/// The result of taking one frame.
#[derive(Debug, Default)]
pub struct TakenMessages {
    /// Number of messages that were new.
    pub count: usize,
    /// The messages that are missing, or were not taken.
    pub problems: Vec<IntakeProblem>,
}

impl Messenger {
    /// The names and positions of the streams that this node has taken on the route of `site`.
    pub fn holdings(&self, site: &CellName) -> Vec<(String, Vec<u8>)> {
        self.outbox().0.holdings(site)
    }

    /// Whether inboxes can be checked across an air gap, which needs Wattle 0.4 on all nodes.
    pub fn can_check_inboxes(&self) -> bool {
        self.reach().all_read_envelopes()
    }

    /// The logs' questions for the other end of the route of `site`, whose holdings are `theirs`.
    pub async fn log_questions(
        &self,
        site: &CellName,
        theirs: &[Holding],
    ) -> Result<Vec<(String, Vec<u8>)>, CarryError> {
        // An answer that is heard later would end the round of these questions.
        self.confirm(site, theirs).await?;
        let reach = self.reach();
        Ok(self.outbox().0.log_questions(site, &reach))
    }

    /// The answers of the inboxes to the questions among `theirs`.
    pub async fn log_answers(&self, theirs: &[Holding]) -> Vec<(String, Vec<u8>)> {
        let mut by_group: BTreeMap<Group, VecDeque<Inquiry>> = BTreeMap::new();
        for inquiry in Inquiry::all_in(theirs) {
            by_group.entry(inquiry.group().clone()).or_default().push_back(inquiry);
        }
        join_all(by_group.into_values().map(|all| self.inquire(all))).await.concat()
    }

    /// Asks one group for a page of each question in turn, so that a long one does not use up the time of the others.
    async fn inquire(&self, mut open: VecDeque<Inquiry>) -> Vec<(String, Vec<u8>)> {
        let until = Instant::now() + ANSWER_TIMEOUT;
        let mut answers = Vec::new();
        while let Some(mut inquiry) = open.pop_front() {
            let sending = inquiry.next(&self.reach()).filter(|_| Instant::now() < until);
            let Some(sending) = sending else {
                answers.extend(inquiry.finish());
                continue;
            };
            match timeout(PAGE_TIMEOUT, self.send(&sending)).await {
                Ok(outcome) if outcome == SendOutcome::from(Refused::Running) => {
                    sleep(QUESTION_PAUSE).await
                }
                Ok(outcome) => inquiry.answered(outcome),
                Err(late) => inquiry.answered(SendOutcome::Lost(late.to_string())),
            }
            open.push_back(inquiry);
        }
        answers
    }

    /// See [`unanswered_groups`].
    pub fn unanswered_groups(&self, theirs: &[Holding], ours: &[Holding]) -> BTreeSet<Group> {
        unanswered_groups(theirs, ours, &self.reach())
    }

    /// See [`Outbox::relayed_sites`](wattle_mesh_core::outbox::Outbox::relayed_sites).
    pub fn relayed_sites(&self, site: &CellName) -> BTreeSet<CellName> {
        let reach = self.reach();
        self.outbox().0.relayed_sites(site, &reach)
    }

    /// See [`relayed_log_holdings`].
    pub fn relayed_log_holdings(
        &self,
        another: &[Holding],
        site: &CellName,
        theirs: &[Holding],
    ) -> Vec<(String, Vec<u8>)> {
        relayed_log_holdings(another, site, theirs, &self.reach())
    }

    /// Number of messages from bundles that wait for a subscriber on this side of the gap.
    pub fn undelivered(&self) -> usize {
        self.outbox().0.undelivered()
    }

    /// The frames that the other end of the route of `site` lacks by `theirs`, each with its number of messages.
    pub async fn pack(
        &self,
        site: &CellName,
        theirs: &[Holding],
        one_way: Option<Duration>,
    ) -> Result<BoxStream<'static, Result<(usize, Vec<u8>), CarryError>>, CarryError> {
        // This node may have been away when the inventory came.
        let theirs = &self.believed(site, theirs);
        self.confirm(site, theirs).await?;
        let (mesh, mut actions) = (&self.inner.mesh, Vec::new());
        let packing = {
            let (me, reach) = (mesh.first(self.me()), self.reach());
            let request = PackRequest { me, key: mesh.key(), site, theirs, one_way };
            self.outbox().0.begin_packing(self.time(), request, &reach, &mut actions)
        };
        self.store_all(actions, false).await?;
        let frames =
            stream::try_unfold((self.clone(), packing), |(this, mut packing)| async move {
                let frame = this.next_frame(&mut packing).await?;
                Ok::<_, CarryError>(frame.map(|frame| (frame, (this, packing))))
            });
        Ok(frames.boxed())
    }

    async fn next_frame(
        &self,
        packing: &mut Packing,
    ) -> Result<Option<(usize, Vec<u8>)>, CarryError> {
        let mut actions = Vec::new();
        let draft = self.outbox().0.next_frame(packing, &mut actions);
        self.store_all(actions, false).await?;
        let Some(draft) = draft else { return Ok(None) };
        let mut bodies = self.inner.store.bodies(draft.sequences()).await?;
        // A node of 0.3 may have become known since the messages were stored.
        if !self.reach().all_read_envelopes() {
            bodies.iter_mut().flatten().for_each(Stamp::remove_formers);
        }
        let mut actions = Vec::new();
        let batch = self.outbox().0.finish_frame(packing, draft, bodies, &mut actions);
        self.store_all(actions, false).await?;
        Ok(Some((batch.messages.len(), batch.sign(self.inner.mesh.key())?)))
    }

    /// Checks a frame that came on the route of `site`, and queues its new messages. They are on disk when this returns.
    pub async fn take(&self, site: &CellName, frame: &[u8]) -> Result<TakenMessages, CarryError> {
        let mut batch = Batch::read(frame)?;
        let rights = self.inner.mesh.rights();
        batch.check(&rights)?;
        batch.check_route(site, &rights, self.reach().router())?;
        let taken = self.time();
        let intake = {
            let reach = self.reach();
            // The sender may not know of this node's trial, during which it writes only what its fallback reads.
            batch.withheld.take_if(|_| !reach.reads_envelopes(self.me()));
            self.outbox().0.take(taken, site, batch, reach.router())
        };
        let Intake { stream, messages, row, problems } = match intake {
            Ok(intake) => intake,
            Err(problem) => return Ok(TakenMessages { count: 0, problems: vec![problem] }),
        };
        let kept = |(sequence, origin, message)| {
            let CarriedMessage { subject, through, body, .. } = message;
            let groups = [stream.group.clone()].into();
            (sequence, origin, KeptMessage { subject, body: body.into(), taken, through, groups })
        };
        let messages: Vec<_> = messages.into_iter().map(kept).collect();
        let (count, messenger) = (messages.len(), self.clone());
        // Spawned, so that a cancelled caller can't leave messages that are neither stored nor discarded.
        let write = tokio::spawn(async move {
            let written = messenger.inner.store.keep_carried(messages, row).await;
            messenger.outbox().0.taken(&stream, written.is_ok());
            messenger.wake();
            written
        });
        write.await.map_err(|error| StoreError(error.to_string()))??;
        Ok(TakenMessages { count, problems })
    }

    /// Those of `theirs`, the holdings of the other end of the route of `site`, that it has a right to state.
    pub fn believed(&self, site: &CellName, theirs: &[Holding]) -> Vec<Holding> {
        let rights = self.inner.mesh.rights();
        let reach = self.reach();
        let (believed, foreign): (Vec<&Holding>, Vec<&Holding>) = {
            let outbox = &self.outbox().0;
            let of_messages = theirs.iter().filter(|one| one.kind == CargoKind::MESSAGES);
            of_messages.partition(|one| outbox.believes(one, site, &rights, reach.router()))
        };

        if let Some(first) = foreign.first() {
            let why = format!(
                "a bundle of `{site}` confirms messages whose subscriber is not there (rule: site)"
            );
            let error = CallError::new(ErrorKind::NotAllowed, why);
            self.inner.handler.note_refused(
                first.node,
                &CallError::truncate(first.name.clone()),
                &error,
            );
        }
        believed.into_iter().cloned().collect()
    }

    /// Settles the messages that the holdings of the other end confirm. That is on disk when this returns.
    pub async fn confirm(&self, site: &CellName, theirs: &[Holding]) -> Result<(), CarryError> {
        let theirs = &self.believed(site, theirs);

        // A log that has just been opened must first tie its rows to their copies, or it would miss their results.
        self.await_logs_across_gaps().await;
        let mut actions = Vec::new();
        {
            let (me, reach) = (self.inner.mesh.first(self.me()), self.reach());
            self.outbox().0.confirm(me, theirs, &reach, &mut actions);
        }
        self.store_all(actions, true).await?;
        // The logs may have messages to send again, which the same trip should carry. If they are slow, the next one does.
        let _ = self.order(&Order::Record, CATCH_UP_TIMEOUT).await;
        Ok(())
    }

    /// Lets the logs that an inventory concerns read their rows and write their results. A slow one only causes a repeat.
    async fn await_logs_across_gaps(&self) {
        let logs = self.outbox().0.logs_across_gaps();
        _ = self.order_in(&Order::Record, &logs, CATCH_UP_TIMEOUT).await;
    }

    /// Stores the rows of [`Outbox::rows_before_settling`](wattle_mesh_core::outbox::Outbox::rows_before_settling).
    pub(super) async fn prepare_settling(
        &self,
        settled: &[(Group, u64, Settled)],
    ) -> Result<(), StoreError> {
        if self.outbox().0.rows_before_settling(settled).is_empty() {
            return Ok(());
        }

        let _in_order = self.inner.stream_writes.lock().await;
        let rows = self.outbox().0.rows_before_settling(settled);
        for row in rows {
            self.inner.store.keep_carried(Vec::new(), row).await?;
        }
        Ok(())
    }

    /// Stores the results of `actions`. Handled messages count as acknowledged only if they `are_confirmed`.
    async fn store_all(&self, actions: Vec<Action>, are_confirmed: bool) -> Result<(), CarryError> {
        if actions.is_empty() {
            return Ok(());
        }
        let messenger = self.clone();
        // Spawned, since the outbox waits for each result.
        let write = tokio::spawn(async move {
            // A row whose copy is gone before its result is written would be sent again after a crash.
            if are_confirmed {
                messenger.await_logs_across_gaps().await;
            }

            let (mut settled, mut result) = (Vec::new(), Ok(()));
            for action in actions {
                match action {
                    Action::Settle { group, sequence, how } => {
                        if are_confirmed && how == Settled::Handled {
                            one_more(&messenger.inner.counters.acknowledged);
                        }
                        if how == Settled::Expired {
                            messenger.note(&group, sequence, &how);
                        }
                        settled.push((group, sequence, how));
                    }
                    Action::Save(row) => {
                        result =
                            result.and(messenger.inner.store.keep_carried(Vec::new(), row).await);
                    }
                    other => messenger.act(vec![other]),
                }
            }
            for batch in settled.chunks(DROP_BATCH) {
                messenger.settle(batch.to_vec()).await;
            }
            result
        });
        Ok(write.await.map_err(|error| StoreError(error.to_string()))??)
    }
}
