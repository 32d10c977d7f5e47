//! Filters gossip messages before they reach chitchat, which assumes honest peers.
//!
//! Every id in a digest creates long-lived state in chitchat, so only a limited number of
//! consistent ids of members are admitted. Excess ids are removed and the rest of the message is
//! kept, because an honest peer relays ids that another one invented, as far as it has room for
//! them.
//!
//! Parts of the [delta](super::delta) that no honest peer sends are removed too. An inflated
//! version or heartbeat of another node can't be detected here, and makes chitchat ignore lower
//! ones. The affected node sees it in its peers' digests, and starts a new generation
//! ([`GossipFilter::take_lie`]).
//!
//! The filter also avoids useless traffic. chitchat omits a node from its digest once it has been
//! dead for some minutes, and answers a digest that omits a node with that node's full state. Nodes
//! detect a death at different times, and a newly started node detects it last. Until it also omits
//! the dead nodes, it would send their full state in every exchange, only to be ignored. During a
//! rolling restart of a cell, that was most of the gossip traffic.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};

use chitchat::{ChitchatId, Deserializable as _, Serializable as _, Version};
use wattle_contracts::id::NodeId;

use super::delta;
use super::encoding::synthetic;
use super::error::GossipError;

/// Maximum size of a message, in bytes: chitchat's own limit, which is that of a UDP datagram.
const MAX_MESSAGE: usize = 65_507;

/// Magic number and version (chitchat 0.11, `message.rs`).
const PROLOGUE: [u8; 3] = [0x53, 0xb0, 0];

const SYN: u8 = 0;
const SYN_ACK: u8 = 1;
const ACK: u8 = 2;
const BAD_CLUSTER: u8 = 3;

/// Maximum number of known generations per node. A node in a crash loop creates many.
const MAX_GENERATIONS_PER_NODE: usize = 64;

/// Maximum number of ids in a digest. chitchat panics if its digest does not fit in a message.
const MAX_IDS: usize = 600;

/// Decides which messages, and which parts of them, chitchat gets to see.
#[derive(Debug)]
pub struct GossipFilter {
    own: NodeId,
    limit: usize,
    belongs: Belongs,
    state: Mutex<State>,
}

/// Whether a node is a member.
struct Belongs(Box<dyn Fn(NodeId) -> bool + Send + Sync>);

impl fmt::Debug for Belongs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Belongs")
    }
}

/// A copy of chitchat's state, refreshed from chitchat itself.
#[derive(Debug, Default)]
struct State {
    known: BTreeSet<ChitchatId>,
    /// The dead nodes, each with its highest known version.
    dead: BTreeMap<ChitchatId, Version>,
    own: Option<ChitchatId>,
    /// The largest heartbeat and version that a peer has reported of this node.
    said: (u64, Version),
    /// Whether that exceeded this node's real heartbeat or version.
    is_inflated: bool,
}

/// One entry of a digest.
struct Named {
    id: ChitchatId,
    heartbeat: u64,
    collected: Version,
    version: Version,
}

impl Named {
    fn read(bytes: &mut &[u8]) -> Result<Self, GossipError> {
        let id = ChitchatId::deserialize(bytes).map_err(GossipError::Decode)?;
        let mut number =
            || u64::deserialize(bytes).map_err(|_| GossipError::Malformed("truncated digest"));
        Ok(Self { id, heartbeat: number()?, collected: number()?, version: number()? })
    }

    fn write(&self, bytes: &mut Vec<u8>) {
        self.id.serialize(bytes);
        [self.heartbeat, self.collected, self.version].iter().for_each(|n| n.serialize(bytes));
    }
}

impl GossipFilter {
    /// Creates a filter for the node `own`, which admits at most `limit` ids, of any nodes.
    pub fn new(own: NodeId, limit: usize) -> Self {
        let belongs = Belongs(Box::new(|_| true));
        Self { own, limit: limit.min(MAX_IDS), belongs, state: Mutex::default() }
    }

    /// Restricts the filter to the ids of members.
    pub fn among(self, belongs: impl Fn(NodeId) -> bool + Send + Sync + 'static) -> Self {
        Self { belongs: Belongs(Box::new(belongs)), ..self }
    }

    /// Updates the filter with the ids that chitchat knows, the dead ones with their versions, and
    /// this node's current heartbeat and version.
    pub fn refresh(
        &self,
        known: impl Iterator<Item = ChitchatId>,
        dead: impl Iterator<Item = (ChitchatId, Version)>,
        own: Option<(&ChitchatId, u64, Version)>,
    ) {
        let mut state = self.state();
        state.known = known.collect();
        state.dead = dead.collect();
        // The reports predate this moment, so honest ones can't exceed the current values.
        let (heartbeat, version) = state.said;
        state.is_inflated |=
            own.is_some_and(|(_, beats, latest)| heartbeat > beats || version > latest);
        state.said = (0, 0);
        state.own = own.map(|(id, _, _)| id.clone());
    }

