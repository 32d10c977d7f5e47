//! Packs, carries and takes the model's bundles, in the order of the daemon's service.

use std::collections::BTreeSet;

use rand::RngExt as _;
use wattle_contracts::bundle::{CargoKind, Holding};
use wattle_contracts::id::NodeId;
use wattle_contracts::record::{ClockCorrection, Version};
use wattle_mesh_core::bundles::{Arrival, Exchange, Lacking};
use wattle_mesh_core::outbox::Batch;

use super::messages::site;
use super::{At, Mutant, Run, Violation, ensure, store};
use crate::bundles::{Head, store_position};

/// A bundle on its way.
#[derive(Clone)]
pub(super) struct Stick {
    /// The end that it is for.
    pub(super) to: usize,
    head: Head,
    messages: Vec<Batch>,
    store: store::Changes,
    /// Its position among all bundles, and the lineage of the exchange that it was packed with.
    serial: usize,
    lineage: usize,
    is_truncated: bool,
    /// Whether it has no cargo, and no records besides the essential ones and clock corrections.
    pub(super) is_empty: bool,
}

/// What the oracles know of one end's exchange.
#[derive(Default)]
pub(super) struct Observed {
    saved: Exchange,
    /// Counts the times that the end has continued from another state than the last saved one.
    lineage: usize,
    /// The serial and the lineage of the last bundle that the saved state has taken.
    taken: Option<(usize, usize)>,
    /// For [`Mutant::SentCountsAsArrived`].
    sent: BTreeSet<Version>,
}

impl Stick {
    pub(super) fn truncate(&mut self, rng: &mut impl rand::Rng) {
        let file = if rng.random() { &mut self.head.index } else { &mut self.head.part };
        file.truncate(rng.random_range(0..file.len().max(1)));
        self.is_truncated = true;
    }
}

