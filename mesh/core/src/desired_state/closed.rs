//! The parts of apps that stop in a closed site.
//!
//! The site takes no new work, but finishes what it has: its stores, its subscribers and the components that those may
//! call run on until its machines are revoked. So do shared components, which other sites have placed there.

use wattle_contracts::id::ComponentId;
use wattle_contracts::record::App;

use super::{DesiredState, Target};

impl DesiredState {
    /// Whether this node is in a closed site.
    pub fn is_in_closed_site(&self) -> bool {
        self.closed_sites.covers(&self.labels)
    }

    /// Whether the component `id` stops on this node because its site is closed.
    pub fn is_stopped_by_closing(&self, id: &ComponentId) -> bool {
        let is_subscriber = || {
            let mut all = self.app(&id.app).into_iter().flat_map(|app| &app.subscriptions);
            all.any(|subscription| subscription.component == id.name)
        };
        self.is_in_closed_site()
            && matches!(self.target(id), Ok(Target::Component(spec)) if spec.per.is_some())
            && !is_subscriber()
            && self.links_to(id) == 0
    }
}

/// Removes the timers of the per-site components of `app`.
pub(super) fn stop_timers(app: &mut App) {
    let App { timers, components, .. } = app;
    timers.retain(|timer| components.get(&timer.component).is_none_or(|spec| spec.per.is_none()));
}
