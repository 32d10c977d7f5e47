//! One node's part in replication: local declarations and records from peers are written to disk
//! before anything else happens with them.
//!
//! The network (`wattle_mesh_net`) and the simulator drive this same machine. A driver passes in
//! the inputs, and calls [`Replicator::handle_timeout`] after that and no later than at
//! [`Replicator::next_deadline`]. After each call, it executes the actions from
//! [`Replicator::poll_output`] until there are no more.
//!
//! The inputs received so far form a batch, and share one write; those that arrive during the write
//! wait for the next. Nothing in a batch is shown, sent or acknowledged before its write is done,
//! so no crash can undo it.
//!
//! When a write fails, the set in memory is ahead of the disk and can't be trusted: it is dropped,
//! and reloaded after [`DISK_RETRY_DELAY`]. Declarations wait for that. Messages are dropped, since
//! the next comparison with the peers recovers their content.
//!
//! Bounds: [`MAX_MESSAGES`] and [`MAX_PUTS`] wait for a write, [`MAX_POSTPONED_PUTS`] for a disk
//! that has failed.

mod error;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use rand::Rng;
use wattle_contracts::bundle::RecordBatch;
use wattle_contracts::control::RecordMessage;
use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{CausalContext, Record, RecordBody, RecordKey};
use wattle_contracts::trust::UnixMillis;
use wattle_contracts::wire;

use super::records::{self, RecordRefusal, RecordScope, Records, Write};
use super::time::Time;
pub use error::{PutError, StoreError};

/// Maximum batch size of one write.
pub const MAX_BATCH: usize = 64;

/// Number of queued inputs at which further messages are dropped.
pub const MAX_MESSAGES: usize = 128;

/// Number of queued inputs at which further declarations are refused.
pub const MAX_PUTS: usize = 1024;

/// Maximum number of declarations that wait for a failed disk.
pub const MAX_POSTPONED_PUTS: usize = 64;

/// Delay before the disk is retried after a failure. Reloading every record for each message would
/// keep a full disk busy as well.
pub const DISK_RETRY_DELAY: Duration = Duration::from_secs(1);

/// A local request to the records. `P` receives the result of a declaration, `C` a causal context, and `I` the result of
/// an import.
#[derive(Debug)]
pub enum Put<P, C, I = ()> {
    /// Sign this record with the node's key, and insert it.
    Sign {
        /// The key of the record.
        key: RecordKey,
        /// The body of the record.
        body: RecordBody,
        /// The receiver of the result.
        answer: P,
    },
    /// Insert a record that another key has signed.
    Take {
        /// The record.
        record: Box<Record>,
        /// The receiver of the result.
        answer: P,
    },
    /// Insert the records of a bundle, in one write.
    Import {
        /// The records.
        records: RecordBatch,
        /// The receiver of the result.
        answer: I,
    },
    /// Return the causal context for the next record of this key.
    CausalContext {
        /// The key.
        key: RecordKey,
        /// The receiver of the result.
        answer: C,
    },
}

/// An action for the driver.
#[derive(Debug)]
pub enum Output<P, C, I = ()> {
    /// Read the records from the disk, and report that with [`Replicator::handle_loaded`].
    Load,
    /// Make these durable, all or none, and report that with [`Replicator::handle_written`].
    Write(Vec<Write>),
    /// Execute the effects of a batch that is on disk.
    Publish(Batch<P>),
    /// Report that a declaration was refused.
    Refuse {
        /// The receiver of the result.
        to: P,
        /// The reason.
        why: PutError,
    },
    /// Report the end of an import.
    Imported {
        /// The receiver of the result.
        to: I,
        /// The reasons for the refused records, once the others are on disk.
        outcome: Result<Vec<RecordRefusal>, PutError>,
    },
    /// Return the causal context for the next record of a key.
    CausalContext {
        /// The receiver of the result.
        to: C,
        /// The causal context.
        context: CausalContext,
    },
}

/// The effects of the inputs that shared a write.
#[derive(Debug)]
pub struct Batch<P> {
    /// The outputs of the record set, without the writes.
    pub outputs: Vec<records::Output>,
    /// Number of records that messages from peers have changed.
    pub received: usize,
    /// The accepted declarations, each with the receiver of its result. These are answered last.
    pub taken: Vec<(P, Record)>,
    /// The records that the replicator has written by itself: a clock correction, and reports with a new mark.
    own: Vec<Record>,
}