impl Run {
    /// Packs a bundle of at most `room` items, besides the essential records.
    pub(super) fn pack(&mut self, at: At, mut room: usize) -> Option<Stick> {
        self.resume(at);
        let mut exchange = self.newest_exchange(at.0);
        let away = self.gather(at.0, &mut exchange);
        let (porter, sent) =
            (self.ends[at.0][at.1].porter(self.now), &mut self.observed[at.0].sent);
        let route = porter.route(&self.ends[1 - at.0][0].member.cell)?;
        let counts_sent = self.mutant == Some(Mutant::SentCountsAsArrived);
        let mut has_records = false;
        let fits = |one: &Lacking<'_>| {
            has_records |= ClockCorrection::of(one.record).is_none();
            (!counts_sent || sent.insert(one.record.version)) && take_room(&mut room)
        };
        let head = porter.pack(&route, &mut exchange, away, fits)?;
        let (sources, theirs) = (self.up(at.0).into_iter(), exchange.their_holdings());
        let messages: Vec<Batch> =
            sources.flat_map(|at| self.pack_messages(at, theirs, &mut room)).collect();
        let store = self.pack_store(at.0, &exchange, &mut room);
        self.share(at.0, exchange);
        self.packed += 1;
        let (serial, lineage) = (self.packed, self.observed[at.0].lineage);
        let is_empty = !has_records && messages.is_empty() && store.is_empty();
        Some(Stick {
            to: 1 - at.0,
            head,
            messages,
            store,
            serial,
            lineage,
            is_truncated: false,
            is_empty,
        })
    }

    /// Takes a bundle. The node crashes after `steps` durable steps.
    pub(super) fn take(&mut self, at: At, stick: Stick, steps: usize) -> Result<(), Violation> {
        self.resume(at);
        let mut steps = 0..steps;
        let Ok(mut accepted) = self.node(at).porter(self.now).accept(&stick.head) else {
            return Ok(());
        };
        ensure(!stick.is_truncated && stick.to == at.0, || "a wrong bundle is accepted".into())?;
        let mut exchange = self.newest_exchange(at.0);
        if self.mutant == Some(Mutant::SequenceIgnoresSeen) {
            accepted.index.seen = 0;
        }
        let arrival = match accepted.arrival(&exchange) {
            Arrival::Outdated { .. } if self.mutant == Some(Mutant::OlderReplacesNewer) => {
                Arrival::New
            }
            arrival => arrival,
        };
        if let Some((last, _)) = self.observed[at.0].taken.filter(|it| it.1 == stick.lineage) {
            let is_outdated = matches!(arrival, Arrival::Outdated { .. });
            let serial = stick.serial;
            ensure(is_outdated == (serial < last), || {
                format!("bundle {serial} after {last} is {arrival:?}")
            })?;
        }
        self.note(|| format!("{at:?} finds bundle {} {arrival:?}", stick.serial));
        if matches!(arrival, Arrival::Outdated { .. }) {
            exchange.note_outdated(accepted.index.seen);
            self.share(at.0, exchange);
            return Ok(());
        }
        if arrival != Arrival::New {
            return Ok(());
        }
        self.ends[at.0][at.1].disk.staged = Some(stick.clone());
        let mut crashes = |run: &mut Self| steps.next().is_none().then(|| run.crash(at)).is_some();
        if crashes(self) {
            return Ok(());
        }
        self.ends[at.0][at.1].import(self.now, accepted.records.clone(), &mut self.rng);
        accepted.take_inventory(&mut exchange);
        self.gather(at.0, &mut exchange);
        let holders = exchange.our_holdings().iter().filter(|one| one.kind == CargoKind::MESSAGES);
        let holders: BTreeSet<NodeId> = holders.map(|one| one.node).collect();
        let up = self.up(at.0).into_iter().filter(|it| holders.contains(&self.node(*it).member.id));
        let destination = up.min_by_key(|it| self.node(*it).member.id).unwrap_or(at);
        for batch in &stick.messages {
            if crashes(self) {
                return Ok(());
            }
            self.take_messages(destination, batch.clone());
        }
        self.up(at.0).into_iter().for_each(|at| self.confirm(at, exchange.their_holdings()));
        let is_complete = store::merge(&mut self.ends[at.0][at.1].disk.store, &stick.store);
        if crashes(self) {
            return Ok(());
        }
        self.gather(at.0, &mut exchange);
        accepted.finish(&mut exchange, self.node(at).wall(self.now), is_complete);
        self.share(at.0, exchange);
        self.observed[at.0].taken = Some((stick.serial, stick.lineage));
        if !crashes(self) {
            self.ends[at.0][at.1].disk.staged = None;
        }
        Ok(())
    }

    /// Finishes the bundle that a crash has interrupted.
    pub(super) fn resume(&mut self, at: At) {
        if let Some(stick) = self.ends[at.0][at.1].disk.staged.take() {
            self.take(at, stick, usize::MAX).unwrap();
        }
    }

    fn newest_exchange(&mut self, end: usize) -> Exchange {
        let copies =
            self.ends[end].iter().filter(|node| node.is_up).map(|node| &node.disk.exchange);
        let newest = copies.max_by_key(|it| it.revision()).cloned().unwrap();
        let observed = &mut self.observed[end];
        if newest != observed.saved {
            (observed.saved, observed.taken) = (newest.clone(), None);
            observed.lineage += 1;
        }
        newest
    }

    fn share(&mut self, end: usize, exchange: Exchange) {
        for node in self.ends[end].iter_mut().filter(|node| node.is_up) {
            node.disk.exchange = exchange.clone();
        }
        self.observed[end].saved = exchange;
    }

    /// Notes the holdings of the running nodes, and returns the others.
    fn gather(&self, end: usize, exchange: &mut Exchange) -> Vec<NodeId> {
        let (up, away): (Vec<_>, Vec<_>) = self.ends[end].iter().partition(|node| node.is_up);
        let away: Vec<NodeId> = away.iter().map(|node| node.member.id).collect();
        let mut holdings = Vec::new();
        for one in up {
            let (kind, node) = (CargoKind::MESSAGES, one.member.id);
            let positions = one.outbox.holdings(site()).into_iter();
            holdings.extend(positions.map(|(name, position)| Holding {
                kind,
                node,
                name,
                position,
            }));
            let position = store_position(store::vector_of(&one.disk.store).as_ref());
            holdings.push(Holding {
                kind: CargoKind::EACH_SIDE,
                node,
                name: String::new(),
                position,
            });
        }
        exchange.set_our_holdings(holdings, &away);
        away
    }
}

/// Uses up the room for one item, if there is any.
pub(super) fn take_room(room: &mut usize) -> bool {
    room.checked_sub(1).map(|left| *room = left).is_some()
}
