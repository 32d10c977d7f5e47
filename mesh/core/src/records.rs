//! The replicated set of records: the operators' declarations, which converge on all nodes that can
//! communicate.
//!
//! Each record is signed and versioned by its writer, so any node can verify it and all nodes agree
//! on which of two is newer: the last writer wins, per key (a last-writer-wins map in the sense of
//! Shapiro et al., "A comprehensive study of CRDTs", 2011). A delete is a record too, a tombstone,
//! and is kept forever, so that a node that was offline can't bring back what was deleted.
//!
//! Two writes are concurrent if neither writer knew of the other, according to the record's
//! [`Ancestry`](wattle_contracts::record::Ancestry). One of them is superseded ("lost"), and is
//! kept in the history of its key: the latest [`Limits::history_per_key`] of each key,
//! [`Limits::history`] in all. The history is replicated like the records. That of the records which
//! are addressed to one site is counted apart, since other leaves don't hold it.
//!
//! Records spread in two ways (Demers et al., "Epidemic algorithms for replicated database
//! maintenance", 1987):
//!
//! - **Rumours.** A node pushes each new record to [`RUMOUR_FANOUT`] random peers, to the first at
//!   once ([`rumours`]). Each peer to which it is new does the same. This is fast and cheap, but
//!   unreliable on a lossy network.
//! - **Anti-entropy.** Every [`SYNC_INTERVAL`], a node sends the hash of everything it holds to one
//!   random peer. If the peer's hash differs, they compare range by range ([`reconcile`]). This
//!   finds whatever the rumours missed. While nothing changes, peers in its cell get it less often.
//!
//! Once [`Records::enforce_rights`] has named the mesh, [`Rights`] decide whether a record's writer
//! is authorized. Rights change with the records. A record that is no longer authorized is dropped.
//! One whose authorization has not arrived yet is refused, and comes again with a later comparison.
//!
//! A record whose clock is too far ahead ([`super::clock::MAX_AHEAD`]) is reported and held back,
//! outside of the set, until this node's clock catches up or the writer's is corrected
//! ([`future`]).
//!
//! For replication between cells, see [`remote_peers`], [`metered_peers`] and [`patches`]. A leaf holds only a
//! part of the records ([`leaves`]). A node that is new at its site finds out when it has them ([`site_wait`]).
//! A [`hardened`] mesh goes by the roster wherever a cell could misstate its role.
//!
//! **The driver's duties.** For each batch of outputs, first make every [`Output::Persist`]
//! durable, atomically, and then execute the rest. So nothing is acknowledged, shown or forwarded
//! that a crash could undo. If the write fails, execute none of the rest, drop this state and load
//! it again. In a node, [`super::replicator`] does this.
//!
//! Bounds: [`Limits::records`] keys of [`Limits::bytes`] in all, except that a tombstone of a known
//! key always fits; [`Limits::history`] superseded writes of at most 64 KiB, and a few for each
//! site; [`MAX_HELD_BACK`] records from the future; [`MAX_WANTED`] requests in flight; no message above
//! [`Limits::message_bytes`], no response above [`Limits::answer_bytes`]; [`MAX_FAULTS`] invalid
//! records from one peer before it is ignored for a minute.

mod accept;
mod batch;
mod catch_up;
mod disseminate;
mod future;
mod hand_over;
mod hardened;
mod import;
mod leaf_mark;
mod leaves;
mod limits;
mod metered_peers;
mod output;
mod patches;
mod peer_progress;
mod private_reports;
mod ranges;
mod read;
mod reconcile;
mod relay_proof;
mod remote_peers;
mod rights;
mod round_trips;
mod rumours;
mod scopes;
mod set;
mod site_wait;
#[cfg(test)]
mod tests;

pub use future::MAX_REPORT_LEAD;
pub use hardened::CertificateRank;
pub use leaf_mark::{is_scoped, leaf_of};
pub use leaves::FOREIGN_REPORT_LIFETIME;
pub use limits::Limits;
pub use output::{Output, RecordRefusal, Stored, Write};
pub use scopes::RecordScope;
pub use set::current_id;
pub use site_wait::{Arrival, SiteWaitStatus};

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rand::{Rng, RngExt as _};
use wattle_contracts::control::{ElementId, RecordMessage};
use wattle_contracts::id::NodeId;
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{CausalContext, Hlc, Record, RecordBody, RecordError, RecordKey};
use wattle_contracts::trust::UnixMillis;

