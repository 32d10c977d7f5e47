//! Packs and takes bundles, with the reachable nodes on the stick's side of the gap. Their calls take no time.

use wattle_contracts::bundle::CargoKind;
use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::StoreInstance;
use wattle_contracts::trust::NodeCertificate;
use wattle_mesh_core::bundles::{Arrival, Exchange, Route};
use wattle_mesh_core::outbox::Batch;
use wattle_mesh_core::stores::Writers;

use super::SimulatedMesh;
use super::clock::BEGINNING;
use super::disk::Op;
use super::event::SimEvent;
use crate::bundles::{Accepted, Head, NotTaken, Porter};
use crate::machine::{CopiedState, StoreChanges, Then};

/// A bundle on a stick.
#[derive(Debug)]
pub(crate) struct Bundle {
    head: Head,
    messages: Vec<Batch>,
    stores: Vec<StoreChanges>,
    /// The states of the stores that have copies. The other end takes those that it needs.
    states: Vec<(StoreInstance, CopiedState)>,
}

impl Bundle {
    /// Its contents in words.
    pub(crate) fn contents(&self) -> String {
        let messages = self.messages.iter().map(|frame| frame.messages.len() as u64);
        let counts = [
            (CargoKind::RECORDS, self.head.records),
            (CargoKind::MESSAGES, messages.sum()),
            (CargoKind::EACH_SIDE, self.stores.iter().map(|store| store.writes).sum()),
        ];
        let counts = counts.into_iter().filter(|(_, items)| *items > 0);
        let words: Vec<String> = counts.map(|(kind, items)| kind.count(items)).collect();
        if words.is_empty() { "nothing new".into() } else { words.join(", ") }
    }
}

impl SimulatedMesh {
    /// Packs a bundle for the cell `to`, unless the node is down, knows no such route, or has a full disk.
    pub(crate) fn pack_bundle(&mut self, number: usize, to: &CellName) -> Option<Bundle> {
        let route = self.as_porter(number, |porter| porter.route(to))??;
        let mut exchange = self.newest_exchange(number, to);
        let away = self.gather(number, &route, &mut exchange);
        let head =
            self.as_porter(number, |it| it.pack(&route, &mut exchange, away, |_| true))??;
        let (theirs, mut messages, mut stores) =
            (exchange.their_holdings(), Vec::new(), Vec::new());
        for source in self.reachable(number) {
            self.with(source, |it, cx| messages.extend(it.pack_messages(&route.site, theirs, cx)));
        }
        for source in self.neighbours(number) {
            self.with(source, |it, cx| it.pack_stores((to, &exchange), &mut stores, cx));
        }
        let nodes = self.reachable(number).into_iter().filter_map(|it| self.nodes.get(it));
        let led = nodes.filter_map(|node| node.machine.as_ref()).flat_map(|it| it.led_states());
        let states = led.map(|(instance, state)| (instance.clone(), state.clone())).collect();
        self.share_exchange(number, to, &exchange);
        Some(Bundle { head, messages, stores, states })
    }

    /// Checks a bundle, and imports its records. Its confirmations come first, since the records may change subscriptions.
    pub(crate) fn take_records(&mut self, number: usize, bundle: &Bundle) -> Result<(), NotTaken> {
        let (Accepted { records, inventory, .. }, _) = self.accept(number, bundle)?;
        for node in self.reachable(number) {
            self.with(node, |machine, cx| machine.confirm_messages(&inventory.holdings, cx));
        }
        self.remembering(|mesh| mesh.with(number, |machine, cx| machine.import(records, cx)));
        Ok(())
    }

    /// Takes the rest of a bundle whose records were imported.
    pub(crate) fn take_cargo(&mut self, number: usize, bundle: &Bundle) -> Result<(), NotTaken> {
        let (accepted, mut exchange) = self.accept(number, bundle)?;
        let (route, nodes) = (&accepted.review.route, self.reachable(number));
        accepted.take_inventory(&mut exchange);
        self.gather(number, route, &mut exchange);
        let holders = exchange.our_holdings().iter().filter(|one| one.kind == CargoKind::MESSAGES);
        let holders = holders.filter_map(|one| Some((one.node, self.number_of(one.node)?)));
        let holder =
            holders.filter(|(_, it)| nodes.contains(it)).min().map_or(number, |(_, it)| it);
        self.with(holder, |machine, cx| machine.take_messages(&route.site, &bundle.messages, cx));
        for node in nodes {
            self.with(node, |machine, cx| machine.confirm_messages(exchange.their_holdings(), cx));
        }
        let mut stores: Vec<&StoreChanges> = bundle.stores.iter().collect();
        stores.retain(|changes| !self.take_store(number, changes));
        for node in self.neighbours(number) {
            self.with(node, |machine, cx| {
                for (instance, state) in &bundle.states {
                    machine.take_state(instance, state, cx);
                }
            });
        }
        let wall = self.as_porter(number, |porter| porter.wall).ok_or(NotTaken::Interrupted)?;
        accepted.finish(&mut exchange, wall, stores.is_empty());
        self.share_exchange(number, route.peer(), &exchange);
        if stores.is_empty() { Ok(()) } else { Err(NotTaken::Incomplete) }
    }

