//! Keeps requests from the unreplicated stores that this node holds back, and announces those.

use wattle_contracts::id::ComponentId;
use wattle_mesh_core::stores::StoreHold;

use super::ProviderHost;

impl ProviderHost {
    /// The hold of `store`, unless it has replicas, which decide for themselves.
    pub(super) fn hold(&self, store: &ComponentId) -> Option<StoreHold> {
        self.state.hold_of(store).filter(|_| self.mode_of(store).is_none())
    }

    /// The held stores whose home this node is, each with the reason.
    pub(super) fn hold_problems(&self) -> Vec<(ComponentId, String)> {
        if !self.state.holds().may_hold() {
            return Vec::new();
        }
        let homes = self.state.own_homes().into_iter();
        homes
            .filter_map(|home| self.hold(&home.store).map(|hold| (home.store, hold.to_string())))
            .collect()
    }
}