    /// Whether peers hold an inflated heartbeat or version of this node, and so ignore its
    /// statements. Resets the flag.
    pub fn take_lie(&self) -> bool {
        std::mem::take(&mut self.state().is_inflated)
    }

    /// Returns the filtered message, or the reason for rejecting it.
    pub fn pass<'a>(&self, message: &'a [u8]) -> Result<Cow<'a, [u8]>, GossipError> {
        if message.len() > MAX_MESSAGE {
            return Err(GossipError::TooLarge(message.len()));
        }
        let body = message
            .strip_prefix(PROLOGUE.as_slice())
            .ok_or(GossipError::Malformed("not a gossip message"))?;
        let Some((kind, body)) = body.split_first() else {
            return Err(GossipError::Malformed("missing message kind"));
        };
        let (digest, rest) = match *kind {
            SYN | SYN_ACK => self.digest(body)?,
            ACK => (None, body),
            BAD_CLUSTER => return Ok(Cow::Borrowed(message)),
            _ => return Err(GossipError::Malformed("unknown message kind")),
        };
        let news = match *kind {
            SYN => None,
            _ => delta::filter_delta(rest, self.own)?,
        };
        if digest.is_none() && news.is_none() {
            return Ok(Cow::Borrowed(message));
        }
        let said = body.len() - rest.len();
        let mut bytes = [PROLOGUE.as_slice(), &[*kind]].concat();
        bytes.extend_from_slice(digest.as_deref().or(body.get(..said)).unwrap_or_default());
        bytes.extend_from_slice(news.as_deref().unwrap_or(rest));
        Ok(Cow::Owned(bytes))
    }

    /// Filters a digest: removes the ids that there is no room for, and adds the dead nodes that it
    /// omits, so that the response leaves those out. A peer that wants a dead node's state lists
    /// it, as it was listed to that peer. Returns `None` if the digest is unchanged, and the bytes
    /// that follow it.
    fn digest<'a>(&self, bytes: &'a [u8]) -> Result<(Option<Vec<u8>>, &'a [u8]), GossipError> {
        let mut rest = bytes;
        let count = u16::deserialize(&mut rest).map_err(GossipError::Decode)?;
        let mut state = self.state();
        let mut missing = state.dead.clone();
        let (mut named, mut is_same) = (Vec::new(), true);
        for _ in 0..count {
            let one = Named::read(&mut rest)?;
            missing.remove(&one.id);
            if self.has_room(&mut state, &one)? {
                named.push(one);
            } else {
                is_same = false;
            }
        }
        let dead = missing.into_iter().map(|(id, version)| Named {
            id,
            heartbeat: 0,
            collected: 0,
            version,
        });
        named.extend(dead);
        if is_same && named.len() == usize::from(count) {
            return Ok((None, rest));
        }
        let count = u16::try_from(named.len())
            .map_err(|_| GossipError::Malformed("too many ids in the digest"))?;
        let mut bytes = Vec::new();
        count.serialize(&mut bytes);
        named.iter().for_each(|one| one.write(&mut bytes));
        Ok((Some(bytes), rest))
    }

    /// Whether chitchat may learn of this id. Fails for an id that no honest peer sends.
    fn has_room(&self, state: &mut State, one: &Named) -> Result<bool, GossipError> {
        let id = &one.id;
        if state.own.as_ref() == Some(id) {
            let (heartbeat, version) = state.said;
            state.said = (heartbeat.max(one.heartbeat), version.max(one.version));
        }
        // Values are never deleted here, so nothing can have been garbage-collected.
        if one.collected > 0 || one.version > delta::MAX_VERSION {
            return Ok(false);
        }
        if state.known.contains(id) {
            return Ok(true);
        }
        let node: NodeId = id
            .node_id
            .parse()
            .map_err(|_| GossipError::Malformed("invalid node id in the digest"))?;
        if id.gossip_advertise_addr != synthetic(node) {
            return Err(GossipError::Malformed("an address in the digest does not match its node"));
        }
        if !(self.belongs.0)(node) {
            return Ok(false);
        }
        let same = state.known.iter().filter(|other| other.node_id == id.node_id).count();
        // Reserve room for a node's first generation, even if other nodes have many.
        let limit = if same == 0 { self.limit } else { self.limit.div_ceil(2) };
        if state.known.len() >= limit || (same >= MAX_GENERATIONS_PER_NODE && node != self.own) {
            return Ok(false);
        }
        state.known.insert(id.clone());
        Ok(true)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests;