/// The facts that only the driver knows. They are queried for each record that is declared here.
pub trait Host {
    /// The members that can't read this wire version, as far as this node knows.
    fn behind(&self, version: u16, wall: UnixMillis) -> Vec<NodeId>;

    /// The cell of this node or of a peer.
    fn cell_of(&self, _: NodeId) -> CellName {
        CellName::default()
    }

    /// The membership record that must be written before this certificate record, if it is missing.
    fn missing_membership(&self, _: &Record) -> Option<(RecordKey, RecordBody)> {
        None
    }
}

#[derive(Debug)]
enum Input<P, C, I> {
    Message(NodeId, RecordMessage),
    Put(Put<P, C, I>),
}

/// The state machine. It has no records until they are loaded.
#[derive(Debug)]
pub struct Replicator<P, C, I = ()> {
    signer: Arc<SigningKey>,
    /// `None` from a disk failure until the records are reloaded.
    set: Option<Records>,
    /// While there is no set, the disk is not read before this moment.
    retry_at: Time,
    /// The wire version that is needed to read the stored records.
    needs: u16,
    /// The peers that the set knows of, each with whether it is of this node's cell.
    up: BTreeSet<(NodeId, bool)>,
    /// The new set of peers, if it has changed.
    connected: Option<BTreeSet<(NodeId, bool)>>,
    waiting: VecDeque<Input<P, C, I>>,
    /// The batch whose write is in progress.
    writing: Option<Batch<P>>,
    /// The imports of that batch.
    importing: Vec<(I, Vec<RecordRefusal>)>,
    out: VecDeque<Output<P, C, I>>,
}

impl<P, C, I> Replicator<P, C, I> {
    /// A replicator without records, which asks for them at once. `signer` is the node's key.
    pub fn new(signer: Arc<SigningKey>) -> Self {
        Self {
            signer,
            set: None,
            retry_at: Time::ZERO,
            needs: wire::VERSION,
            up: BTreeSet::new(),
            connected: None,
            waiting: VecDeque::new(),
            writing: None,
            importing: Vec::new(),
            out: VecDeque::new(),
        }
    }

    /// Returns the next action, if there is one.
    pub fn poll_output(&mut self) -> Option<Output<P, C, I>> {
        self.out.pop_front()
    }

    /// Queues a message from a peer.
    pub fn handle_message(&mut self, from: NodeId, message: RecordMessage) {
        if self.set.is_some() && self.waiting.len() < MAX_MESSAGES {
            self.waiting.push_back(Input::Message(from, message));
        }
    }

    /// Handles a measurement of the round trip to a peer.
    pub fn handle_round_trip(&mut self, peer: NodeId, round_trip: Duration) {
        if let Some(set) = &mut self.set {
            set.set_round_trip(peer, round_trip);
        }
    }

    /// Makes the records of a restored node count as current.
    pub fn end_catch_up(&mut self) {
        if let Some(set) = &mut self.set {
            set.end_catch_up();
        }
    }

    /// Queues a local request.
    pub fn handle_put(&mut self, put: Put<P, C, I>) {
        match self.waiting.len() {
            count if self.set.is_none() && count >= MAX_POSTPONED_PUTS => {
                self.refuse(put, unavailable());
            }
            count if count >= MAX_PUTS => {
                self.refuse(
                    put,
                    PutError::Refused("too many changes are waiting to be written".into()),
                );
            }
            _ => self.waiting.push_back(Input::Put(put)),
        }
    }

    /// Records are exchanged with these peers from now on, each with whether it is of this node's cell.
    pub fn handle_peers(&mut self, connected: BTreeSet<(NodeId, bool)>) {
        self.connected = (connected != self.up).then_some(connected);
    }

    /// Handles the records loaded from disk; `None` if loading failed.
    pub fn handle_loaded(&mut self, now: Time, loaded: Option<Records>) {
        let Some(set) = loaded else {
            self.retry_at = now.plus(DISK_RETRY_DELAY);
            for put in self.take_puts() {
                self.refuse(put, unavailable());
            }
            return;
        };
        let known = std::mem::take(&mut self.up);
        self.connected.get_or_insert(known);
        self.needs = newest(self.needs, set.iter().chain(set.lost()));
        self.set = Some(set);
    }

