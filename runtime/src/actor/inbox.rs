//! Runs message handlers in a transaction of their inbox.
//!
//! A commit takes far longer than most handlers, so consecutive messages share one: they form a *batch*. Its first message
//! runs as it would alone. Each *follower* runs in a savepoint, so that its failure undoes only its own changes.
//!
//! Only the inbox's transaction can see the uncommitted messages, and only its changes can be undone. So a batch goes on only
//! while its handlers use nothing else. If the first one does, it commits alone. A follower is stopped before it does, the
//! earlier messages commit, and it begins the next batch.
//!
//! A failed statement ends the whole transaction, and a commit can fail. A batch of several messages is then
//! [undone](BatchOutcome::Undone). That is safe, since its handlers have had no other effect, and since the inbox recognizes
//! the messages if the commit has succeeded after all.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use wattle_contracts::call::{CallError, ErrorKind, Source};
use wattle_contracts::message::{BatchOutcome, InboxEntry, InboxVerdict};
use wattle_contracts::provider::SqlError;
use wattle_contracts::record::Work;
use wattle_contracts::wire::reasons::Reason;

use super::Actor;
use super::messages::explain;
use crate::host::inbox::InboxTransaction;
use crate::host_services::{CallContext, IncomingMessage, OutageWatch, SqlTransaction as _};

/// Time after which a batch takes no further message, since it holds the database's write lock.
const MAX_BATCH_TIME: Duration = Duration::from_millis(20);

/// An open transaction with handled messages.
struct Batch {
    /// The part of the newest message.
    inbox: Arc<InboxTransaction>,
    /// The context of the host's own statements.
    own: CallContext,
    /// The time from which it takes no further message.
    closes: Duration,
}

