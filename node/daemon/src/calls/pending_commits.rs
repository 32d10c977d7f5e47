//! Lets a transaction run ahead of earlier commits although its caller is on another node.
//!
//! The reply that begins the transaction then has a body beside its payload, which no other reply of `wattle:sql` has. That
//! body is sent when the commits are durable or lost, and says which. So it needs no request, and no state that outlasts the
//! transaction. A body that does not arrive counts as a loss.

use std::sync::Arc;

use futures::{FutureExt as _, stream};
use wattle_contracts::call::CallError;
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::provider::{SqlError, SqlErrorKind, SqlReply};
use wattle_contracts::wire;
use wattle_mesh_core::mux::MAX_PAYLOAD;
use wattle_mesh_core::stores::LeaderCall;
use wattle_mesh_net::{BodyStream, Reply};
use wattle_node_base::state::upgrade;
use wattle_node_providers::sql::LinkReply;
use wattle_runtime::PendingCommits;

use super::CallRouter;
use super::provider_calls::{decode_reply, encode, wire_error};

/// The body that tells the outcome of the `seen` commits of `provider`.
pub(super) fn outcome_body(provider: ComponentId, seen: &PendingCommits) -> BodyStream {
    let outcome = seen.durable().map(move |outcome| encode(&provider, &outcome));
    BodyStream::new(stream::once(outcome))
}

impl CallRouter {
    /// Decodes the reply of another node that serves the databases of `provider`.
    pub(super) async fn read_sql_reply(
        self: &Arc<Self>,
        provider: &ComponentId,
        Reply { payload, body }: Reply,
    ) -> Result<LinkReply, CallError> {
        // A reply that is too long for one frame has no payload.
        let (body, outcome) = if payload.is_empty() { (body, None) } else { (None, body) };
        let reply = decode_reply(provider, Reply { payload, body }).await?;

        let seen = match (&reply, outcome) {
            (SqlReply::Begun { node, .. }, Some(outcome)) => {
                Some(self.pending_commits(provider.clone(), *node, outcome))
            }
            _ => None,
        };
        Ok(LinkReply { reply, seen })
    }

    /// The commits whose outcome `node` sends as `body`.
    fn pending_commits(
        self: &Arc<Self>,
        provider: ComponentId,
        node: NodeId,
        body: BodyStream,
    ) -> PendingCommits {
        let router = Arc::downgrade(self);
        let outcome = async move {
            let router = upgrade(&router)?;
            let read = body.collect(MAX_PAYLOAD);
            let outcome = match router.providers.mode_of(&provider) {
                Some(_) => router.while_leading(&provider, node, LeaderCall::GRACE, read).await?,
                None => read.await?,
            };
            wire::decode(&outcome).map_err(|error| wire_error(&provider, &error))
        };

        let unknown =
            |error: CallError| Err(SqlError::new(SqlErrorKind::Unavailable, error.message));
        PendingCommits::new(outcome.map(move |outcome| outcome.unwrap_or_else(unknown)))
    }
}