    /// Handles the end of the write in progress.
    pub fn handle_written(&mut self, now: Time, written: Result<(), StoreError>) {
        let Some(batch) = self.writing.take() else { return };
        let Err(error) = written else { return self.publish(batch) };
        self.set = None;
        self.retry_at = now.plus(DISK_RETRY_DELAY);
        for (to, _) in batch.taken {
            self.out.push_back(Output::Refuse { to, why: error.clone().into() });
        }
        for (to, _) in self.importing.drain(..) {
            self.out.push_back(Output::Imported { to, outcome: Err(error.clone().into()) });
        }
        for put in self.take_puts() {
            self.handle_put(put);
        }
    }

    /// Processes a batch of inputs and the work that is due, unless a write is in progress.
    pub fn handle_timeout(
        &mut self,
        now: Time,
        wall: UnixMillis,
        rng: &mut impl Rng,
        host: &impl Host,
    ) {
        if self.writing.is_some() {
            return;
        }
        let (mut out, mut received, mut taken) = (Vec::new(), 0, Vec::new());
        self.update_peers(now, host, &mut out);
        let Some(set) = &mut self.set else {
            if self.retry_at <= now {
                self.retry_at = Time::NEVER;
                self.out.push_back(Output::Load);
            }
            return;
        };
        let writer = Writer { now, wall, signer: &self.signer, needs: self.needs, host };
        let marked = set.follow_role(now, &self.signer, &mut out).into_iter();
        let mut own: Vec<Record> =
            marked.filter_map(|record| writer.put(set, record, rng, &mut out).ok()).collect();
        let count = self.waiting.len().min(MAX_BATCH);
        for input in self.waiting.drain(..count) {
            let (signed, to) = match input {
                Input::Message(from, message) => {
                    let before = out.len();
                    set.set_cell(from, host.cell_of(from));
                    set.handle(now, wall, from, message, rng, &mut out);
                    let new = out.iter().skip(before);
                    let is_change = |output: &&records::Output| {
                        matches!(output, records::Output::Changed { .. })
                    };
                    received += new.filter(is_change).count();
                    continue;
                }
                Input::Put(Put::CausalContext { key, answer: to }) => {
                    let context = set.causal_context(wall, &key);
                    self.out.push_back(Output::CausalContext { to, context });
                    continue;
                }
                Input::Put(Put::Import { records, answer }) => {
                    self.importing.push((answer, set.import(now, wall, records, rng, &mut out)));
                    continue;
                }
                Input::Put(Put::Sign { key, body, answer }) => {
                    (set.sign(wall, &self.signer, key, body), answer)
                }
                Input::Put(Put::Take { record, answer }) => (Ok(*record), answer),
            };
            let put = signed
                .map_err(PutError::from)
                .and_then(|record| writer.put(set, record, rng, &mut out));
            match put {
                Ok(record) => taken.push((to, record)),
                Err(why) => self.out.push_back(Output::Refuse { to, why }),
            }
        }
        // If it is refused, because a member can't read it yet, it is due again.
        own.extend(set.due_correction(now, wall).and_then(|correction| {
            let (key, body) = correction.to_record(NodeId::from_bytes(self.signer.public()));
            let record = set.sign(wall, &self.signer, key, body).ok()?;
            writer.put(set, record, rng, &mut out).ok()
        }));
        set.tick(now, wall, rng, &mut out);
        self.write(Batch { outputs: out, received, taken, own });
    }

    /// Whether inputs are left after the last batch, and can be processed now.
    pub fn has_input(&self) -> bool {
        self.set.is_some() && self.writing.is_none() && !self.waiting.is_empty()
    }

    /// The next time at which [`Replicator::handle_timeout`] has work, unless an input arrives
    /// first.
    pub fn next_deadline(&self) -> Time {
        match &self.set {
            None => self.retry_at,
            Some(_) if self.writing.is_some() => Time::NEVER,
            Some(_) if self.has_input() => Time::ZERO,
            Some(set) => set.wake_at(),
        }
    }

    /// The records, unless the disk has failed. During a write they are ahead of the disk, so
    /// expose them only on [`Output::Publish`].
    pub fn records(&self) -> Option<&Records> {
        self.set.as_ref()
    }

    /// The hash of all records.
    pub fn root(&mut self) -> Option<[u8; 32]> {
        self.set.as_mut().map(Records::root)
    }

    /// The hash of the records within `scope`.
    pub fn root_within(&mut self, scope: &RecordScope) -> Option<[u8; 32]> {
        self.set.as_mut().map(|set| set.root_within(scope))
    }

    /// The wire version that is needed to read the stored records. It never decreases.
    pub fn needs(&self) -> u16 {
        self.needs
    }

