//! Decides whether a member may move to another site, and which closings and rebuilds must wait for it.
//!
//! A moved node leaves only after it has handed its data over. So a move is refused if that could not end, or if it would
//! take data away.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{CellName, ComponentId, NodeId};
use wattle_contracts::record::{MemberBinding, StoreInstance};

use super::closing::DrainProgress;
use crate::health::list;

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

/// The office's knowledge of a member that is to move, and of the site at which the roster lists it.
#[derive(Debug, Clone)]
pub struct MoveFacts {
    /// The member.
    pub node: NodeId,
    /// Its binding before the move.
    pub binding: MemberBinding,
    /// The site at which the roster lists it.
    pub from: CellName,
    /// The members of `from`.
    pub members: Vec<NodeId>,
    /// The unfinished moves of those members.
    pub moves: Vec<PendingMove>,
    /// Whether `from` is closed.
    pub is_closed: bool,
    /// The progress of its members in handing everything over.
    pub progress: DrainProgress,
    /// The stores of `from` that have data.
    pub stores: Vec<ComponentId>,
    /// A store of which the member has the only copy.
    pub only_copy: Option<ComponentId>,
    /// The stores of which it has one of several replicas.
    pub replicas: Vec<StoreInstance>,
}

/// The reason why a member does not move. Each text continues a sentence about the member.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MoveRefusal {
    /// No machine could take its site's data.
    #[error(
        "it is the last machine of its site, which has data in {stores}. Add a machine there, or let \
         one arrive. If the site has only got another name: wattle site rename cell={site} NAME. If \
         it has ended: wattle site close cell={site}, and join the machine as a new node"
    )]
    LastMachine {
        /// The site.
        site: CellName,
        /// The names of its stores with data.
        stores: String,
    },
    /// The site's other machines may be revoked, and this one would then leave with writes that nobody else has.
    #[error(
        "its site is closing, and has not handed everything over; to see what remains: wattle site \
         close cell={0}"
    )]
    Draining(CellName),
    /// A store would be left without data.
    #[error(
        "it has the only copy of {0}: move that to a node that stays (wattle store mv {0} --to \
         NODE), and repeat this command"
    )]
    OnlyCopy(ComponentId),
    /// Its new site may be a leaf, which the others neither reach nor share their data with.
    #[error(
        "it is the tiebreaker of {0}, and that copy must not go to another site: revoke the node \
         (wattle access revoke NODE), and join the machine there with a new data folder"
    )]
    Tiebreaker(StoreInstance),
}

impl MoveFacts {
    /// The binding that moves the member to the site `to`.
    pub fn binding_to(&self, to: &CellName) -> Result<MemberBinding, MoveRefusal> {
        // A move back to the site that it has not left yet takes nothing away.
        if self.runs_at(self.node) != to {
            self.check_site()?;
            self.check_holdings()?;
        }

        let mut binding = self.binding.clone();
        binding.move_between(&self.from, to);
        Ok(binding)
    }

    /// The number of machines that stay. One that is only on its way to the site may never arrive.
    pub fn staying(&self) -> usize {
        let others = self.members.iter().filter(|node| **node != self.node);
        others.filter(|node| *self.runs_at(**node) == self.from).count()
    }

    /// The site at which the member `node` of `from` was last seen.
    pub fn runs_at(&self, node: NodeId) -> &CellName {
        self.moves.iter().find(|it| it.node == node).map_or(&self.from, |it| &it.from)
    }

    fn check_site(&self) -> Result<(), MoveRefusal> {
        if *self.runs_at(self.node) != self.from {
            return Ok(());
        }

        if self.staying() == 0 && !self.stores.is_empty() {
            let stores: Vec<String> = self.stores.iter().map(ToString::to_string).collect();
            return Err(MoveRefusal::LastMachine {
                site: self.from.clone(),
                stores: list(&stores),
            });
        }
        if self.is_closed && !self.progress.is_complete() {
            return Err(MoveRefusal::Draining(self.from.clone()));
        }
        Ok(())
    }

