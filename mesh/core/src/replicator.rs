//! One node's part in the replication of records: what is declared here and what peers send reaches the disk before anything
//! else is done with it.
//!
//! The network (`wattle_mesh_net`) and the simulator drive this same machine. A driver hands in what comes, and calls
//! [`Replicator::handle_timeout`] after that, and no later than at [`Replicator::next_deadline`]. After each call it does what
//! [`Replicator::poll_output`] gives, until there is nothing more.
//!
//! What has come by then is a batch, and shares one write; what comes during the write waits for the next. Nothing of a batch
//! is shown, sent or acknowledged before its write is done, so no crash can take it back.
//!
//! When the disk fails, the set in memory is ahead of it and must not be believed: it is dropped, and loaded again after
//! [`DISK_RETRY_DELAY`]. Declarations wait for that. Messages don't: the next comparison with the peers brings what was in them.
//!
//! Bounds: [`MAX_MESSAGES`] and [`MAX_PUTS`] wait for a write, [`MAX_POSTPONED_PUTS`] for a disk that has failed.

mod error;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use rand::Rng;
use wattle_contracts::control::RecordMessage;
use wattle_contracts::id::NodeId;
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{CausalContext, Record, RecordBody, RecordKey};
use wattle_contracts::trust::UnixMillis;
use wattle_contracts::wire;

use super::records::{self, Records, Write};
use super::time::Time;
pub use error::{PutError, StoreError};

/// So many messages and declarations share one write to the disk.
pub const MAX_BATCH: usize = 64;

/// No more messages are taken while so many inputs wait for a write.
pub const MAX_MESSAGES: usize = 128;

/// No more declarations are taken while so many inputs wait for a write.
pub const MAX_PUTS: usize = 1024;

/// So many declarations wait for a disk that has failed.
pub const MAX_POSTPONED_PUTS: usize = 64;

/// After a failure of the disk, it is asked again after so long, and not before: to read every
/// record again for each message would keep a disk that is full busy as well.
pub const DISK_RETRY_DELAY: Duration = Duration::from_secs(1);

/// What a node asks of its own records. `P` waits for what becomes of a declaration, `C` for a causal context.
#[derive(Debug)]
pub enum Put<P, C> {
    /// Sign this with the node's key, and take it.
    Sign {
        /// What it is about.
        key: RecordKey,
        /// What it says.
        body: RecordBody,
        /// Who waits for it.
        answer: P,
    },
    /// Take this, which another signer has signed.
    Take {
        /// The record.
        record: Box<Record>,
        /// Who waits for it.
        answer: P,
    },
    /// Say where the next record of this key stands.
    CausalContext {
        /// The key.
        key: RecordKey,
        /// Who waits for it.
        answer: C,
    },
}

/// What a replicator wants done.
#[derive(Debug)]
pub enum Output<P, C> {
    /// Read the records from the disk, and report that with [`Replicator::handle_loaded`].
    Load,
    /// Make these durable, all or none, and report that with [`Replicator::handle_written`].
    Write(Vec<Write>),
    /// Do what follows from a batch that is on the disk.
    Publish(Batch<P>),
    /// A declaration is not taken.
    Refuse {
        /// Who waits for it.
        to: P,
        /// Why not.
        why: PutError,
    },
    /// Where the next record of a key stands.
    CausalContext {
        /// Who waits for it.
        to: C,
        /// There.
        context: CausalContext,
    },
}

/// What follows from inputs that shared a write.
#[derive(Debug)]
pub struct Batch<P> {
    /// What the records want done, without what was to be persisted.
    pub outputs: Vec<records::Output>,
    /// How many records are others by what peers sent.
    pub received: usize,
    /// The declarations that are taken, each with who waits for it, who is answered last.
    pub taken: Vec<(P, Record)>,
    /// The clock correction that the replicator has written by itself.
    correction: Option<Box<Record>>,
}

/// What only a driver knows. Asked about each record that is declared here.
pub trait Host {
    /// The members that don't read this version of the wire, as far as this node has heard.
    fn behind(&self, version: u16, wall: UnixMillis) -> Vec<NodeId>;

    /// What has to be recorded before this record, and is not: how the node came whose certificate it brings.
    fn missing_membership(&self, _: &Record) -> Option<(RecordKey, RecordBody)> {
        None
    }
}

#[derive(Debug)]
enum Input<P, C> {
    Message(NodeId, RecordMessage),
    Put(Put<P, C>),
}

/// The machine. Its records are there once they were loaded.
#[derive(Debug)]
pub struct Replicator<P, C> {
    signer: Arc<SigningKey>,
    /// None after the disk has failed, until it was read again.
    set: Option<Records>,
    /// While there is no set, the disk is not read before this moment.
    retry_at: Time,
    /// The version of the wire that one has to read for what is on the disk.
    needs: u16,
    /// The peers that the set knows of, each with whether it is of this node's cell.
    up: BTreeSet<(NodeId, bool)>,
    /// Those that it is to know of, if they are others.
    connected: Option<BTreeSet<(NodeId, bool)>>,
    waiting: VecDeque<Input<P, C>>,
    /// What follows once the write under way is done.
    writing: Option<Batch<P>>,
    out: VecDeque<Output<P, C>>,
}

