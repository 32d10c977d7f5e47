//! A message and its followers, as the input of one execution.

use std::sync::{Mutex, MutexGuard, PoisonError};

use wattle_contracts::call::CallError;
use wattle_contracts::message::BatchOutcome;
use wattle_runtime::{Actor, CallContext};

use super::Message;

/// The messages for one transaction of an inbox, and their outcome.
#[derive(Debug)]
pub(crate) struct MessageBatch {
    first: Message,
    followers: Vec<Message>,
    outcome: Mutex<Option<BatchOutcome>>,
}

impl MessageBatch {
    pub(crate) fn new(first: Message, followers: Vec<Message>) -> Self {
        Self { first, followers, outcome: Mutex::default() }
    }

    /// The subject of its first message.
    pub(super) fn subject(&self) -> &str {
        &self.first.subject
    }

    /// Runs the handlers, and returns the result of the last one.
    pub(super) async fn run(&self, actor: &Actor, context: CallContext) -> Result<(), CallError> {
        let mut rest = self.followers.iter().zip(1..);
        let mut followers = std::iter::from_fn(|| {
            let (follower, earlier) = rest.next()?;
            // An execution that times out is dropped with its transaction.
            *self.outcome() = Some(BatchOutcome::Undone { earlier });
            Some((context.clone(), copy(follower)))
        });
        let outcome = actor.handle_batch(context.clone(), copy(&self.first), &mut followers).await;

        *self.outcome() = Some(outcome.clone());
        match outcome {
            BatchOutcome::Ended { last, .. } => last,
            BatchOutcome::Undone { .. } => Ok(()),
        }
    }

    /// The outcome, once its execution has ended with `result`.
    pub(crate) fn ended(&self, result: Result<(), CallError>) -> BatchOutcome {
        self.outcome().take().unwrap_or_else(|| result.into())
    }

    fn outcome(&self) -> MutexGuard<'_, Option<BatchOutcome>> {
        self.outcome.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn copy(message: &Message) -> Message {
    Message {
        subject: message.subject.clone(),
        body: message.body.clone(),
        id: message.id,
        site: message.site.clone(),
        app: message.app.clone(),
        inbox: message.inbox.clone(),
        reply: None,
    }
}
