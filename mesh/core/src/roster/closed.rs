//! The closed sites, which raise no warning and block nothing.

use std::collections::BTreeMap;

use wattle_contracts::id::{CellName, Labels};
use wattle_contracts::record::{Record, SiteClosing, SiteRecord as _, StoreInstance};
use wattle_contracts::trust::UnixMillis;

/// The sites that an admin has closed, each with the time of that.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClosedSites(BTreeMap<CellName, UnixMillis>);

impl ClosedSites {
    /// Notes the closing that `record` states, if it states one.
    pub fn add(&mut self, record: &Record) {
        self.0.extend(SiteClosing::of(record).map(|(id, closing)| (id, closing.at)));
    }

    /// Whether the site with this id is closed.
    pub fn contains(&self, id: &CellName) -> bool {
        self.0.contains_key(id)
    }

    /// Whether a node with these labels is in a closed site.
    pub fn covers(&self, labels: &Labels) -> bool {
        labels.get(CellName::LABEL).is_some_and(|id| self.names(CellName::LABEL, id))
    }

    /// Whether `label` with this `value` is the id of a closed site.
    pub fn names(&self, label: &str, value: &str) -> bool {
        label == CellName::LABEL
            && !self.is_empty()
            && value.parse().is_ok_and(|id| self.contains(&id))
    }

    /// Whether `instance` is the store of a closed site.
    pub fn owns(&self, instance: &StoreInstance) -> bool {
        !self.is_empty() && instance.cell().is_some_and(|id| self.contains(&id))
    }

    /// Whether no site is closed.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The closed sites, each with the time of its closing.
    pub fn iter(&self) -> impl Iterator<Item = (&CellName, UnixMillis)> {
        self.0.iter().map(|(id, at)| (id, *at))
    }
}
