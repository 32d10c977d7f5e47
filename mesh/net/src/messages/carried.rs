//! Packs durable messages for a bundle, takes them from one, and settles those that an inventory confirms.

use std::time::Duration;

use futures::future::join_all;
use futures::stream::{self, BoxStream, StreamExt as _};
use tokio::time::{sleep, timeout};
use wattle_contracts::bundle::Holding;
use wattle_contracts::id::CellName;
use wattle_contracts::message::Stamp;
use wattle_contracts::wire::WireError;
use wattle_mesh_core::outbox::{
    Action, Batch, BatchError, CarriedMessage, CarriedQuestion, Intake, IntakeProblem, Order,
    PackRequest, Packing, Refused, Routes as _, SendOutcome, Settled,
};

use super::changes::DROP_BATCH;
use super::counts::one_more;
use super::{KeptMessage, Messenger};
use crate::StoreError;

/// Maximum number of questions that one inventory answers.
const MAX_QUESTIONS: usize = 256;

/// Maximum time for which an inventory waits for an inbox.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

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

    /// The logs' questions for the other end of the route of `site`, and the answers to the `questions` from there.
    pub async fn log_holdings(
        &self,
        site: &CellName,
        questions: Vec<CarriedQuestion>,
    ) -> Vec<(String, Vec<u8>)> {
        let answer = async |mut question: CarriedQuestion| loop {
            let (sending, expected) = (question.sending(&self.reach())?, question.inbox.clone());
            let outcome = self.send(&sending).await;
            if outcome == SendOutcome::from(Refused::Running) {
                sleep(QUESTION_PAUSE).await;
                continue;
            }
            let answer = question.answer(outcome);
            if answer.is_some() || question.inbox == expected {
                return answer;
            }
        };
        let asked =
            questions.into_iter().take(MAX_QUESTIONS).map(|it| timeout(ANSWER_TIMEOUT, answer(it)));
        let answers = join_all(asked).await.into_iter().filter_map(|answer| answer.ok()?);

        let reach = self.reach();
        self.outbox().0.log_questions(site, &reach).into_iter().chain(answers).collect()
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
        self.confirm(theirs).await?;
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
        let batch = Batch::read(frame)?;
        batch.check(&self.inner.mesh.rights())?;
        let taken = self.time();
        let intake = {
            let reach = self.reach();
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

    /// Settles the messages that the holdings of the other end confirm. That is on disk when this returns.
    pub async fn confirm(&self, theirs: &[Holding]) -> Result<(), CarryError> {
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

    /// Stores the results of `actions`. Handled messages count as acknowledged only if they `are_confirmed`.
    async fn store_all(&self, actions: Vec<Action>, are_confirmed: bool) -> Result<(), CarryError> {
        if actions.is_empty() {
            return Ok(());
        }
        let messenger = self.clone();
        // Spawned, since the outbox waits for each result.
        let write = tokio::spawn(async move {
            let (mut settled, mut result) = (Vec::new(), Ok(()));
            for action in actions {
                match action {
                    Action::Settle { group, sequence, how } => {
                        if are_confirmed && how == Settled::Handled {
                            one_more(&messenger.inner.counters.acknowledged);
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
