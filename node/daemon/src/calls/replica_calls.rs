//! Sends calls to the replica that serves a store, and follows a change of its leader.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep};
use wattle_contracts::call::{CallError, CallHeader, Encoding, ErrorKind};
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::provider::{KeyValueReply, KeyValueRequest};
use wattle_contracts::record::{LinkOptions, ReplicationMode, StoreInstance};
use wattle_contracts::wire;
use wattle_mesh_core::consensus::RequestTag;
use wattle_mesh_core::desired_state::Target;
use wattle_mesh_core::invoke::retry::may_retry;
use wattle_mesh_core::links::ImportTarget;
use wattle_mesh_core::routing::{KnownNode as _, carries};
use wattle_mesh_core::stores::{AttemptFailure, LeaderCall, LeaderSearch, Writers};
use wattle_mesh_net::{BodyStream, NodeView, Reply};
use wattle_node_providers::backends::Service;
use wattle_node_providers::keyvalue::{Attempt, AttemptOutcome, CONTRACT, in_parts, whole};
use wattle_node_providers::replication::Deposed;
use wattle_node_stores::ProviderAccess as _;
use wattle_runtime::CallContext;

use super::CallRouter;
use super::provider_calls::{encode, wire_error};
use super::retry::{RetryableCall, ViewChanges};
use crate::peers::call_header;

/// The function under which an [`Attempt`] at a key-value request travels.
pub(super) const ATTEMPT: &str = "attempt";

/// The replica that this node uses for each `each-side` store of which it has none, so that callers read their own writes.
#[derive(Default)]
pub(super) struct ChosenReplicas(Mutex<HashMap<ComponentId, NodeId>>);

impl CallRouter {
    /// Calls the header's target, a replicated store.
    pub(super) async fn send_to_replica(
        &self,
        mode: ReplicationMode,
        options: &LinkOptions,
        call: RetryableCall,
    ) -> Result<Reply, CallError> {
        let (store, replicas) = (&call.header.route.target, self.providers.replicas());
        if mode == ReplicationMode::EachSide {
            return self.send_to_any_replica(options, &call).await;
        }
        let mut attempts = LeaderCall::of_function(call.header.route.function.as_str());
        loop {
            let leader = replicas.leader(store, call.deadline()).await?;
            self.check_replica(options, store, leader.node)?;
            let sent = self.attempt(leader.node, &call);
            let error = match self.while_leading(store, leader.node, attempts.grace(), sent).await {
                Ok(reply) => return Ok(reply),
                Err(error) => error,
            };

            let Some(failure) = AttemptFailure::of(&error) else { return Err(error) };
            replicas.note_failure(store, leader, failure);
            let pause =
                attempts.handle_failure(failure).filter(|_| call.can_repeat()).ok_or(error)?;
            sleep(pause).await;
        }
    }

    /// Awaits a `call` to `node`, until `grace` after another node is known to lead `store`.
    pub(super) async fn while_leading<T>(
        &self,
        store: &ComponentId,
        node: NodeId,
        grace: Duration,
        call: impl Future<Output = Result<T, CallError>>,
    ) -> Result<T, CallError> {
        let succeeded = async {
            self.providers.replicas().succeeded(store, node).await;
            sleep(grace).await;
        };
        tokio::select! {
            biased;
            outcome = call => outcome,
            () = succeeded => Err(deposed(store)),
        }
    }

    /// Executes a request in a key-value store in `majority` mode. A write takes effect once, however often it is sent.
    pub(super) async fn ask_leader(
        &self,
        link: &ImportTarget,
        context: &CallContext,
        request: &KeyValueRequest,
    ) -> Result<KeyValueReply, CallError> {
        let (store, replicas) = (&link.to, self.providers.replicas());
        let id = rand::random();
        let mut attempts = LeaderCall::of_keys(request.operation.is_write());
        loop {
            let leader = match replicas.leader(store, context.deadline).await {
                Err(error) if attempts.may_have_written() => {
                    let message = format!("{}; the write may have been executed", error.message);
                    return Err(CallError::new(error.kind, message));
                }
                leader => leader?,
            };
            self.check_replica(&link.options, store, leader.node)?;

            let tag = RequestTag { id, after: attempts.begin_attempt(leader.committed) };
            let attempt = Attempt { tag, is_retry: attempts.may_have_written() };
            let sent = self.attempt_on(leader.node, store, context, (attempt, request));
            let failure = match self.while_leading(store, leader.node, attempts.grace(), sent).await
            {
                Ok(AttemptOutcome::Reply(reply, committed)) => {
                    replicas.note_committed(store, leader, committed);
                    return Ok(reply);
                }
                Ok(AttemptOutcome::Forgotten(committed)) => AttemptFailure::Forgotten(committed),
                Ok(AttemptOutcome::NotServed(_)) => AttemptFailure::Unprocessed,
                Ok(AttemptOutcome::Deposed) => AttemptFailure::Uncertain,
                Err(error) => AttemptFailure::of(&error).ok_or(error)?,
            };

            replicas.note_failure(store, leader, failure);
            let pause = attempts.handle_failure(failure).ok_or_else(|| deposed(store))?;
            if !pause.is_zero() {
                sleep(pause).await;
            }
            if Instant::now() >= context.deadline {
                return Err(deposed(store));
            }
        }
    }

