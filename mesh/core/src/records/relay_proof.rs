//! Tells a relay whether it has the records of other sites, which a new node behind it waits for.
//!
//! Leaves that reach each other become relays when their hub is away. They then hold all records by their role, but have
//! never had those that are addressed to other sites. So a node of a relay counts as [complete](Standing::Complete) only
//! once it has had all records of a hub, or of another such node. It asks for that proof only after it was asked itself.

use rand::Rng;
use rand::seq::IteratorRandom as _;
use wattle_contracts::control::RecordMessage;
use wattle_contracts::id::NodeId;
use wattle_contracts::record::RecordKey;

use super::peer_progress::{EAGER_ROUNDS, PROOF_ROOT, Parts, Standing};
use super::set::current_id;
use super::{Output, RecordScope, Records, ranges};
use crate::cells::role::CellRole;

/// The progress since this node's cell became a relay, or since the node started.
#[derive(Debug, Default)]
pub(super) struct RelayProof {
    /// The parts in which this node has had all that a hub or a complete relay had.
    parts: Parts,
    /// The number of rounds since a peer first asked; `None` if none has.
    rounds: Option<u64>,
}

impl Records {
    pub(super) fn is_complete_relay(&self) -> bool {
        self.is_relay() && self.relay_proof.parts.is_all()
    }

    /// Notes that a peer waits for records.
    pub(super) fn want_relay_proof(&mut self) {
        self.relay_proof.rounds.get_or_insert(0);
    }

    /// Counts the `parts` in which this node has the same records as `peer`.
    pub(super) fn advance_relay_proof(&mut self, peer: NodeId, standing: Standing, parts: Parts) {
        let is_source = match standing {
            Standing::Unstated => self.is_in_other_hub(peer),
            Standing::Lacking | Standing::LackingWithCell => false,
            Standing::Complete => !self.is_confined(peer),
        };
        if !is_source || !self.is_relay() {
            return;
        }

        // A peer that lacks this cell's summary takes it for a leaf, and leaves the records of other sites out.
        let summary = current_id(&RecordKey::Cell(self.leaves.cell.clone()));
        if summary.is_ok_and(|id| parts.contains(ranges::part_of(&id))) {
            self.relay_proof.parts.add(parts);
        }
    }

    /// Asks a peer for its records, if the proof is wanted. Call it once in each round.
    pub(super) fn seek_relay_proof(&mut self, rng: &mut impl Rng, out: &mut Vec<Output>) {
        if !self.is_relay() || self.is_confined(self.me) {
            self.relay_proof = RelayProof::default();
        }
        // Such a node asks anyway, and this request would let it pass for one that waits for nothing.
        if self.awaits_records() {
            return;
        }

        let RelayProof { parts, rounds: Some(round) } = self.relay_proof else { return };
        self.relay_proof.rounds = Some(round + 1);

        // An outage may last for days, and the line may be metered.
        let eager = u64::from(EAGER_ROUNDS);
        if parts.is_all() || (round >= eager && round % eager != 0) {
            return;
        }

        let may_be_complete = |peer: &NodeId| {
            self.is_settled_peer(*peer) && self.scope_with(*peer) == RecordScope::All
        };
        let hub = self.all_peers().filter(|peer| self.is_in_other_hub(*peer)).choose(rng);
        if let Some(to) = hub.or_else(|| self.all_peers().filter(may_be_complete).choose(rng)) {
            out.push(Output::Send { to, message: RecordMessage::Root(PROOF_ROOT) });
        }
    }

    fn is_relay(&self) -> bool {
        self.own_role() == Some(CellRole::Relay)
    }
}