    /// The declarations that the write under way is to make durable. A crash may keep them,
    /// although nobody was answered.
    pub fn unacknowledged(&self) -> impl Iterator<Item = &Record> {
        self.writing
            .iter()
            .flat_map(|batch| batch.taken.iter().map(|(_, record)| record).chain(&batch.own))
    }

    /// Informs the set of this node's cell, and of connected and disconnected peers.
    fn update_peers(&mut self, now: Time, host: &impl Host, out: &mut Vec<records::Output>) {
        let Some(set) = &mut self.set else { return };
        set.set_cell(set.id(), host.cell_of(set.id()));
        let Some(connected) = self.connected.take() else { return };
        for (gone, _) in self.up.difference(&connected) {
            set.peer_down(*gone);
        }
        for (come, is_near) in connected.difference(&self.up) {
            set.set_cell(*come, host.cell_of(*come));
            if *is_near {
                set.peer_up(now, *come, out)
            } else {
                set.remote_peer_up(now, *come, out)
            }
        }
        self.up = connected;
    }

    /// Writes the changes of a batch, if there are any, before its other outputs are executed.
    fn write(&mut self, mut batch: Batch<P>) {
        let mut writes = Vec::new();
        for output in std::mem::take(&mut batch.outputs) {
            match output {
                records::Output::Persist(write) => writes.push(write),
                output => batch.outputs.push(output),
            }
        }
        if writes.is_empty() {
            return self.publish(batch);
        }
        self.writing = Some(batch);
        self.out.push_back(Output::Write(writes));
    }

    fn publish(&mut self, batch: Batch<P>) {
        if let Some(set) = &self.set {
            let changed = batch.outputs.iter().filter_map(|output| match output {
                records::Output::Changed { key, .. } | records::Output::Lost { key, .. } => {
                    Some(key)
                }
                _ => None,
            });
            let records = changed.flat_map(|key| set.get(key).into_iter().chain(set.lost_of(key)));
            self.needs = newest(self.needs, records);
        }
        self.out.push_back(Output::Publish(batch));
        let imported = self.importing.drain(..);
        self.out
            .extend(imported.map(|(to, refused)| Output::Imported { to, outcome: Ok(refused) }));
    }

    /// Empties the queue: declarations go on waiting or are refused, messages are dropped.
    fn take_puts(&mut self) -> Vec<Put<P, C, I>> {
        let puts = self.waiting.drain(..).filter_map(|input| match input {
            Input::Put(put) => Some(put),
            Input::Message(..) => None,
        });
        puts.collect()
    }

    /// Refuses a request. For a causal context, the receiver just sees its channel close.
    fn refuse(&mut self, put: Put<P, C, I>, why: PutError) {
        self.out.push_back(match put {
            Put::Sign { answer: to, .. } | Put::Take { answer: to, .. } => {
                Output::Refuse { to, why }
            }
            Put::Import { answer: to, .. } => Output::Imported { to, outcome: Err(why) },
            Put::CausalContext { .. } => return,
        });
    }
}

/// The context in which the records of one batch are written on this node.
struct Writer<'a, H> {
    now: Time,
    wall: UnixMillis,
    signer: &'a SigningKey,
    needs: u16,
    host: &'a H,
}

impl<H: Host> Writer<'_, H> {
    fn put(
        &self,
        set: &mut Records,
        record: Record,
        rng: &mut impl Rng,
        out: &mut Vec<records::Output>,
    ) -> Result<Record, PutError> {
        // A certificate is accepted only after its node's membership record.
        let membership = self.host.missing_membership(&record);
        let membership = membership.map(|(key, body)| set.sign(self.wall, self.signer, key, body));
        if record.needs() > self.needs {
            let behind = self.host.behind(record.needs(), self.wall);
            if !behind.is_empty() {
                return Err(PutError::Behind(behind, record.needs()));
            }
        }
        for record in membership.transpose()?.into_iter().chain([record.clone()]) {
            set.put(self.now, self.wall, record, rng, out)
                .map_err(|why| PutError::Refused(why.to_string()))?;
        }
        Ok(record)
    }
}

/// The newest version of the wire that one of these needs, or `known`.
fn newest<'a>(known: u16, records: impl Iterator<Item = &'a Arc<Record>>) -> u16 {
    records.map(|record| record.needs()).fold(known, u16::max)
}

fn unavailable() -> PutError {
    StoreError("the disk has failed, and will be retried in a moment".into()).into()
}
