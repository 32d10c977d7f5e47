//! Passes the messages of other nodes to the replicas, and answers requests for their status.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::future::OptionFuture;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep};
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::consensus::{Body, Message, ReplicaStatus};
use wattle_contracts::id::NodeId;
use wattle_contracts::record::StoreInstance;
use wattle_contracts::wire;
use wattle_mesh_core::authorization::senders::StoreSenders;
use wattle_mesh_core::consensus::Standing;
use wattle_mesh_core::stores::{LeaderSearch, Refusal, Sender, declaration, earlier_declarations};
use wattle_mesh_net::{BodyStream, Mesh, Reply};
use wattle_node_base::lock;
use wattle_node_base::question::json_line;

use super::ReplicaHost;
use super::group::{Command, Group, name_of};
use super::transport::{self, Envelope, Request};

/// The maximum size of a request, in bytes: a batch with the largest value.
const MAX_REQUEST: usize = 28 << 20;

/// Limits the requests that are too long for one frame.
static LARGE_REQUESTS: Semaphore = Semaphore::const_new(8);

/// Maximum wait for a replica to be loaded, and the interval of the checks.
const LOAD_TIMEOUT: Duration = Duration::from_secs(3);
const LOAD_CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// The number of refusals that are remembered.
const MAX_REFUSALS: usize = 4096;

/// The last reason for which each node was refused. A node tries again many times a second.
pub(super) struct Refusals<Why = Refusal>(Mutex<BTreeMap<(StoreInstance, NodeId), Why>>);

impl<Why> Default for Refusals<Why> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<Why: Copy + PartialEq> Refusals<Why> {
    pub(super) fn is_new(&self, instance: &StoreInstance, node: NodeId, why: Why) -> bool {
        let mut all = lock(&self.0);
        if all.len() >= MAX_REFUSALS {
            all.clear();
        }
        all.insert((instance.clone(), node), why) != Some(why)
    }
}

impl ReplicaHost {
    /// Answers a call from the node `caller`.
    pub async fn serve(
        self: &Arc<Self>,
        caller: NodeId,
        payload: Bytes,
        body: Option<BodyStream>,
    ) -> Result<Reply, CallError> {
        let permit = if body.is_some() { LARGE_REQUESTS.acquire().await.ok() } else { None };
        let payload = match body {
            Some(body) => body.collect(MAX_REQUEST).await?,
            None => payload,
        };
        let request: Request = wire::decode_large(&payload).map_err(invalid)?;
        let senders = request.senders();
        let admitted =
            |store, site| self.check_sender(senders, caller, StoreInstance { store, site });

        match request {
            Request::Status(store, site) => {
                let instance = admitted(store, site)?;
                let mut status = self.local_status(&instance).await;
                if let Some(status) = &mut status {
                    self.state.withhold_problem(caller, &instance, &mut status.problem);
                }
                wire::encode(&status).map(Reply::new).map_err(invalid)
            }
            Request::Mend(store, site, question) => {
                self.answer_member(caller, &admitted(store, site)?, question).await.map(Reply::new)
            }
            Request::Holdings(store, site) => {
                json_line(&self.holdings(&admitted(store, site)?)).map(Reply::new)
            }
            Request::Parcel(id) => {
                let (parcel, _mark) = self.state.parcels().take(caller, id).await?;
                let Envelope { store, site, message } =
                    wire::decode_large(&parcel).map_err(invalid)?;
                let mesh = self.state.mesh_started()?;
                self.receive(mesh, caller, admitted(store, site)?, message).await;
                Ok(Reply::new(Bytes::new()))
            }
            Request::Messages(envelopes) => self.receive_all(caller, envelopes, permit).await,
        }
    }

