//! Packs and judges the index, the inventory and the records of a bundle, as the daemon's service does.
//!
//! Scenarios use it for their couriers, and so does `model`, a seeded simulation of one exchange without a mesh around it.

#[cfg(test)]
mod model;

use wattle_contracts::bundle::{
    CargoKind, Index, IndexError, Inventory, Part, RecordBatch, Section,
};
use wattle_contracts::id::{CellName, Digest, NodeId};
use wattle_contracts::key::SigningKey;
use wattle_contracts::trust::{NodeCertificate, UnixMillis};
use wattle_contracts::wire;
use wattle_mesh_core::bundles::{
    Arrival, BundleRefusal, Exchange, Lacking, Receiver, Review, Route, Trip, record_tags,
};
use wattle_mesh_core::merge::Vector;
use wattle_mesh_core::records::Records;
use wattle_mesh_core::rights::Rights;
use wattle_mesh_core::stores::Writers;

/// The files of a bundle, without those of its cargo.
#[derive(Debug, Clone)]
pub(crate) struct Head {
    index: Vec<u8>,
    /// The encoded inventory and records.
    part: Vec<u8>,
    /// The number of records.
    pub(crate) records: u64,
}

/// The node that has the stick.
#[derive(Clone, Copy)]
pub(crate) struct Porter<'a> {
    pub(crate) cell: &'a CellName,
    pub(crate) key: &'a SigningKey,
    pub(crate) certificate: &'a NodeCertificate,
    pub(crate) records: &'a Records,
    pub(crate) wall: UnixMillis,
}

/// A bundle that has passed the checks.
#[derive(Debug)]
pub(crate) struct Accepted {
    pub(crate) index: Index,
    digest: Digest,
    pub(crate) inventory: Inventory,
    pub(crate) records: RecordBatch,
    pub(crate) review: Review,
}

/// The reason why a bundle is not taken, or not all of it.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NotTaken {
    #[error("refused: {0}")]
    Damaged(#[from] IndexError),
    #[error("refused: {0}")]
    Refused(#[from] BundleRefusal),
    #[error("it is not newer than the last one")]
    NotNew,
    #[error("its node has stopped, or the disk has failed")]
    Interrupted,
    #[error("taken in part: the rest comes again")]
    Incomplete,
}

impl Porter<'_> {
    /// The route to `peer`, if this node's records declare one.
    pub(crate) fn route(&self, peer: &CellName) -> Option<Route> {
        Route::between(self.cell, peer, |key| self.records.get(key).map(|record| &**record))
    }

    /// Packs the inventory, and the lacking records that are essential or `fit`. `None` if the clock is not set.
    pub(crate) fn pack(
        &self,
        route: &Route,
        exchange: &mut Exchange,
        away: Vec<NodeId>,
        mut fits: impl FnMut(&Lacking<'_>) -> bool,
    ) -> Option<Head> {
        let packed = exchange.date(route, self.wall)?;
        let current = || self.records.iter().map(|record| &**record);
        let lost = || self.records.lost().map(|record| &**record);
        let tags = record_tags(route, current(), lost());
        let (sequence, seen, inventory) = exchange.pack(self.wall, tags, away);
        let (mut batch, mut records) = (RecordBatch::default(), 0);
        for one in Lacking::list(route, exchange.their_tags(), current(), lost()) {
            if one.is_essential() || fits(&one) {
                let list = if one.is_lost { &mut batch.lost } else { &mut batch.current };
                list.push(one.record.clone());
                records += u64::from(!one.is_repeated);
            }
        }
        let part = wire::encode(&(inventory, batch)).ok()?;
        let section = Section {
            kind: CargoKind::RECORDS,
            name: String::new(),
            node: self.records.id(),
            items: records,
            first_nonce: None,
            parts: vec![Part { digest: Digest::of(&part), size: part.len() as u64 }],
        };
        let index = Index {
            from: self.cell.clone(),
            to: route.peer().clone(),
            sequence,
            seen,
            packed,
            certificate: self.certificate.clone(),
            signer_name: None,
            is_one_way: false,
            is_clear: true,
            keys: Vec::new(),
            sections: vec![section],
            omitted: Vec::new(),
        };
        Some(Head { index: index.sign(self.key).ok()?, part, records })
    }

    /// Verifies and authenticates a bundle.
    pub(crate) fn accept(&self, head: &Head) -> Result<Accepted, NotTaken> {
        let index = Index::read(&head.index)?;
        if index.parts().any(|part| part.digest != Digest::of(&head.part)) {
            return Err(IndexError::Damaged.into());
        }
        let (inventory, records) = wire::decode_large(&head.part).map_err(IndexError::from)?;
        // The nodes of a scenario enforce no rights.
        let (Self { cell, certificate, wall: now, .. }, none) = (*self, Rights::new(index.mesh()));
        let rights = self.records.rights().unwrap_or(&none);
        let own = self.records.iter().map(|record| &**record);
        let review = Receiver { cell, certificate, rights, now }.review(&index, &records, own)?;
        Ok(Accepted { digest: Digest::of(&head.index), index, inventory, records, review })
    }
}

impl Accepted {
    pub(crate) fn arrival(&self, exchange: &Exchange) -> Arrival {
        exchange.arrival(&self.index, self.digest, |_| false)
    }

    pub(crate) fn take_inventory(&self, exchange: &mut Exchange) {
        exchange.take_inventory(&self.index, self.inventory.clone(), self.review.declined.clone());
    }

    pub(crate) fn finish(&self, exchange: &mut Exchange, taken: UnixMillis, is_complete: bool) {
        let is_complete = is_complete && !self.review.is_from_future;
        let (Index { sequence, packed, .. }, signer) = (&self.index, self.index.signer());
        let (index, sequence, packed, items) = (self.digest, *sequence, *packed, [].into());
        exchange.finish(Trip { index, sequence, signer, packed, taken, items, is_complete });
    }
}

/// The position of a replica of an each-side store: the writes that it has seen, unless it waits for the data.
pub(crate) fn store_position(vector: Option<&Vector>) -> Vec<u8> {
    wire::encode(&vector).unwrap_or_default()
}

/// The writes that the other end has of `store`. Nodes that were away count only if there is no other.
pub(crate) fn their_vector(
    exchange: &Exchange,
    store: &str,
    is_writer: impl Fn(NodeId) -> bool,
) -> Option<Vector> {
    let all = exchange.their_holdings().iter();
    let all = all.filter(|one| one.kind == CargoKind::EACH_SIDE && one.name == store);
    let (away, present): (Vec<_>, Vec<_>) =
        all.partition(|one| exchange.their_absent_nodes().contains(&one.node));
    let mut counted = if present.is_empty() { away } else { present };
    Writers::keep_recipients(&mut counted, |one| is_writer(one.node));
    let vectors =
        counted.iter().filter_map(|one| wire::decode::<Option<Vector>>(&one.position).ok()?);
    vectors.reduce(|mut joined, vector| {
        joined.join(&vector);
        joined
    })
}