    /// Notes an event of a courier's trip.
    pub(crate) fn note_bundle(&mut self, number: usize, what: String) {
        self.note(number, SimEvent::Bundle(what));
    }

    /// Merges `changes` into a replica at the site of the node `number`. Returns whether one has taken them.
    fn take_store(&mut self, number: usize, changes: &StoreChanges) -> bool {
        let replicas = self.neighbours(number).into_iter().filter_map(|other| {
            let node = self.nodes.get(other)?;
            Some((other, node.machine.as_ref()?.writes_to(changes, node.disk.kept())?))
        });
        let mut replicas: Vec<_> = replicas.collect();
        Writers::keep_recipients(&mut replicas, |(_, is_writer)| *is_writer);

        replicas.into_iter().any(|(node, _)| {
            let mut is_merged = false;
            self.with(node, |machine, cx| is_merged = machine.take_store(changes, cx));
            is_merged
        })
    }

    fn accept(&self, number: usize, bundle: &Bundle) -> Result<(Accepted, Exchange), NotTaken> {
        let accepted = self.as_porter(number, |porter| porter.accept(&bundle.head));
        let accepted = accepted.ok_or(NotTaken::Interrupted)??;
        let exchange = self.newest_exchange(number, &accepted.index.from);
        let is_new = accepted.arrival(&exchange) == Arrival::New;
        is_new.then_some((accepted, exchange)).ok_or(NotTaken::NotNew)
    }

    /// Runs `act` on a node that is up and can write. Simulated nodes need certificates only for this.
    fn as_porter<T>(&self, number: usize, act: impl FnOnce(Porter<'_>) -> T) -> Option<T> {
        let node = self.nodes.get(number).filter(|node| !node.disk.is_full())?;
        let authority = SigningKey::from_seed([1; 32]).ok()?;
        let certificate = NodeCertificate::issue(&authority, node.id, BEGINNING, None).ok()?;
        node.machine.as_ref()?.porter(&certificate, node.clocks.wall(self.now)).map(act)
    }

    /// A node, and the running nodes that it reaches.
    fn reachable(&self, number: usize) -> Vec<usize> {
        let reaches = |id| self.mesh_state(number).is_some_and(|node| node.is_reachable(id));
        let others = self.ids().enumerate().filter(|(other, id)| *other != number && reaches(*id));
        let all = [number].into_iter().chain(others.map(|(other, _)| other));
        all.filter(|it| self.is_up(*it)).collect()
    }

    /// Those of them that are in its cell.
    fn neighbours(&self, number: usize) -> Vec<usize> {
        let mut nodes = self.reachable(number);
        nodes.retain(|other| self.cell_of(*other) == self.cell_of(number));
        nodes
    }

    fn newest_exchange(&self, number: usize, peer: &CellName) -> Exchange {
        let nodes = self.neighbours(number).into_iter().filter_map(|it| self.nodes.get(it));
        let copies = nodes.filter_map(|node| node.disk.kept().exchange(peer));
        copies.max_by_key(|exchange| exchange.revision()).cloned().unwrap_or_default()
    }

    fn share_exchange(&mut self, number: usize, peer: &CellName, exchange: &Exchange) {
        for node in self.neighbours(number) {
            let op = Op::Exchange(peer.clone(), Box::new(exchange.clone()));
            self.write(node, vec![op], Then::Nothing);
        }
    }

    /// Notes the holdings of the cell's nodes in `exchange`, and returns those that are away.
    fn gather(&self, number: usize, route: &Route, exchange: &mut Exchange) -> Vec<NodeId> {
        let (neighbours, mut holdings, mut away) =
            (self.neighbours(number), Vec::new(), Vec::new());
        for (other, node) in
            self.nodes.iter().enumerate().filter(|(_, it)| it.cell == *route.near())
        {
            match node.machine.as_ref().filter(|_| neighbours.contains(&other)) {
                Some(machine) => {
                    holdings.extend(machine.message_holdings(&route.site));
                    holdings.extend(machine.store_holdings(route.peer(), node.disk.kept()));
                }
                None => away.push(node.id),
            }
        }
        exchange.set_our_holdings(holdings, &away);
        away
    }
}