use super::clock::Clock;
use super::rights::{Rights, certificate_hlc};
use super::time::Time;
use catch_up::CatchUp;
use future::Corrections;
use leaves::LeafState;
use metered_peers::MeteredPeers;
use patches::Bases;
use peer_progress::{NO_ROOT, PeerProgress};
use relay_proof::RelayProof;
use round_trips::RoundTrips;
use rumours::Rumours;
use set::Set;
use site_wait::SiteWait;

/// Interval at which a node compares its records with a random peer.
pub const SYNC_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum delay of the next round after a difference was found, since there may be more.
pub const FAST_ROUND_DELAY: Duration = Duration::from_millis(400);

/// Maximum number of peers with which a node still syncs at once with a newly connected one.
const EAGER_SYNC_PEERS: usize = 8;

/// Time that a comparison in progress is given before another one begins.
const SYNC_RESTART_DELAY: Duration = Duration::from_millis(200);

/// Maximum number of early rounds that a difference triggers without yielding a new record. This
/// bounds the cost of a peer that never converges, because it is full or its clock is wrong.
pub const MAX_UNPRODUCTIVE_ROUNDS: u8 = 10;

/// Number of peers to which a rumour is sent.
pub const RUMOUR_FANOUT: u32 = 7;

/// The fan-out after a partition, when every node compares with the other side and soon has
/// everything anyway; and the delay in which such rumours are batched.
const RUMOUR_FANOUT_AFTER_PARTITION: u32 = 2;
const RUMOUR_BATCH_DELAY: Duration = Duration::from_millis(100);

/// While a node is spreading rumours, it compares only once in this many rounds.
const SYNC_EVERY_N_ROUNDS_WHILE_GOSSIPING: u32 = 3;

/// Maximum number of held-back records from the future.
pub const MAX_HELD_BACK: usize = 256;

/// Maximum number of requested records that have not arrived.
pub const MAX_WANTED: usize = 65_536;

/// Timeout of a request for a record, after which another peer is asked.
const RECORD_REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Number of invalid records after which a peer is ignored for [`PEER_SILENCE_TIME`].
pub const MAX_FAULTS: usize = 100;

/// Time for which a peer's faults are remembered, and for which a peer with too many is ignored.
pub const PEER_SILENCE_TIME: Duration = Duration::from_secs(60);

/// Maximum size in bytes of the new records in one message that are forwarded as rumours, and of
/// all active rumours. A node that is catching up receives more, which no other node needs.
const RUMOUR_BYTES: usize = 64 * 1024;

/// Maximum size in bytes of the recent records that are sent to a peer whose hash differs.
const FRESH_BYTES: usize = 32 * 1024;

/// Number of new records in one message above which they are forwarded to only one peer.
const BULK_UPDATE_THRESHOLD: usize = 4;

/// The time by this node's monotonic clock and by its wall clock.
type Moment = (Time, UnixMillis);

/// The records of one node.
#[derive(Debug)]
pub struct Records {
    me: NodeId,
    limits: Limits,
    clock: Clock,
    set: Set,
    /// The write permissions; `None` if rights are not enforced.
    rights: Option<Rights>,
    /// The time at which the rights were last computed from all records. `revalidate_at` is when
    /// members' writes require it again.
    revalidated: Option<Time>,
    revalidate_at: Time,
    held_back: BTreeMap<RecordKey, Record>,
    corrections: Corrections,
    /// The requested versions, each with the timeout of its request.
    wanted: BTreeMap<ElementId, (Hlc, Time, NodeId)>,
    bases: Bases,
    round_trips: RoundTrips,
    peers: BTreeSet<NodeId>,
    /// Peers of other cells ([`remote_peers`]).
    remote_peers: BTreeSet<NodeId>,
    next_remote_round: Time,
    /// The last time at which a record was new, or a peer's records differed.
    changed: Time,
    next_idle_round: Time,
    leaves: LeafState,
    metered: MeteredPeers,
    /// The newly connected peers that have not been compared with yet.
    fresh: BTreeSet<NodeId>,
    /// The peer of the comparison that may be in progress, and the time of its last step. There is
    /// only one at a time, since two would mostly find the same differences.
    comparing: Option<(NodeId, Time)>,
    /// The peer that was last sent the root, and when.
    asked: Option<(NodeId, Time)>,
    next_eager_sync: Time,
    next_round: Time,
    unproductive_rounds: u8,
    rumours: Rumours,
    progress: BTreeMap<NodeId, PeerProgress>,
    catch_up: Option<CatchUp>,
    site_wait: Option<SiteWait>,
    relay_proof: RelayProof,
    /// The number of invalid records from each peer, and the time since which they are counted.
    faults: BTreeMap<NodeId, (usize, Time)>,
}

