//! Moves that are signed but not finished, and the closings and rebuilds that must wait for them.

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{CellName, NodeId};

/// A member that an admin has moved, and that was last seen at its old site.
///
/// The roster lists it at the new site, while it may still have replicas and undelivered messages of the old one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingMove {
    /// The member.
    pub node: NodeId,
    /// The site where it was last seen.
    pub from: CellName,
    /// The site where it belongs.
    pub to: CellName,
}

impl PendingMove {
    /// Whether it must end before the machines of `site` are revoked.
    ///
    /// The old site would neither await nor revoke the node. The new one would destroy the old site's data with it, unless
    /// it `awaits_reports`: a node reports only after it has arrived.
    pub fn delays(&self, site: &CellName, awaits_reports: bool) -> bool {
        self.from == *site || (self.to == *site && !awaits_reports)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_move_delays_its_old_site_and_any_revocation_at_the_new_one_without_a_report() {
        let site = |id: &str| id.parse::<CellName>().unwrap();
        let node = NodeId::from_bytes([1; 32]);
        let pending = PendingMove { node, from: site("north"), to: site("south") };
        let delays = |id| [true, false].map(|awaits| pending.delays(&site(id), awaits));

        assert_eq!(delays("north"), [true, true]);
        assert_eq!(delays("south"), [false, true]);
        assert_eq!(delays("east"), [false, false]);
    }
}