    fn check_holdings(&self) -> Result<(), MoveRefusal> {
        if let Some(store) = &self.only_copy {
            return Err(MoveRefusal::OnlyCopy(store.clone()));
        }

        // The store of a former site lists the member until the handover has ended there too.
        let own: BTreeSet<&CellName> =
            self.binding.former_sites.iter().chain([&self.from]).collect();
        let is_foreign = |store: &&StoreInstance| store.cell().is_some_and(|it| !own.contains(&it));
        match self.replicas.iter().find(is_foreign) {
            Some(store) => Err(MoveRefusal::Tiebreaker(store.clone())),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use wattle_contracts::record::StoreSite;

    use super::*;

    const TILL: NodeId = NodeId::from_bytes([1; 32]);
    const OTHER: NodeId = NodeId::from_bytes([2; 32]);

    fn cell(id: &str) -> CellName {
        id.parse().unwrap()
    }

    fn shop(site: &str) -> StoreInstance {
        let site = StoreSite { label: CellName::LABEL.into(), value: site.into() };
        StoreInstance { store: "chain/shop".parse().unwrap(), site: Some(site) }
    }

    /// One of the two tills of north.
    fn till() -> MoveFacts {
        MoveFacts {
            node: TILL,
            binding: MemberBinding::new(TILL, None),
            from: cell("north"),
            members: vec![TILL, OTHER],
            moves: Vec::new(),
            is_closed: false,
            progress: DrainProgress::Awaits(vec![TILL, OTHER]),
            stores: vec![shop("north").store],
            only_copy: None,
            replicas: vec![shop("north")],
        }
    }

    #[test]
    fn a_machine_that_has_not_arrived_does_not_let_the_last_one_leave() {
        let moves = vec![PendingMove { node: OTHER, from: cell("east"), to: cell("north") }];
        let mut facts = MoveFacts { moves, ..till() };
        let refusal = facts.binding_to(&cell("south"));
        assert!(matches!(refusal, Err(MoveRefusal::LastMachine { .. })), "{refusal:?}");

        facts.stores.clear();
        assert!(facts.binding_to(&cell("south")).is_ok());
    }

    #[test]
    fn a_till_leaves_a_closing_site_only_after_that_has_handed_everything_over() {
        let mut facts = MoveFacts { is_closed: true, ..till() };
        assert_eq!(facts.binding_to(&cell("south")), Err(MoveRefusal::Draining(cell("north"))));

        facts.progress = DrainProgress::Reported;
        assert!(facts.binding_to(&cell("south")).is_ok());
    }

    #[test]
    fn an_unfinished_move_can_be_redirected_and_undone() {
        let mut facts = MoveFacts {
            binding: till().binding_to(&cell("south")).unwrap(),
            from: cell("south"),
            members: vec![TILL],
            moves: vec![PendingMove { node: TILL, from: cell("north"), to: cell("south") }],
            ..till()
        };
        assert!(facts.binding_to(&cell("east")).is_ok());

        facts.only_copy = Some(shop("north").store);
        assert!(matches!(facts.binding_to(&cell("east")), Err(MoveRefusal::OnlyCopy(_))));
        assert_eq!(facts.binding_to(&cell("north")).unwrap().labels["cell"], "north");
    }

    #[test]
    fn the_tiebreaker_of_another_site_does_not_move() {
        let facts = MoveFacts { replicas: vec![shop("east")], ..till() };
        assert_eq!(facts.binding_to(&cell("south")), Err(MoveRefusal::Tiebreaker(shop("east"))));
    }

    #[test]
    fn a_move_delays_its_old_site_and_any_revocation_at_the_new_one_without_a_report() {
        let pending = PendingMove { node: TILL, from: cell("north"), to: cell("south") };
        let delays = |id| [true, false].map(|awaits| pending.delays(&cell(id), awaits));

        assert_eq!(delays("north"), [true, true]);
        assert_eq!(delays("south"), [false, true]);
        assert_eq!(delays("east"), [false, false]);
    }
}
