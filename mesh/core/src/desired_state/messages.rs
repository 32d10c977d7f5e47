//! The parts of the desired state by which messages are authorized.

use wattle_contracts::id::{AppName, CellName};
use wattle_contracts::record::App;

use super::DesiredState;
use crate::outbox::MessageGrants;
use crate::reservations::Reservations;
use crate::rollout::Outcome;

impl DesiredState {
    /// The subjects and routes of private apps.
    pub fn reservations(&self) -> &Reservations {
        &self.reservations
    }

    /// The nodes that may publish each subject, and handle each subscription.
    pub fn message_grants(&self) -> &MessageGrants {
        self.message_grants.get_or_init(|| MessageGrants::new(self))
    }

    /// The id for which `{site}` stands in the grants of this node.
    pub(crate) fn site_token(&self) -> &str {
        self.labels.get(CellName::LABEL).map_or(CellName::DEFAULT, String::as_str)
    }

    /// The versions of `app` that other nodes may be running.
    pub(crate) fn versions_elsewhere(&self, app: &AppName) -> Vec<App> {
        let Some(update) = self.update(app) else { return Vec::new() };
        let mut all = update.other_versions();
        if !matches!(update.outcome, Outcome::WentBack(_)) {
            all.push(update.declared.alone());
        }
        all
    }
}
