//! Finds out when a node has had all records of a peer.
//!
//! A peer does not answer a root that equals its own, and silence proves nothing. So the node sends a root that no set has,
//! which every release answers with a description of all its records. The sixteen parts of that count separately, since the
//! records of a large mesh are never all equal at one moment.
//!
//! The peer may lack records itself. It states its [`Standing`] by a special root before each description, but only to a
//! node that has asked in this way, so never to Wattle 0.3.
//!
//! The results serve a restored node ([`super::catch_up`]), a node that is new at its site ([`super::site_wait`]), and a
//! relay that such a node asks ([`super::relay_proof`]).

use wattle_contracts::control::{RangeHashes, RecordMessage};
use wattle_contracts::id::NodeId;

use super::{Output, Records, ranges};

/// Roots that differ from that of any peer: of a node that waits for records, and of a relay that only seeks its proof.
pub(super) const NO_ROOT: [u8; 32] = [0xff; 32];
pub(super) const PROOF_ROOT: [u8; 32] = [0xfc; 32];

/// The roots that announce a standing.
const ANNOUNCEMENTS: [(Standing, [u8; 32]); 3] = [
    (Standing::Lacking, [0xfe; 32]),
    (Standing::Complete, [0xfd; 32]),
    (Standing::LackingWithCell, [0xfb; 32]),
];

/// The number of rounds in which a node keeps asking. The usual comparisons follow, which spare a metered line.
pub(super) const EAGER_ROUNDS: u8 = 60;

/// A subset of the sixteen parts of all records.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) struct Parts(u16);

impl Parts {
    pub(super) const ALL: Self = Self(u16::MAX);

    pub(super) fn is_all(self) -> bool {
        self == Self::ALL
    }

    pub(super) fn add(&mut self, other: Self) {
        self.0 |= other.0;
    }

    pub(super) fn contains(self, part: usize) -> bool {
        self.0 & (1 << part) != 0
    }

    fn equal_in(ours: &RangeHashes, theirs: &RangeHashes) -> Self {
        let equal = (0..16).filter(|part| ours.parts.get(*part) == theirs.parts.get(*part));
        Self(equal.fold(0, |all, part| all | 1 << part))
    }
}

/// The statement of a peer about the records that it describes next.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) enum Standing {
    /// It has made none.
    #[default]
    Unstated,
    /// They are from a backup, or of a node that is new at its site.
    Lacking,
    /// They are of a node that is new at its site, and no other member of its cell has more.
    LackingWithCell,
    /// It is in a relay, and has had all records of a hub.
    Complete,
}

impl Standing {
    /// The standing that `root` announces, unless it asks for a comparison.
    pub(super) fn announced_by(root: [u8; 32]) -> Option<Self> {
        ANNOUNCEMENTS.into_iter().find(|(_, known)| *known == root).map(|(standing, _)| standing)
    }

    pub(super) fn is_lacking(self) -> bool {
        matches!(self, Self::Lacking | Self::LackingWithCell)
    }
}

/// The progress with one peer since it has connected.
#[derive(Debug, Default)]
pub(super) struct PeerProgress {
    /// The parts in which this node has had all that the peer had.
    pub(super) parts: Parts,
    /// The number of rounds in which this node has asked it out of turn.
    pub(super) requests: u8,
    /// Whether its last root has shown that it waits for no records.
    is_settled: bool,
    /// Whether its last root was a special one, so that it understands announcements.
    takes_announcements: bool,
    announced: Standing,
}

impl Records {
    /// The connected peers of all kinds.
    pub(super) fn all_peers(&self) -> impl Iterator<Item = NodeId> + '_ {
        let peers = self.peers.iter().chain(&self.remote_peers).chain(&self.leaves.peers);
        peers.copied().chain(self.metered.peers())
    }

    /// Whether this node has had all records of `peer`.
    pub(super) fn has_fetched(&self, peer: NodeId) -> bool {
        self.progress.get(&peer).is_some_and(|progress| progress.parts.is_all())
    }

    /// Whether `peer` has shown that it waits for no records.
    pub(super) fn is_settled_peer(&self, peer: NodeId) -> bool {
        self.progress.get(&peer).is_some_and(|progress| progress.is_settled)
    }

    /// Notes a root that `peer` has sent.
    pub(super) fn note_root(&mut self, peer: NodeId, root: [u8; 32]) {
        let progress = self.progress.entry(peer).or_default();
        let announced = Standing::announced_by(root);
        progress.is_settled = root != NO_ROOT && !announced.is_some_and(Standing::is_lacking);
        progress.takes_announcements = [NO_ROOT, PROOF_ROOT].contains(&root) || announced.is_some();
        if let Some(standing) = announced {
            progress.announced = standing;
        }
    }

    /// States this node's standing to a peer that has asked, before a description of all records.
    pub(super) fn announce_standing(&self, to: NodeId, out: &mut Vec<Output>) {
        if self.progress.get(&to).is_none_or(|progress| !progress.takes_announcements) {
            return;
        }
        let standing = if self.is_catching_up() {
            Standing::Lacking
        } else if self.is_complete_relay() {
            Standing::Complete
        } else {
            self.standing_of_site_wait(to)
        };
        if let Some((_, root)) = ANNOUNCEMENTS.into_iter().find(|(known, _)| *known == standing) {
            out.push(Output::Send { to, message: RecordMessage::Root(root) });
        }
    }

    /// The standing of a peer whose description of all its records has just arrived.
    pub(super) fn take_standing(&mut self, peer: NodeId) -> Standing {
        let progress = self.progress.get_mut(&peer);
        progress.map(|progress| std::mem::take(&mut progress.announced)).unwrap_or_default()
    }

    /// Notes the parts in which this node's hashes equal those of `peer`.
    pub(super) fn note_hashes(&mut self, peer: NodeId, ours: &RangeHashes, theirs: &RangeHashes) {
        if theirs.range == ranges::ALL {
            let standing = self.take_standing(peer);
            self.note_equal(peer, standing, Parts::equal_in(ours, theirs));
        }
    }

    /// Notes that both nodes have the same records in these `parts`.
    pub(super) fn note_equal(&mut self, peer: NodeId, standing: Standing, parts: Parts) {
        self.note_fetched(peer, standing, parts);
        self.advance_relay_proof(peer, standing, parts);
    }

    /// Notes that `peer` has no record in these `parts` that this node lacks.
    pub(super) fn note_fetched(&mut self, peer: NodeId, standing: Standing, parts: Parts) {
        self.progress.entry(peer).or_default().parts.add(parts);
        self.advance_catch_up(standing, parts);
        self.advance_site_wait(peer, standing, parts);
    }
}
