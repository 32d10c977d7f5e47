//! Takes in a broker's durable messages, and parks those that are [`Unfit`].

use futures::future::BoxFuture;
use futures::{FutureExt as _, TryFutureExt as _};
use wattle_contracts::call::TraceContext;
use wattle_contracts::id::Subject;
use wattle_contracts::message::Stamp;
use wattle_mesh_core::outbox::{PublishedFrom, Unfit};

use super::counts::one_more;
use super::{KeptMessage, MeshPublishError, Messenger};
use crate::StoreError;

impl Messenger {
    /// Like [`Messenger::keep`], for a message that can't be refused. It is parked if it is too large, or if the caller
    /// has found it `unfit`. After [`MeshPublishError::Full`], there will be room for it later.
    pub fn keep_or_park(
        &self,
        from: &PublishedFrom,
        subject: &Subject,
        body: &[u8],
        unfit: Option<Unfit>,
        trace: TraceContext,
    ) -> Result<BoxFuture<'static, Result<(), MeshPublishError>>, MeshPublishError> {
        let size = body.len();
        let keep = |unfit: Option<Unfit>| match unfit {
            Some(why) => self.keep_unfit(from, subject, body.to_vec(), why, trace),
            None => Ok(self.keep_any(from, subject, body.to_vec(), trace)?.map_ok(drop).boxed()),
        };

        let limit = self.subscriptions().max_body_from_broker();
        if let Some(why) = Unfit::too_large(size, limit).or(unfit) {
            return keep(Some(why));
        }
        match keep(None) {
            Err(MeshPublishError::Full(full))
                if let Some(why) = Unfit::exceeds_queue(size, &full) =>
            {
                keep(Some(why))
            }
            kept => kept,
        }
    }

    /// Accepts a message whatever its size, and parks it.
    fn keep_unfit(
        &self,
        from: &PublishedFrom,
        subject: &Subject,
        body: Vec<u8>,
        why: Unfit,
        trace: TraceContext,
    ) -> Result<BoxFuture<'static, Result<(), MeshPublishError>>, MeshPublishError> {
        let reach = self.reach();
        let groups = reach.recipients(from, subject)?;
        if groups.is_empty() {
            return Ok(Box::pin(async { Ok(()) }));
        }

        let body = Stamp::escape(body);
        let taken = self.time();
        let mut through = from.through.clone();
        through = reach.subscriptions.limits_for(through, subject, &groups, &self.inner.config);
        let accepted = {
            let outbox = &mut self.outbox().0;
            through = through.map(|through| outbox.unfit_space(&through));
            outbox.accept_unfit(taken, subject, body.len(), &groups, through.as_ref())
        };
        let sequence = accepted.map_err(MeshPublishError::Full)?;
        self.inner.traces.keep(sequence, trace);

        let kept = KeptMessage { subject: subject.clone(), body, taken, through, groups };
        // Spawned, so that a cancelled caller can't leave a message that is neither stored nor discarded.
        let write = tokio::spawn(self.clone().store_unfit(sequence, kept, why));
        Ok(Box::pin(async move {
            let stopped = |error| Err(StoreError(format!("{error}")));
            write.await.unwrap_or_else(stopped).map_err(MeshPublishError::Disk)
        }))
    }

    async fn store_unfit(
        self,
        sequence: u64,
        message: KeptMessage,
        why: Unfit,
    ) -> Result<(), StoreError> {
        let subject = message.subject.clone();
        let written = self.inner.store.keep(sequence, message).await;

        if written.is_err() {
            self.outbox().0.written(sequence, false);
            self.inner.wake.notify_one();
            return written;
        }
        one_more(&self.inner.counters.published);
        let parked = self.outbox().0.written_unfit(sequence, &why);
        for (group, ..) in &parked {
            one_more(&self.inner.counters.parked);
            tracing::warn!(
                %group, sequence, %subject, %why,
                "a message from a broker can't be delivered, and is parked: see `wattle message outbox parked`"
            );
        }
        self.settle(parked).await;
        Ok(())
    }
}
