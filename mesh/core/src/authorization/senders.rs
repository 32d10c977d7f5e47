//! The nodes that may send a request between the services of two nodes. Such a request follows no link.
//!
//! Each protocol names the [`StoreSenders`] of each of its requests in a `match` without a wildcard. They are enforced in a
//! hardened mesh, and for a store with `writers`.

use wattle_contracts::id::{CellName, Labels, NodeId};
use wattle_contracts::record::{
    Denial, HomeRole, ProviderSpec, ReplicationMode, Rule, StoreInstance,
};

use crate::consensus::Placement;
use crate::desired_state::DesiredState;
use crate::rights::Rights;
use crate::stores::{Writers, declaration};

/// The nodes that may send a kind of request about a store. A central site may always.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreSenders {
    /// All members. The request changes no data, and its response has only what `wattle status` shows.
    Members,
    /// The nodes of the instance's site; for a shared store, all.
    Site,
    /// The nodes that may have the store's data.
    Holders,
    /// Those that the service itself names in every mesh: the members of a group, the owner of a session or a parcel, or the
    /// nodes that a setting selects.
    Named,
}

/// The facts about a node that has sent a request about a store, or announces that it serves one.
pub struct SenderFacts<'a> {
    /// The receiver's rights.
    pub rights: &'a Rights,
    /// The receiver's desired state.
    pub desired: &'a DesiredState,
    /// The store.
    pub instance: &'a StoreInstance,
    /// The sender.
    pub node: NodeId,
    /// The labels that count for it.
    pub labels: &'a Labels,
    /// Returns the store's [earlier declarations](crate::stores::earlier_declarations).
    pub earlier: &'a dyn Fn() -> Vec<ProviderSpec>,
    /// Returns whether a writer serves the store; without `writers`, a node that `on` selects.
    pub is_in_place: &'a dyn Fn() -> bool,
    /// Returns whether the records say that the store [has reached](crate::stores::DeclaredPlace) the selected nodes.
    pub is_handed_over: &'a dyn Fn() -> bool,
}

impl SenderFacts<'_> {
    /// Checks that the node is among `senders`.
    pub fn check(&self, senders: StoreSenders) -> Result<(), Denial> {
        if !self.rights.is_hardened() && !self.writers().are_named() {
            return Ok(());
        }

        let is_among = match senders {
            StoreSenders::Members | StoreSenders::Named => true,
            StoreSenders::Site => self.instance.is_used_by(self.labels),
            StoreSenders::Holders => {
                !self.is_superseded() && (self.is_selected() || self.is_handing_over())
            }
        };
        if is_among || self.rights.is_central(self.node) {
            return Ok(());
        }

        let what = format!(
            "node {} has neither the site nor the labels of {}",
            self.node.short(),
            self.instance
        );
        Err(Denial::new(Rule::Site, what))
    }

    /// Whether the writers have taken over from it, whichever version of the app runs here.
    fn is_superseded(&self) -> bool {
        let mode =
            declaration(self.desired, self.instance).and_then(ProviderSpec::replication_mode);
        !self.writers().include(self.labels)
            && mode != Some(ReplicationMode::EachSide)
            && (self.is_in_place)()
    }

    fn is_selected(&self) -> bool {
        let store = &self.instance.store;
        let update = self.desired.update(&store.app);
        let newest = update.and_then(|update| update.declared.providers.get(&store.name));
        declaration(self.desired, self.instance)
            .into_iter()
            .chain(newest)
            .any(|spec| self.has_seat(spec))
    }

    /// Whether it may still have the data, after a change of `on` or of its own labels.
    fn is_handing_over(&self) -> bool {
        if let Some(site) = self.instance.cell() {
            return self.rights.is_at(self.node, &site);
        }

        if CellName::of(self.labels) == CellName::of(self.desired.labels()) {
            return true;
        }
        if (self.is_handed_over)() {
            return false;
        }

        let had_it = |spec: &ProviderSpec| {
            (self.has_seat(spec) && !(self.is_in_place)())
                || spec.node.is_some_and(|home| self.rights.present(home) == self.node)
        };
        // Any node may claim to be the home of an undeclared store.
        let is_home = self.desired.homes().role(self.node, self.instance) == Some(HomeRole::Home);
        declaration(self.desired, self.instance).is_some_and(|spec| is_home || had_it(spec))
            || (self.earlier)().iter().any(had_it)
    }

    fn has_seat(&self, spec: &ProviderSpec) -> bool {
        Placement::role(self.instance, spec, self.labels).is_some()
    }

    fn writers(&self) -> Writers<'_> {
        Writers::of(self.desired, &self.instance.store)
    }
}
