//! The stores of an app that are restored together, since no version of the app fits only some of them.
//!
//! They may be on different nodes, which agree through their reports. A store that may be replaced is *ready*. Once all
//! are, each makes its writers wait, checks its data again, and is *paused*. Once all are paused, no write can get in the
//! way, and each is replaced. A pause ends after a few seconds in any case, so a node that fails blocks no other store.

use std::collections::BTreeMap;

use wattle_contracts::id::Labels;
use wattle_contracts::record::{App, RestoreOrder, RestoreState, StoreInstance};

use super::{Restores, fits};

/// The next orders of the stores of one site, or of the stores that all sites share.
#[derive(Debug)]
pub struct RestoreGroup<'a> {
    /// Each store with its order.
    pub members: Vec<(StoreInstance, &'a RestoreOrder)>,
    /// Whether the stores belong to no site.
    pub is_shared: bool,
}

/// The progress of the slowest of some stores.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Readiness {
    /// It needs an operator.
    Blocked,
    /// It has not reported, or is still preparing.
    Unknown,
    /// It may be replaced, but still accepts writes.
    Ready,
    /// Its writers wait, or it has nothing left to do.
    Paused,
}

impl Readiness {
    /// The readiness of stores that have reported these `states`.
    pub fn of<'a>(states: impl IntoIterator<Item = Option<&'a RestoreState>>) -> Self {
        let of_one = |state: Option<&RestoreState>| match state {
            None | Some(RestoreState::Preparing) => Self::Unknown,
            Some(state) if state.is_blocked() => Self::Blocked,
            Some(RestoreState::Ready) => Self::Ready,
            Some(_) => Self::Paused,
        };
        states.into_iter().map(of_one).min().unwrap_or(Self::Paused)
    }
}

impl Restores {
    /// The open orders of the stores that a node with `labels` uses. `declared` is the app's newest version. The
    /// orders that it does not fit form groups of their own, and so hold up no others.
    pub fn groups(&self, declared: &App, labels: &Labels) -> Vec<RestoreGroup<'_>> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for instance in self.instances(declared, labels) {
            let open = self.open(&instance);
            for is_reverted in [false, true] {
                // The newest goes first: it may leave nothing to do for the others.
                if let Some(order) = open.iter().find(|order| fits(order, declared) == is_reverted)
                {
                    let members = groups.entry((instance.site.is_none(), is_reverted)).or_default();
                    members.push((instance.clone(), *order));
                }
            }
        }
        let group = |((is_shared, _), members)| RestoreGroup { members, is_shared };
        groups.into_iter().map(group).collect()
    }
}