impl Records {
    /// Loads the stored records. Those that fail verification, because of a disk fault or
    /// tampering, are reported in `out` and left out; peers will send them again.
    pub fn load(
        me: NodeId,
        limits: Limits,
        stored: impl IntoIterator<Item = Stored>,
        out: &mut Vec<Output>,
    ) -> Self {
        let mut set = Set::default();
        let mut highest = None;
        for Stored { record, is_lost, is_verified } in stored {
            let at = record.version.at;
            let known = set.version(&record.key);
            let taken = match known {
                _ if !is_verified && record.verify().is_err() => record.verify(),
                _ if is_lost => set.insert_lost(Arc::new(record)).map(drop).map_err(Into::into),
                Some(known) if known >= record.version => Ok(()),
                _ => set.insert(Arc::new(record)).map(drop).map_err(RecordError::from),
            };
            match taken {
                Ok(()) => highest = highest.max(Some(at)),
                Err(error) => out.push(Output::Refused { from: None, reason: error.into() }),
            }
        }
        let mut corrections = Corrections::default();
        set.iter().for_each(|record| corrections.learn(me, record));
        Self {
            me,
            limits,
            clock: Clock::after(highest),
            set,
            rights: None,
            revalidated: None,
            revalidate_at: Time::NEVER,
            held_back: BTreeMap::new(),
            corrections,
            wanted: BTreeMap::new(),
            bases: Bases::default(),
            round_trips: RoundTrips::default(),
            peers: BTreeSet::new(),
            remote_peers: BTreeSet::new(),
            next_remote_round: Time::ZERO,
            changed: Time::ZERO,
            next_idle_round: Time::ZERO,
            leaves: LeafState::default(),
            metered: MeteredPeers::default(),
            fresh: BTreeSet::new(),
            comparing: None,
            asked: None,
            next_eager_sync: Time::ZERO,
            next_round: Time::ZERO,
            unproductive_rounds: 0,
            rumours: Rumours::default(),
            progress: BTreeMap::new(),
            catch_up: None,
            site_wait: None,
            relay_proof: RelayProof::default(),
            faults: BTreeMap::new(),
        }
    }

    /// Signs a record that replaces the current one of its key, with a later version. `signer` is
    /// this node's key.
    pub fn sign(
        &mut self,
        wall: UnixMillis,
        signer: &SigningKey,
        key: RecordKey,
        mut body: RecordBody,
    ) -> Result<Record, RecordError> {
        self.mark(&key, &mut body);
        // A later certificate need not follow the date of an earlier one's record, which may have no successor.
        if self.set.get(&key).is_some_and(|known| self.certificate_order(&body, known).is_gt()) {
            return Record::sign(signer, key, self.clock.now(wall), body);
        }

        let at = match &body {
            RecordBody::Renewed(certificate) => certificate_hlc(certificate),
            _ => self.next_reading(wall, &key),
        };
        let previous = self.set.get(&key).map(Arc::as_ref);
        Record::sign_after(signer, key, at, previous, body)
    }

    /// The causal context for the next record of `key`, for an operator to sign.
    pub fn causal_context(&mut self, wall: UnixMillis, key: &RecordKey) -> CausalContext {
        let held_back =
            self.held_back.get(key).filter(|_| self.uncorrected(key) > self.set.version(key));
        let previous = held_back.or_else(|| self.set.get(key).map(Arc::as_ref));
        let previous = previous.map(|record| (record.version, record.ancestry.clone()));
        CausalContext { at: self.next_reading(wall, key), previous }
    }

    fn next_reading(&mut self, wall: UnixMillis, key: &RecordKey) -> Hlc {
        let previous = self.set.version(key).max(self.uncorrected(key));
        self.clock.after_record(wall, previous.map(|version| version.at))
    }

