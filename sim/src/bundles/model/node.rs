//! One node of the model: its records, and the disk that a crash keeps and a restore replaces.

use std::sync::LazyLock;
use std::time::Duration;

use rand::RngExt as _;
use wattle_contracts::bundle::RecordBatch;
use wattle_contracts::id::{CellName, MeshId, NodeId};
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{Hlc, MembershipRecord, OfflineSite, Record, RecordBody, RecordKey};
use wattle_contracts::trust::{KeyRotationChain, NodeCertificate, UnixMillis};
use wattle_mesh_core::bundles::Exchange;
use wattle_mesh_core::outbox::{Inbox, Outbox};
use wattle_mesh_core::records::{Limits, Records, Stored};
use wattle_mesh_core::time::Time;

use super::courier::Stick;
use super::messages::Queues;
use crate::bundles::Porter;
use crate::rng::Seeded;
use crate::simulated_mesh::clock::BEGINNING;
use crate::stores::each_side;

/// Maximum number of nodes at each end.
pub(super) const MAX_NODES: usize = 3;

/// The identity of a node, which is the same for all seeds.
pub(super) struct Member {
    pub(super) id: NodeId,
    pub(super) cell: CellName,
    pub(super) key: SigningKey,
    certificate: NodeCertificate,
    /// Its first records. Only the office's nodes know that the site is offline.
    records: Vec<Record>,
}

/// The members of the office, and those of the site.
pub(super) static MEMBERS: LazyLock<[[Member; MAX_NODES]; 2]> = LazyLock::new(|| {
    let key = |seed| SigningKey::from_seed([seed; 32]).unwrap();
    let cells = ["office", "site"].map(|name| name.parse::<CellName>().unwrap());
    let (authority, at) = (key(1), Hlc { millis: BEGINNING.0, counter: 0 });
    let offline = OfflineSite::new(cells[0].clone()).to_body();
    let offline = Record::sign(&key(10), OfflineSite::key(&cells[1]), at, offline).unwrap();
    [(0, [10, 11, 12]), (1, [20, 21, 22])].map(|(end, seeds)| {
        seeds.map(key).map(|key| {
            let id = NodeId::from_bytes(key.public());
            let certificate = NodeCertificate::issue(&authority, id, BEGINNING, None).unwrap();
            let body = MembershipRecord { first_certificate: certificate.clone() }.into();
            let own =
                Record::sign(&key, RecordKey::Membership(id), at, RecordBody::Membership(body));
            let records = own.into_iter().chain((end == 0).then(|| offline.clone())).collect();
            Member { id, cell: cells[end].clone(), key, certificate, records }
        })
    })
});

/// The durable state of a node besides its records.
#[derive(Clone, Default)]
pub(super) struct Disk {
    pub(super) exchange: Exchange,
    /// The bundle that is committed, and not finished.
    pub(super) staged: Option<Stick>,
    pub(super) store: each_side::Disk,
    pub(super) queues: Queues,
}

pub(super) struct Node {
    pub(super) member: &'static Member,
    pub(super) is_up: bool,
    /// The error of its wall clock, in milliseconds.
    pub(super) offset: i64,
    /// The id of its writes to the store.
    pub(super) writer: u64,
    pub(super) records: Records,
    pub(super) outbox: Outbox,
    pub(super) inbox: Inbox,
    pub(super) disk: Disk,
    backup: (Vec<Stored>, Disk),
    neighbours: Vec<NodeId>,
    /// Its monotonic clock.
    pub(super) now: Time,
}

impl Node {
    pub(super) fn new(member: &'static Member, cell: &[Member]) -> Self {
        let stored = member.records.iter().map(|record| stored(record, false)).collect();
        let (outbox, inbox) = Queues::default().load(BEGINNING);
        let mut node = Self {
            member,
            is_up: false,
            outbox,
            inbox,
            offset: 0,
            writer: 0,
            records: Records::load(member.id, Limits::default(), [], &mut Vec::new()),
            disk: Disk::default(),
            backup: (stored, Disk::default()),
            neighbours: cell.iter().map(|one| one.id).filter(|id| *id != member.id).collect(),
            now: Time::ZERO,
        };
        node.load(node.backup.0.clone());
        node
    }

