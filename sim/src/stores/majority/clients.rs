//! Clients that append to lists and read them, and the service that answers them on the leader.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use rand::RngExt as _;
use wattle_mesh_core::consensus::{Recalled, RequestTag};

use super::data::{Effect, LISTS, List, Values};
use super::history::Floor;
use super::node::Input;
use super::{Checked, Event, Mutant, NODES, World};

const CLIENTS: usize = 3;

/// The size of a large effect, in bytes.
const LARGE: usize = 140 << 10;

/// The time after which a client tries again.
const TIMEOUT: Duration = Duration::from_millis(1500);

#[derive(Default)]
pub(super) struct Client {
    /// The number of its next attempt.
    turn: u64,
    /// The node that it asks.
    node: usize,
    request: Option<Request>,
}

#[derive(Clone)]
pub(super) struct Request {
    client: usize,
    /// Its number, which a write appends.
    id: u32,
    key: u8,
    is_write: bool,
    floor: Floor,
    /// The lineage that the first attempt has reached, and an index that was committed then.
    after: Option<(u64, u64)>,
}

/// The state of a serving leader.
pub(super) struct Service {
    /// The data with all proposed effects.
    values: Values,
    /// The proposed effects that are not applied.
    pub(super) proposed: VecDeque<Bytes>,
    /// The replies of the writes of this tenure.
    replies: BTreeMap<u32, List>,
    pub(super) tickets: BTreeMap<u64, (Request, List)>,
    pub(super) is_draining: bool,
}

impl Service {
    pub(super) fn new(values: Values) -> Self {
        let (proposed, replies, tickets) = Default::default();
        Self { values, proposed, replies, tickets, is_draining: false }
    }
}

impl World {
    pub(super) fn start_clients(&mut self) {
        self.clients.resize_with(CLIENTS, Client::default);
        (0..CLIENTS).for_each(|client| self.plan_attempt(client, Duration::ZERO));
    }

    fn plan_attempt(&mut self, client: usize, delay: Duration) {
        self.clients[client].turn += 1;
        self.after(delay, Event::Attempt { client, turn: self.clients[client].turn });
    }

    pub(super) fn attempt(&mut self, client: usize, turn: u64) -> Checked {
        if self.clients.get(client).is_none_or(|client| client.turn != turn) {
            return Ok(());
        }
        let (key, is_write) = (self.rng.random_range(0..LISTS), self.rng.random());
        let (id, floor) = (self.events as u32, self.history.floor(key));
        let new = Request { client, id, key, is_write, floor, after: None };
        let is_retry = self.clients[client].request.is_some();
        let request = self.clients[client].request.get_or_insert(new).clone();
        if is_retry {
            let serving: Vec<_> =
                (0..NODES).filter(|node| self.nodes[*node].is_serving()).collect();
            self.clients[client].node = self.pick(&serving).unwrap_or(0);
        }
        let node = self.clients[client].node;
        if self.nodes[node].is_serving() {
            self.plan_attempt(client, TIMEOUT);
            self.handle(node, Input::Request(request))?;
        } else {
            self.plan_attempt(client, TIMEOUT / 5);
        }
        // The search for the leader asks all replicas.
        (0..NODES).filter(|_| is_retry).try_for_each(|node| self.handle(node, Input::Wake))
    }

    /// Executes a request, if `node` serves the store.
    pub(super) fn serve(&mut self, node: usize, request: Request) -> Checked {
        let (now, ticket, mutant) = (self.now, self.events, self.mutant);
        let Some(process) = &mut self.nodes[node].process else { return Ok(()) };
        let Some(service) = process.service.as_mut().filter(|it| !it.is_draining) else {
            return Ok(());
        };
        let lineage = process.replica.meta().lineage.id;
        let current = self.clients.get_mut(request.client).and_then(|it| it.request.as_mut());
        let Some(current) = current.filter(|current| current.id == request.id) else {
            return Ok(());
        };
        let (lineage_of_tag, after) = *current.after.get_or_insert((lineage, process.applied));
        let recalled = match service.replies.get(&request.id) {
            _ if mutant == Some(Mutant::RetryWithoutReceipt) => Recalled::New,
            Some(reply) => Recalled::Executed(reply),
            None if lineage_of_tag != lineage => Recalled::Unknown,
            None => process.receipts.recall(RequestTag { id: request.id.into(), after }),
        };
        let (reply, is_early) = match recalled {
            _ if !request.is_write => {
                process.replica.confirm(now, ticket);
                (service.values.get(&request.key).cloned(), Some(Mutant::ReadUnconfirmed))
            }
            Recalled::Executed(reply) => {
                process.replica.confirm(now, ticket);
                *self.counts.entry("retries answered by a receipt").or_default() += 1;
                (Some(reply.clone()), None)
            }
            Recalled::New => {
                let mut effect = Effect::append(&service.values, request.key, request.id);
                effect.padding = "-".repeat(if self.rng.random_ratio(1, 50) { LARGE } else { 0 });
                effect.apply(&mut service.values);
                let bytes = effect.encode();
                service.proposed.push_back(bytes.clone());
                service.replies.extend(effect.receipt.clone());
                process.replica.propose(now, ticket, bytes);
                (effect.receipt.map(|(_, reply)| reply), Some(Mutant::ReplyBeforeCommit))
            }
            Recalled::Unknown => {
                self.count("writes with an unknown outcome");
                self.finish(&request);
                return Ok(());
            }
        };
        service.tickets.insert(ticket, (request, reply.unwrap_or_default()));
        if is_early.is_some() && is_early == mutant { self.reply(node, ticket) } else { Ok(()) }
    }

    /// Sends the reply for `ticket`. Some are lost.
    pub(super) fn reply(&mut self, node: usize, ticket: u64) -> Checked {
        let Some(process) = &mut self.nodes[node].process else { return Ok(()) };
        let open = process.service.as_mut().and_then(|service| service.tickets.remove(&ticket));
        let Some((request, list)) = open else { return Ok(()) };
        let lineage = process.replica.meta().lineage.id;
        if request.is_write {
            let store = process.replica.meta().lineage.epoch().incarnation();
            self.ledger.acknowledged.insert(request.id, store);
        }
        self.history.check_reply((lineage, request.key), &request.floor, list)?;
        self.count(if request.is_write { "writes" } else { "reads" });
        if !self.rng.random_ratio(1, 25) {
            self.finish(&request);
        }
        Ok(())
    }

    fn finish(&mut self, request: &Request) {
        let Some(client) = self.clients.get_mut(request.client) else { return };
        if client.request.take_if(|current| current.id == request.id).is_some() {
            let pause = self.up_to(self.conditions.pause_millis);
            self.plan_attempt(request.client, pause);
        }
    }
}