impl<P, C> Replicator<P, C> {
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
            out: VecDeque::new(),
        }
    }

    /// What is to be done next, if there is anything.
    pub fn poll_output(&mut self) -> Option<Output<P, C>> {
        self.out.pop_front()
    }

    /// A message has come from a peer.
    pub fn handle_message(&mut self, from: NodeId, message: RecordMessage) {
        if self.set.is_some() && self.waiting.len() < MAX_MESSAGES {
            self.waiting.push_back(Input::Message(from, message));
        }
    }

    /// Something is declared here.
    pub fn handle_put(&mut self, put: Put<P, C>) {
        match self.waiting.len() {
            count if self.set.is_none() && count >= MAX_POSTPONED_PUTS => {
                self.refuse(put, unavailable());
            }
            count if count >= MAX_PUTS => {
                self.refuse(put, PutError::Refused("too many changes wait".into()));
            }
            _ => self.waiting.push_back(Input::Put(put)),
        }
    }

    /// Records are exchanged with these peers from now on, each with whether it is of this node's cell.
    pub fn handle_peers(&mut self, connected: BTreeSet<(NodeId, bool)>) {
        self.connected = (connected != self.up).then_some(connected);
    }

    /// The disk was read; none if that failed.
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

    /// The write under way has ended.
    pub fn handle_written(&mut self, now: Time, written: Result<(), StoreError>) {
        let Some(batch) = self.writing.take() else { return };
        let Err(error) = written else { return self.publish(batch) };
        self.set = None;
        self.retry_at = now.plus(DISK_RETRY_DELAY);
        for (to, _) in batch.taken {
            self.out.push_back(Output::Refuse { to, why: error.clone().into() });
        }
        for put in self.take_puts() {
            self.handle_put(put);
        }
    }

    /// Takes a batch of what has come, and does what is due by the clock, unless a write is under way.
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
        self.update_peers(now, &mut out);
        let Some(set) = &mut self.set else {
            if self.retry_at <= now {
                self.retry_at = Time::NEVER;
                self.out.push_back(Output::Load);
            }
            return;
        };
        let writer = Writer { now, wall, signer: &self.signer, needs: self.needs, host };
        let count = self.waiting.len().min(MAX_BATCH);
        for input in self.waiting.drain(..count) {
            let (signed, to) = match input {
                Input::Message(from, message) => {
                    let before = out.len();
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
        let correction = set.due_correction(now, wall).and_then(|correction| {
            let (key, body) = correction.to_record(NodeId::from_bytes(self.signer.public()));
            let record = set.sign(wall, &self.signer, key, body).ok()?;
            writer.put(set, record, rng, &mut out).ok().map(Box::new)
        });
        set.tick(now, wall, rng, &mut out);
        self.write(Batch { outputs: out, received, taken, correction });
    }

    /// Whether more has come than the last batch took, and can be taken now.
    pub fn has_input(&self) -> bool {
        self.set.is_some() && self.writing.is_none() && !self.waiting.is_empty()
    }

    /// Before this, [`Replicator::handle_timeout`] would find nothing to do, as long as nothing happens.
    pub fn next_deadline(&self) -> Time {
        match &self.set {
            None => self.retry_at,
            Some(_) if self.writing.is_some() => Time::NEVER,
            Some(_) if self.has_input() => Time::ZERO,
            Some(set) => set.wake_at(),
        }
    }

    /// The records, unless the disk has failed. During a write they are ahead of the disk: what others see is taken from them
    /// with [`Output::Publish`].
    pub fn records(&self) -> Option<&Records> {
        self.set.as_ref()
    }

    /// The hash of all records.
    pub fn root(&mut self) -> Option<[u8; 32]> {
        self.set.as_mut().map(Records::root)
    }

    /// The version of the wire that one has to read for what is on the disk. It never sinks.
    pub fn needs(&self) -> u16 {
        self.needs
    }

    /// The declarations that the write under way is to make durable. A crash may keep them, although nobody was answered.
    pub fn unacknowledged(&self) -> impl Iterator<Item = &Record> {
        self.writing.iter().flat_map(|batch| {
            batch.taken.iter().map(|(_, record)| record).chain(batch.correction.as_deref())
        })
    }

    /// Tells the set who came and who went.
    fn update_peers(&mut self, now: Time, out: &mut Vec<records::Output>) {
        let Some(set) = &mut self.set else { return };
        let Some(connected) = self.connected.take() else { return };
        for (gone, _) in self.up.difference(&connected) {
            set.peer_down(*gone);
        }
        for (come, is_near) in connected.difference(&self.up) {
            match is_near {
                true => set.peer_up(now, *come, out),
                false => set.remote_peer_up(now, *come, out),
            }
        }
        self.up = connected;
    }

    /// Has the changes of a batch written, if there are any, before the rest of it is done.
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
    }

    /// Empties the queue: declarations go on waiting or are refused, messages are dropped.
    fn take_puts(&mut self) -> Vec<Put<P, C>> {
        let puts = self.waiting.drain(..).filter_map(|input| match input {
            Input::Put(put) => Some(put),
            Input::Message(..) => None,
        });
        puts.collect()
    }

    /// Who asked for a causal context learns by the end of its channel that there is none.
    fn refuse(&mut self, put: Put<P, C>, why: PutError) {
        if let Put::Sign { answer: to, .. } | Put::Take { answer: to, .. } = put {
            self.out.push_back(Output::Refuse { to, why });
        }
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
        // A certificate has no place before its node's membership has one.
        let membership = self.host.missing_membership(&record);
        let membership = membership.map(|(key, body)| set.sign(self.wall, self.signer, key, body));
        if record.needs() > self.needs {
            let behind = self.host.behind(record.needs(), self.wall);
            if !behind.is_empty() {
                return Err(PutError::Behind(behind));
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
    StoreError("the disk has failed, and is asked again in a moment".into()).into()
}