    async fn attempt_on(
        &self,
        node: NodeId,
        store: &ComponentId,
        context: &CallContext,
        (attempt, request): (Attempt, &KeyValueRequest),
    ) -> Result<AttemptOutcome, CallError> {
        if node == self.state.id()
            && let Some(Service::KeyValue(leader)) = self.providers.replicas().service(store)
        {
            let stores = self.providers.served_stores();
            return Ok(stores.attempt(store, &*leader, request.clone(), attempt).await);
        }
        let header: CallHeader = call_header(context, store, &CONTRACT, ATTEMPT, Encoding::Message);
        let (payload, body): (Bytes, Option<BodyStream>) =
            in_parts(encode(store, &(attempt, request))?);
        let reply = self.peers.send_to(node, header, payload, body).await?;
        let reply = whole(reply.payload, reply.body).await?;
        wire::decode_large(&reply).map_err(|error| wire_error(store, &error))
    }

    /// Refuses a call to a node without the labels that its link requires.
    fn check_replica(
        &self,
        options: &LinkOptions,
        store: &ComponentId,
        node: NodeId,
    ) -> Result<(), CallError> {
        let fits = |node: &NodeView| carries(&node.about.labels, &options.require);
        if options.require.is_empty() || self.state.view()?.node(node).is_some_and(fits) {
            return Ok(());
        }
        let message = format!(
            "`{store}` is served by node {}, which lacks the labels that the link requires: put them into the store's `on`",
            node.short()
        );
        Err(CallError::new(ErrorKind::Unreachable, message))
    }

    async fn send_to_any_replica(
        &self,
        options: &LinkOptions,
        call: &RetryableCall,
    ) -> Result<Reply, CallError> {
        let (store, mut changes) = (&call.header.route.target, ViewChanges::of(&self.state)?);
        let (until, mut tried) =
            (call.deadline().min(Instant::now() + LeaderSearch::PATIENCE), Vec::new());
        loop {
            let Some(node) = self.choose_replica(store, options, &tried)? else {
                tried.clear();
                if changes.next(until).await {
                    continue;
                }
                let message = format!("no replica of `{store}` is reachable; see: wattle store ls");
                return Err(CallError::unprocessed(ErrorKind::Unreachable, message));
            };
            match self.attempt(node, call).await {
                Err(error) if may_retry(&error) && call.can_repeat() => tried.push(node),
                outcome => return outcome,
            }
        }
    }

    /// The replica that was used last while it can be reached, and else the best one.
    fn choose_replica(
        &self,
        store: &ComponentId,
        options: &LinkOptions,
        tried: &[NodeId],
    ) -> Result<Option<NodeId>, CallError> {
        let (desired, view) = (self.state.desired(), self.state.view()?);
        let Target::Provider(spec) = desired.target(store)? else { return Ok(None) };
        let instance = StoreInstance::of(store.clone(), spec.per.as_deref(), desired.labels());
        let writers = Writers::of(&desired, store);
        let is_trusted = |node: &NodeView, instance: &StoreInstance| {
            let labels = &node.about.labels;
            instance.is_used_by(labels)
                && writers.let_pass(labels, desired.labels())
                && (carries(labels, &spec.on) || self.state.may_hold(node.id, instance))
        };
        let able = view.alive().filter(|node| {
            let serves = if node.is_self {
                self.providers.each_side().service(store).is_some()
            } else {
                node.is_reachable() && node.runs.components.contains_key(store)
            };
            serves
                && !tried.contains(&node.id)
                && instance.as_ref().is_some_and(|instance| is_trusted(node, instance))
                && carries(&node.about.labels, &options.require)
        });
        let able: Vec<_> = able.map(|node| node.candidate(store)).collect();
        let mut chosen = self.chosen_replicas.0.lock().unwrap_or_else(PoisonError::into_inner);
        let kept =
            chosen.get(store).copied().filter(|last| able.iter().any(|one| one.node == *last));
        let node = kept.or_else(|| self.pick(&able));
        chosen.extend(node.filter(|_| kept.is_none()).map(|node| (store.clone(), node)));
        Ok(node)
    }
}

fn deposed(store: &ComponentId) -> CallError {
    CallError::new(ErrorKind::Unreachable, format!("`{store}`: {Deposed}"))
}
