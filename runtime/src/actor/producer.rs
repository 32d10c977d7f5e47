//! A component that serves as a messaging provider by exporting `wattle:messaging/producer`.

use std::sync::{Arc, LazyLock};

use futures::future::BoxFuture;
use wattle_contracts::call::CallError;
use wattle_contracts::id::ContractId;
use wattle_contracts::provider::{PublishError, PublishRequest};

use super::Actor;
use super::session::Session;
use crate::event_loop;
use crate::host::messaging::{Error, MessageId};
use crate::host_services::CallContext;

static PRODUCER: LazyLock<ContractId> =
    LazyLock::new(|| ContractId::fixed("wattle", "messaging", "producer"));

/// The outer error is a failure of the component. The inner one is an error that it returns.
type Outcome = Result<Result<Option<(String, u64)>, PublishError>, CallError>;

impl Actor {
    /// Publishes a message through the component. For a durable message, returns the publisher and
    /// sequence number that it reports.
    pub async fn publish(
        self: &Arc<Self>,
        context: CallContext,
        request: PublishRequest,
    ) -> Outcome {
        event_loop::outside(Arc::clone(self).start_publishing(context, request)).await
    }

    fn start_publishing(
        self: Arc<Self>,
        context: CallContext,
        request: PublishRequest,
    ) -> BoxFuture<'static, Outcome> {
        Box::pin(async move {
            let mut session = Session::begin(&self, context)?;
            let function = (&*PRODUCER, request.function());
            let arguments = (request.subject.to_string(), request.body);
            let published = if request.durable {
                let kept: Result<MessageId, Error> = session.call(function, arguments).await?;
                kept.map(|id| Some((id.publisher, id.sequence)))
            } else {
                let passed: Result<(), Error> = session.call(function, arguments).await?;
                passed.map(|()| None)
            };
            session.end();
            Ok(published.map_err(PublishError::from))
        })
    }
}