    pub(super) fn wall(&self, now: UnixMillis) -> UnixMillis {
        UnixMillis(now.0.saturating_add_signed(self.offset))
    }

    pub(super) fn porter(&self, now: UnixMillis) -> Porter<'_> {
        let Member { cell, key, certificate, .. } = self.member;
        Porter { cell, key, certificate, records: &self.records, wall: self.wall(now) }
    }

    pub(super) fn back_up(&mut self) {
        self.backup = (self.stored(), self.disk.clone());
    }

    /// Starts with what is on its disk.
    pub(super) fn start(&mut self, now: UnixMillis, rng: &mut Seeded) {
        (self.is_up, self.writer) = (true, rng.random());
        (self.outbox, self.inbox) = self.disk.queues.load(self.wall(now));
    }

    /// Stops it, and replaces its disk with the backup. Returns the previous disk.
    pub(super) fn restore(&mut self, now: UnixMillis, rng: &mut Seeded) -> Disk {
        let mut disk = self.backup.1.clone();
        disk.queues.begin_epoch(self.wall(now), rng);
        self.is_up = false;
        self.load(self.backup.0.clone());
        std::mem::replace(&mut self.disk, disk)
    }

    /// Loses what is only in memory.
    pub(super) fn crash(&mut self) {
        self.is_up = false;
        self.load(self.stored());
    }

    fn stored(&self) -> Vec<Stored> {
        let lost = self.records.lost().map(|record| stored(record, true));
        self.records.iter().map(|record| stored(record, false)).chain(lost).collect()
    }

    fn load(&mut self, stored: Vec<Stored>) {
        let (Member { id, cell, certificate, .. }, out) = (self.member, &mut Vec::new());
        let mesh: MeshId = certificate.body.mesh;
        self.records = Records::load(*id, Limits::default(), stored, out);
        self.records.set_cell(*id, cell.clone());
        self.records.enforce_rights(mesh, KeyRotationChain::default(), out);
        self.neighbours.iter().for_each(|peer| self.records.peer_up(self.now, *peer, out));
    }

    /// Signs and inserts a record. Returns it, unless it is refused.
    pub(super) fn write(
        &mut self,
        now: UnixMillis,
        (key, body): (RecordKey, RecordBody),
        rng: &mut Seeded,
    ) -> Option<Record> {
        let wall = self.wall(now);
        let record = self.records.sign(wall, &self.member.key, key, body).ok()?;
        self.records.put(self.now, wall, record.clone(), rng, &mut Vec::new()).ok()?;
        Some(record)
    }

    pub(super) fn import(&mut self, now: UnixMillis, records: RecordBatch, rng: &mut Seeded) {
        self.records.import(self.now, self.wall(now), records, rng, &mut Vec::new());
    }

    /// The records that `other` lacks, as a comparison would find them.
    pub(super) fn records_for(&self, other: &Self) -> RecordBatch {
        let (own, theirs) = (&self.records, &other.records);
        let current = own.iter().filter(|it| theirs.version(&it.key) != Some(it.version));
        let lost = own.lost().filter(|it| !theirs.lost_of(&it.key).any(|known| known == *it));
        RecordBatch {
            current: current.map(|record| Record::clone(record)).collect(),
            lost: lost.map(|record| Record::clone(record)).collect(),
        }
    }

    /// Lets a few seconds pass, in which records are released and the clock's correction is written.
    pub(super) fn tick(&mut self, now: UnixMillis, rng: &mut Seeded) {
        for _ in 0..2 {
            self.now = self.now.plus(Duration::from_secs(2));
            self.records.tick(self.now, self.wall(now), rng, &mut Vec::new());
            if let Some(correction) = self.records.due_correction(self.now, self.wall(now)) {
                self.write(now, correction.to_record(self.member.id), rng);
            }
        }
    }
}

fn stored(record: &Record, is_lost: bool) -> Stored {
    Stored { record: record.clone(), is_lost, is_verified: true }
}
