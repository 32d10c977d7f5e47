//! The apps from which a group may get messages.

use wattle_contracts::id::AppName;
use wattle_contracts::message::Group;

use super::Subscriptions;

impl Subscriptions {
    /// Whether `app` declares a provider through which messages for `group` can be published.
    pub fn feeds(&self, app: &AppName, group: &Group) -> bool {
        let group = group.declared();
        if self.outlets.contains(&group) {
            return group.app == *app;
        }

        let providers = self.providers.iter().filter(|(id, _)| id.app == *app);
        let mut published = providers.flat_map(|(_, (subjects, _))| subjects);
        published.any(|subjects| {
            let mut own = self.in_mesh().filter(|(other, _)| **other == group);
            own.any(|(_, pattern)| pattern.intersection(subjects).is_some())
        })
    }
}