    /// Passes on a batch of messages, and replies with the first response.
    async fn receive_all(
        self: &Arc<Self>,
        caller: NodeId,
        envelopes: Vec<Envelope>,
        permit: Option<SemaphorePermit<'_>>,
    ) -> Result<Reply, CallError> {
        let mesh = self.state.mesh_started()?;
        let is_expected = envelopes.iter().any(Envelope::expects_response);
        let response = is_expected.then(|| self.transport.next_response(mesh.first(caller)));
        let mut outcome = Ok(());
        for Envelope { store, site, message } in envelopes {
            match self.check_sender(Request::MESSAGE_SENDERS, caller, StoreInstance { store, site })
            {
                Ok(instance) => self.receive(mesh, caller, instance, message).await,
                Err(refusal) => outcome = Err(refusal),
            }
        }
        drop(permit);
        outcome?;

        let response = OptionFuture::from(response).await.flatten();
        wire::encode(&response).map(Reply::new).map_err(invalid)
    }

    /// Passes on the response in a reply of `node`, if that is a member of its store.
    pub(super) fn receive_response(&self, node: NodeId, payload: &[u8]) {
        if let Ok(Some(Envelope { store, site, message })) = wire::decode(payload)
            && let Some(group) = self.group(&StoreInstance { store, site })
            && group.has_member(node)
        {
            group.offer(Command::Message(node, message));
        }
    }

    /// The status of the replica of `instance` on `node`, which may be this one. It wakes that replica.
    pub(crate) async fn status_of(
        &self,
        node: NodeId,
        instance: &StoreInstance,
    ) -> Result<Option<ReplicaStatus>, CallError> {
        if self.state.mesh_started()?.present(node) == self.state.id() {
            return Ok(self.local_status(instance).await);
        }
        let request = Request::Status(instance.store.clone(), instance.site.clone());
        let reply =
            transport::call(&self.state, node, request, LeaderSearch::STATUS_TIMEOUT).await?;
        wire::decode(&reply).map_err(invalid)
    }

    /// Returns `instance` if `caller` is a member of its group, or among `senders`.
    fn check_sender(
        &self,
        senders: StoreSenders,
        caller: NodeId,
        instance: StoreInstance,
    ) -> Result<StoreInstance, CallError> {
        let from = self.state.mesh_started()?.first(caller);
        let group = self.group(&instance);
        if group.as_ref().is_some_and(|group| group.has_member(from)) {
            return Ok(instance);
        }

        self.refresher.fresh_desired_state();
        let checked = self.state.check_sender(senders, caller, &instance);
        if let Some(group) = group.filter(|_| checked.is_err()) {
            // It may be a former member that has not heard of its removal.
            group.offer(Command::Probe(from));
        }
        checked.map(|()| instance)
    }

    async fn local_status(&self, instance: &StoreInstance) -> Option<ReplicaStatus> {
        let group = self.group(instance)?;
        group.offer(Command::Doubt);
        // A replica that is still being loaded must not count as lost.
        let until = Instant::now() + LOAD_TIMEOUT;
        while group.with(|it| it.standing.owns_data() && it.status.is_none())
            && Instant::now() < until
        {
            sleep(LOAD_CHECK_INTERVAL).await;
        }
        let mut status = group.with(|shared| shared.status.clone())?;
        self.report_room(&mut status);
        Some(status)
    }