impl Actor {
    /// Handles a message like [`Actor::handle_message`], and as many of its `followers` as can share its transaction. All
    /// must have an entry for the same inbox. A follower is taken only when its handler is about to start.
    pub fn handle_batch<'a>(
        &'a self,
        mut context: CallContext,
        mut message: IncomingMessage,
        followers: &'a mut (dyn Iterator<Item = (CallContext, IncomingMessage)> + Send),
    ) -> BoxFuture<'a, BatchOutcome> {
        Box::pin(async move {
            let Some(entry) = message.inbox.take() else {
                return self.handle_message(context, message).await.into();
            };
            let counter = self.shared.outcomes.of(Work::Message(&message.subject));
            let id = message.id;
            let watch = OutageWatch::begin(&mut context);
            // Boxed, to keep the future of a message without an inbox small.
            let outcome = match Box::pin(self.run_batch(context, message, entry, followers)).await {
                Ok(outcome) => outcome,
                Err(error) => explain(watch, Err(error)).into(),
            };

            if let (Some(counter), BatchOutcome::Ended { earlier, last }) = (counter, &outcome) {
                counter.add_successes(*earlier);
                counter.add_message(last, id.filter(|_| *earlier == 0));
            }
            outcome
        })
    }

    /// Handles a message in one transaction with its `entry` in the inbox, unless that exists.
    pub(super) async fn handle_once(
        &self,
        context: CallContext,
        message: IncomingMessage,
        entry: InboxEntry,
    ) -> Result<(), CallError> {
        let Batch { inbox, own, .. } = self.begin_batch(context, message, entry).await?;
        inbox.end(&own, true).await.map_err(|error| self.not_recorded(&own, &error))
    }

    /// An error is that of the first message.
    async fn run_batch(
        &self,
        context: CallContext,
        message: IncomingMessage,
        entry: InboxEntry,
        followers: &mut (dyn Iterator<Item = (CallContext, IncomingMessage)> + Send),
    ) -> Result<BatchOutcome, CallError> {
        let mut batch = self.begin_batch(context, message, entry).await?;
        let mut earlier = 0;
        let mut last = Ok(());
        let mut is_shared = false;

        while last.is_ok()
            && batch.inbox.may_be_followed()
            && self.shared.now() < batch.closes
            && let Some((context, mut message)) = followers.next()
            && let Some(entry) = message.inbox.take()
        {
            is_shared = true;
            match self.follow(&mut batch, context, message, entry).await {
                Ok(Some(handled)) => {
                    earlier += 1;
                    last = handled;
                }
                Ok(None) => break,
                Err(_) => {
                    _ = batch.inbox.end(&batch.own, false).await;
                    return Ok(BatchOutcome::Undone { earlier: earlier + 1 });
                }
            }
        }

        match batch.inbox.end(&batch.own, true).await {
            Ok(()) => Ok(BatchOutcome::Ended { earlier, last }),
            Err(_) if is_shared => Ok(BatchOutcome::Undone { earlier }),
            Err(error) => Err(self.not_recorded(&batch.own, &error)),
        }
    }

    /// Begins a transaction, and handles its first message. A failure rolls it back.
    async fn begin_batch(
        &self,
        context: CallContext,
        message: IncomingMessage,
        entry: InboxEntry,
    ) -> Result<Batch, CallError> {
        let own = self.own_context(&context);
        let failed = |error: SqlError| self.not_recorded(&own, &error);
        let database = self.shared.host_services.sql(self.id(), &entry.database).map_err(failed)?;

        let inbox =
            InboxTransaction::open(&*database, &entry.database, &own).await.map_err(failed)?;
        let closes = self.shared.now() + MAX_BATCH_TIME;

        let handled = match self.handle_in(&inbox, context, message, &entry).await {
            Ok(()) => inbox.finish(&own, true).await.map_err(failed),
            Err(error) => Err(error),
        };
        if let Err(error) = handled {
            _ = inbox.end(&own, false).await;
            // The error may tell the inbox's position.
            if let Some(commits) = &inbox.pending {
                let durable = self.in_time(own.deadline, commits.durable()).await;
                durable.map_err(|_| self.shared.deadline_error())?.map_err(failed)?;
            }
            return Err(error);
        }
        Ok(Batch { inbox, own, closes })
    }

    /// Handles a follower, and returns its result; `None` if it was stopped. After an error, the transaction is lost.
    async fn follow(
        &self,
        batch: &mut Batch,
        mut context: CallContext,
        message: IncomingMessage,
        entry: InboxEntry,
    ) -> Result<Option<Result<(), CallError>>, SqlError> {
        batch.inbox = batch.inbox.follow(&batch.own).await?;
        let watch = OutageWatch::begin(&mut context);
        let handled = self.handle_in(&batch.inbox, context, message, &entry).await;
        let handled = explain(watch, handled);

        let is_stopped = batch.inbox.check_stopped().is_err();
        batch.inbox.finish(&batch.own, handled.is_ok() && !is_stopped).await?;
        Ok((!is_stopped).then_some(handled))
    }

    /// Records a message in the open transaction, and calls the handler unless the inbox has it.
    async fn handle_in(
        &self,
        inbox: &Arc<InboxTransaction>,
        context: CallContext,
        message: IncomingMessage,
        entry: &InboxEntry,
    ) -> Result<(), CallError> {
        let own = self.own_context(&context);
        match inbox.claim(&own, entry).await.map_err(|error| self.not_recorded(&own, &error))? {
            InboxVerdict::Behind(digits) => {
                Err(CallError::new(ErrorKind::Overloaded, Reason::InboxBehind.with(digits)))
            }
            InboxVerdict::Recorded | InboxVerdict::Inherited => Ok(()),
            InboxVerdict::New if entry.is_late => {
                Err(CallError::new(ErrorKind::Deadline, Reason::Late.to_string()))
            }
            InboxVerdict::New => self.pass_message(context, message, Some(Arc::clone(inbox))).await,
        }
    }

    fn own_context(&self, context: &CallContext) -> CallContext {
        CallContext { source: Source::Component(self.id().clone()), ..context.clone() }
    }

    /// The error of a message whose inbox has failed. Reports an outage to the watch of `context`.
    fn not_recorded(&self, context: &CallContext, error: &SqlError) -> CallError {
        context.note_sql(error);
        let message = format!("{}{}", self.id(), Reason::InboxFailed.with(error));
        CallError::new(ErrorKind::Trapped, message)
    }
}