    /// Inserts a record that was written on this node.
    pub fn put(
        &mut self,
        now: Time,
        wall: UnixMillis,
        record: Record,
        rng: &mut impl Rng,
        out: &mut Vec<Output>,
    ) -> Result<(), RecordRefusal> {
        if let Some(known) = self.set.get(&record.key)
            && self.order(&record, known).is_le()
        {
            return Err(RecordRefusal::Older { key: record.key, known: known.version });
        }
        // The caller is told that the record is refused, so it must not be held back and take
        // effect unexpectedly later.
        if let Err(why) = self.check_date(wall, &record) {
            return Err(RecordRefusal::TooFarAhead { key: record.key, why });
        }
        let is_founding = self.is_founding_record(&record);
        let news = self.accept((now, wall), record, out)?;
        if is_founding {
            self.note_has_site_records();
        }
        self.spread(now, &news, None, rng, out);
        Ok(())
    }

    /// Handles a message from a peer.
    pub fn handle(
        &mut self,
        now: Time,
        wall: UnixMillis,
        from: NodeId,
        message: RecordMessage,
        rng: &mut impl Rng,
        out: &mut Vec<Output>,
    ) {
        if self.is_silenced(now, from) {
            out.push(Output::Ignored { from });
            return;
        }
        let (moment, before) = ((now, wall), out.len());
        self.set.select(&self.selection_with(from));
        match message {
            RecordMessage::Push { current, lost } => {
                self.pushed(moment, from, current, lost, rng, out);
            }
            RecordMessage::Root(root) => self.compare_roots(now, from, root, rng, out),
            RecordMessage::Ranges(theirs) => self.compare_ranges(now, from, &theirs, rng, out),
            RecordMessage::Tags { salt, ranges } => {
                self.compare_tags(now, from, salt, ranges, rng, out);
            }
            RecordMessage::Differ { salt, lines, unknown, current, lost } => {
                if !(current.is_empty() && lost.is_empty()) {
                    self.pushed(moment, from, current, lost, rng, out);
                }
                self.compare_lines(moment, from, salt, lines, unknown, out);
            }
            RecordMessage::Want(ids) => {
                self.note_requested(from, &ids);
                self.send(from, ids, out);
            }
            RecordMessage::WantPatches(wanted) => {
                let ids: Vec<ElementId> = wanted.iter().map(|(id, _)| *id).collect();
                self.note_requested(from, &ids);
                self.send_patches(from, wanted.into_iter().collect(), out);
            }
            RecordMessage::Patches(patches) => self.take_patches(moment, from, patches, rng, out),
            RecordMessage::Have(lines) => self.offered(moment, from, lines, out),
        }
        self.count_faults(now, from, out.get(before..).unwrap_or_default());
    }

    /// Keeps these elements from being repeated as fresh ones to a peer that gets its news by offers.
    fn note_requested(&mut self, by: NodeId, ids: &[ElementId]) {
        if self.is_leaf_peer(by) || self.metered.contains(by) {
            self.rumours.note_fetched(by, ids);
        }
    }

    fn is_silenced(&self, now: Time, from: NodeId) -> bool {
        self.faults.get(&from).is_some_and(|(faults, since)| {
            *faults >= MAX_FAULTS && now.since(*since) < PEER_SILENCE_TIME
        })
    }

    /// Counts a peer's invalid records. Signature checks are expensive, so a peer that sends many
    /// is ignored for a while.
    fn count_faults(&mut self, now: Time, from: NodeId, out: &[Output]) {
        let is_fault = |output: &&Output| match output {
            Output::Refused { from: Some(by), reason } => *by == from && reason.is_fault(),
            _ => false,
        };
        let new = out.iter().filter(is_fault).count();
        if new == 0 {
            return;
        }
        self.faults.retain(|_, (_, since)| now.since(*since) < PEER_SILENCE_TIME);
        let (faults, _) = self.faults.entry(from).or_insert((0, now));
        *faults = faults.saturating_add(new);
        if *faults >= MAX_FAULTS {
            self.faults.insert(from, (MAX_FAULTS, now));
        }
    }