    async fn receive(
        self: &Arc<Self>,
        mesh: &Mesh,
        caller: NodeId,
        instance: StoreInstance,
        message: Message,
    ) {
        let from = mesh.first(caller);
        let mut group = self.group(&instance);
        let is_routine = group.as_ref().is_some_and(|group| {
            group.with(|it| it.status.iter().any(|own| Sender::is_routine(own, from, &message)))
        });
        // A node without a replica admits anyone's Raft message. In the inbox, it could wait behind an invitation or the
        // founding, and then fence the new replica. So it is answered here.
        let is_vacant = !is_routine
            && group.as_ref().is_none_or(|group| {
                group.with(|it| matches!(it.standing, Standing::Absent | Standing::Retired))
            });
        if !is_routine && let Err(why) = self.admit(mesh, caller, &instance, &message) {
            if self.refusals.is_new(&instance, from, why) {
                tracing::info!("ignoring {} for {instance}: {why}", self.state.node_name(from));
            }
            // It may be a former member that has not heard of its removal.
            return group.iter().for_each(|group| group.offer(Command::Probe(from)));
        }

        if let Body::Invite { is_tiebreaker } = message.body {
            group = self.invited_group(&instance, is_tiebreaker).await;
        } else if is_vacant && matches!(message.body, Body::Raft(_)) {
            // A replica that is putting a copy in place answers nothing.
            if group.is_some_and(|group| group.with(|it| it.resumed.is_some())) {
                return;
            }
            let Message { lineage, from: to, to: lost, .. } = message;
            let reply = Message { lineage, from: lost, to, body: Body::Lost };
            return name_of(&instance, "", false)
                .into_iter()
                .for_each(|name| self.send(from, &name, reply.clone()));
        }
        if let Some(group) = group {
            // One replica that is stuck must not hold back the messages of the others.
            group.offer(Command::Message(from, message));
        }
    }

    fn admit(
        &self,
        mesh: &Mesh,
        caller: NodeId,
        instance: &StoreInstance,
        message: &Message,
    ) -> Result<(), Refusal> {
        let desired = self.refresher.fresh_desired_state();
        if self.is_deleted(instance) {
            return Err(Refusal::Behind);
        }
        let view = mesh.view();
        let sender = self.sender(mesh, &view, instance, caller);
        let earlier = || {
            let records = mesh.records();
            earlier_declarations(instance, |key| records.get(key))
        };
        self.with_facts(&desired, instance, |facts| facts.admit(sender, message, earlier))
    }

    /// The replica that is to get an admitted invitation. It is created if its name is free.
    async fn invited_group(
        self: &Arc<Self>,
        instance: &StoreInstance,
        is_tiebreaker: bool,
    ) -> Option<Arc<Group>> {
        let has_data = |group: &Arc<Group>| group.with(|shared| shared.owns_data);
        if let Some(group) = self.group(instance).filter(has_data) {
            return Some(group);
        }
        if self.state.stopping().is_cancelled() {
            return None;
        }

        let desired = self.state.published();
        let contract = declaration(&desired, instance)?.kind.contract();
        let group = self.group_for(name_of(instance, contract, is_tiebreaker)?).await;
        if group.is_none() && self.refusals.is_new(instance, self.state.id(), Refusal::NotWanted) {
            tracing::warn!(
                "refusing a replica of {instance}: this node has that of another site; see: wattle store ls"
            );
        }
        group
    }

    /// The replica with this name. Earlier ones that have no data any more make way for it.
    pub(super) async fn group_for(
        self: &Arc<Self>,
        name: wattle_node_storage::state::ReplicaName,
    ) -> Option<Arc<Group>> {
        let others =
            [self.group(&name.instance()), self.groups().by_storage.get(&name.storage).cloned()];
        for other in others.into_iter().flatten() {
            if other.name == name {
                return Some(other);
            }
            if other.with(|shared| shared.owns_data) {
                return None;
            }
            // The caller may be cancelled, and a replica whose task has ended must not stay.
            let host = Arc::clone(self);
            tokio::spawn(async move { host.forget(&other).await }).await.ok()?.ok()?;
        }
        self.add(name)
    }
}

fn invalid(error: wire::WireError) -> CallError {
    CallError::new(ErrorKind::Internal, format!("a message between replicas is invalid: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_logged_again_only_with_another_reason() {
        let refusals: Refusals = Refusals::default();
        let instance = StoreInstance { store: "shop/data".parse().unwrap(), site: None };
        let is_new = |why| refusals.is_new(&instance, NodeId::from_bytes([1; 32]), why);
        let reasons = [Refusal::Behind, Refusal::Behind, Refusal::Deleted];
        assert_eq!(reasons.map(is_new), [true, false, true]);
    }
}
