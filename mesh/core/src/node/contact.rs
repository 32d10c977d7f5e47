//! The contact with other nodes: when it ended, and the steps that establish it sooner.

use std::time::Duration;

use rand::Rng;
use wattle_contracts::id::NodeId;
use wattle_contracts::trust::UnixMillis;

use super::{MeshNode, RemoteMember};
use crate::cells::listing::Presence;
use crate::membership::NodeStatus;
use crate::membership::contacts::Contacts;
use crate::time::Time;

/// Maximum wait between two attempts of a bridge to reach a cell that is cut off.
const BRIDGE_REDIAL_INTERVAL: Duration = Duration::from_secs(3);

/// Maximum number of nodes that are dialled that often. A node that misses more cells leaves the
/// hurry to them.
const MAX_HURRIED: usize = 8;

impl<C: Copy + Ord> MeshNode<C> {
    /// The time of the last contact with a node in any cell; `None` if it is alive, or if that is
    /// unknown.
    pub fn last_contact(&self, node: NodeId) -> Option<UnixMillis> {
        self.contacts.last(node)
    }

    /// The times of all last contacts, for the driver to save.
    pub fn contacts(&self) -> &Contacts {
        &self.contacts
    }

    /// Restores the contacts that an earlier run has saved. Call it before any other input.
    pub fn restore_contacts(&mut self, contacts: Contacts) {
        self.contacts = contacts;
    }

    /// Updates the contacts with the nodes whose status may have changed.
    pub(super) fn observe_contacts(&mut self) {
        for node in std::mem::take(&mut self.unobserved) {
            let (status, own) = (self.status(node), self.own_summary.sighting(node));
            if status.is_none() && own.is_none() {
                self.contacts.forget(node);
                continue;
            }
            // A node that has just started lists its neighbours as alive on trust.
            let is_mine =
                self.own_summary.current().is_some_and(|one| one.writer == self.config.id);
            let is_known = self.contacts.last(node).is_some();
            let own = own.filter(|own| !(is_mine && is_known && own.presence == Presence::Up));
            let listed = self.remote_member(node).map(RemoteMember::sighting).or(own);
            self.contacts.observe(self.wall, node, status == Some(NodeStatus::Alive), listed);
        }
    }

    /// Limits the backoff of this bridge's connections to cells that are cut off, so that they are
    /// back within seconds however long the outage was.
    pub(super) fn hurry_bridges(&mut self, now: Time, rng: &mut impl Rng) {
        let is_cut_off = |node: &&NodeId| {
            let member = self.remote_member(**node);
            member.is_some_and(|one| !one.is_reached() && one.status() != NodeStatus::Left)
        };
        let peers = self.cell_plan().remote_peers.iter().filter(is_cut_off);
        let peers: Vec<NodeId> = peers.take(MAX_HURRIED + 1).copied().collect();
        if peers.len() <= MAX_HURRIED {
            for node in peers {
                self.dialling.hurry(now, node, BRIDGE_REDIAL_INTERVAL, rng);
            }
        }
    }
}