    /// Handles a newly connected peer.
    pub fn peer_up(&mut self, now: Time, peer: NodeId, out: &mut Vec<Output>) {
        if self.peers.insert(peer) {
            self.sync_eagerly(now, peer, self.peers.len(), out);
        }
    }

    /// Compares with a newly connected peer, at once or soon. `count` is the number of peers of its
    /// kind (local or remote).
    fn sync_eagerly(&mut self, now: Time, peer: NodeId, count: usize, out: &mut Vec<Output>) {
        // One of the two starts at once, so that a partition heals in a round trip instead of a
        // round. In a larger mesh, some node's next round comes just as soon, and many simultaneous
        // comparisons would all find the same. If several peers connect together, the others get
        // their turn in the next rounds.
        if count <= EAGER_SYNC_PEERS && self.me < peer && self.next_eager_sync <= now {
            self.next_eager_sync = now.plus(SYNC_INTERVAL);
            self.ask(now, peer, out);
        } else {
            self.fresh.insert(peer);
        }
    }

    /// Handles a disconnected peer.
    pub fn peer_down(&mut self, peer: NodeId) {
        self.peers.remove(&peer);
        self.remote_peers.remove(&peer);
        self.leaves.peer_down(peer);
        self.metered.peer_down(peer);
        self.round_trips.forget(peer);
        self.progress.remove(&peer);
        self.fresh.remove(&peer);
    }

    /// Does the work that is due: a round, and the release of held-back records.
    pub fn tick(&mut self, now: Time, wall: UnixMillis, rng: &mut impl Rng, out: &mut Vec<Output>) {
        self.review_site_wait();
        self.offer_to_leaves(now, &[], out);
        if self.rumours.next_at() <= now {
            self.tell(now, None, rng, out);
        }
        if self.revalidate_at <= now {
            self.revalidate(now, out);
        }
        if now < self.next_round {
            return;
        }
        // Among founders that all ask each other, some comparison is always in progress.
        if let Some((_, at)) = self.comparing
            && now.since(at) < SYNC_RESTART_DELAY
            && !self.awaits_further_peers()
        {
            self.next_round = at.plus(SYNC_RESTART_DELAY);
            return;
        }
        // Jitter keeps the rounds of different nodes apart.
        self.next_round = now.plus(SYNC_INTERVAL.mul_f64(rng.random_range(0.9..1.1)));
        self.wanted.retain(|_, (_, until, _)| now < *until);
        self.release((now, wall), rng, out);
        self.rumours.forget(now);
        self.compare_with_metered(now, out);
        self.seek_relay_proof(rng, out);
        let is_late = self.asked.is_none_or(|(_, at)| {
            now.since(at) >= SYNC_EVERY_N_ROUNDS_WHILE_GOSSIPING * SYNC_INTERVAL
        });
        if self.rumours.has_active() && !is_late && self.is_settled() && !self.awaits_site_records()
        {
            return;
        }
        let mut peers = self.next_to_fetch_from();
        if peers.is_empty() {
            peers
                .extend(self.next_to_catch_up_with(rng).or_else(|| self.next_to_compare(now, rng)));
        }
        for to in peers {
            self.fresh.remove(&to);
            if self.round_trips.begin_comparison(now, to) {
                self.ask(now, to, out);
            }
        }
    }

    /// Whether all newly connected peers have been compared with. Until then, many records may
    /// arrive from all sides, as after a partition, so the node sends fewer unsolicited messages.
    fn is_settled(&self) -> bool {
        self.fresh.is_empty()
    }

    /// Sends the hash of everything that both hold to a peer.
    fn ask(&mut self, now: Time, to: NodeId, out: &mut Vec<Output>) {
        if !self.is_leaf_peer(to) {
            self.asked = Some((to, now));
        }
        let root =
            if self.awaits_records() { NO_ROOT } else { self.root_of(&self.selection_with(to)) };
        let message = RecordMessage::Root(root);
        out.push(Output::Send { to, message });
    }

    /// Whether this node is restored or new, and needs a response to each of its roots.
    fn awaits_records(&self) -> bool {
        self.is_catching_up() || self.awaits_site_records()
    }

    /// The next time at which [`Records::tick`] has work.
    pub fn wake_at(&self) -> Time {
        let spreads = self.rumours.next_at().min(self.leaves.wake_at());
        self.next_round.min(spreads).min(self.revalidate_at)
    }
}
