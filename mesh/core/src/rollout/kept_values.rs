//! The records of its site's values that a node keeps for an app. A site's record has the recent states of each value,
//! and the values that were last proven there may be older than those.

use std::collections::BTreeMap;
use std::sync::Arc;

use wattle_contracts::id::{CellName, ConfigName};
use wattle_contracts::record::{
    App, Record, RecordKey, Site, SiteRecord as _, SiteValues, ValueRevisions,
};
use wattle_contracts::trust::UnixMillis;

use super::MAX_KEPT_VERSIONS;
use crate::sites::{SiteSupply, fill_values};

/// The kept records of a site's values and name.
#[derive(Debug, Default)]
pub(super) struct ValueShelf(Vec<Arc<Record>>);

/// The states of its site's values that a node knows.
pub(super) struct KnownValues {
    pub(super) current: SiteSupply,
    earlier: Vec<SiteSupply>,
    /// Whether the node's unit is its site. Any other unit runs nothing that reads a value, and tries none.
    is_on_trial: bool,
}

impl ValueShelf {
    /// The shelf of an earlier run, without the records that are of other kinds or not signed.
    pub(super) fn load(records: &[Arc<Record>]) -> Self {
        let is_genuine = |record: &&Arc<Record>| {
            let site = SiteValues::site_of(&record.key).or_else(|| Site::site_of(&record.key));
            site.is_some() && record.verify().is_ok()
        };
        Self(records.iter().filter(is_genuine).cloned().collect())
    }

    pub(super) fn records(&self) -> &[Arc<Record>] {
        &self.0
    }

    /// Keeps the current records of `site`, and the earlier ones that `wanted` revisions need, and no others. `get`
    /// looks up a record.
    pub(super) fn stock<'a>(
        &mut self,
        (site, is_on_trial): (CellName, bool),
        wanted: &[&ValueRevisions],
        get: impl Fn(&RecordKey) -> Option<&'a Record>,
    ) -> KnownValues {
        let current = SiteSupply::read(site.clone(), &get);
        let mut known = KnownValues { current, earlier: Vec::new(), is_on_trial };
        let before = std::mem::take(&mut self.0);
        if !is_on_trial {
            return known;
        }

        for record in [SiteValues::key(&site), Site::key(&site)].iter().filter_map(&get) {
            let is_same =
                |one: &&Arc<Record>| one.key == record.key && one.version == record.version;
            let kept = before.iter().find(is_same).cloned();
            self.0.push(kept.unwrap_or_else(|| Arc::new(record.clone())));
        }

        for record in before {
            let mut missing = wanted.iter().flat_map(|revisions| revisions.iter());
            let supply = SiteSupply::read(site.clone(), |key| {
                (record.key == *key).then_some(record.as_ref())
            });
            let is_needed = missing.any(|(name, since)| {
                known.state(name, since).is_none() && supply.state(name, since).is_some()
            });
            if is_needed && self.0.len() < MAX_KEPT_VERSIONS {
                known.earlier.push(supply);
                self.0.push(record);
            }
        }
        known
    }
}

impl KnownValues {
    /// The revisions with which this node's unit tries `app`.
    pub(super) fn revisions_for(&self, app: &App) -> ValueRevisions {
        if self.is_on_trial { self.current.revisions_for(app) } else { ValueRevisions::default() }
    }

    /// The values that `app` uses, in these `revisions`; `None` if this node does not know them all.
    pub(super) fn values(
        &self,
        app: &App,
        revisions: &ValueRevisions,
    ) -> Option<BTreeMap<ConfigName, String>> {
        if !self.is_on_trial {
            return Some(self.current.values_for(app));
        }

        let mut values = BTreeMap::new();
        for one in &app.site.uses {
            let state = match self.state(&one.value, revisions.of(&one.value)) {
                Some(state) => state,
                // No record has the names from before this machine joined the site.
                None if one.is_site_name() => Some(self.current.name()),
                None => return None,
            };
            values.extend(state.map(|value| (one.value.clone(), value.to_owned())));
        }
        Some(values)
    }

    /// `app` with its values in these `revisions`; `None` if this node does not know them all.
    pub(super) fn fill(&self, app: &App, revisions: &ValueRevisions) -> Option<App> {
        Some(fill_values(app, &self.values(app, revisions)?))
    }

    fn state(&self, name: &ConfigName, since: UnixMillis) -> Option<Option<&str>> {
        let mut all = std::iter::once(&self.current).chain(&self.earlier);
        all.find_map(|supply| supply.state(name, since))
    }
}
