//! The values and the name of one site, as its records state them.

use std::collections::BTreeMap;

use wattle_contracts::id::{CellName, ConfigName, Labels, SiteName};
use wattle_contracts::record::{
    App, Hlc, Record, RecordKey, Site, SiteRecord as _, SiteValues, ValueRevisions,
};
use wattle_contracts::trust::UnixMillis;

/// Everything that `{ from_site = "NAME" }` can read at one site.
#[derive(Debug, Clone)]
pub struct SiteSupply {
    id: CellName,
    /// The recorded name, with the time of its record.
    name: Option<(UnixMillis, SiteName)>,
    values: SiteValues,
    /// The time of the newer of the two records.
    at: Hlc,
}

impl SiteSupply {
    /// The supply of the site `id`. `get` looks up a record.
    pub fn read<'a>(id: CellName, get: impl Fn(&RecordKey) -> Option<&'a Record>) -> Self {
        let named = get(&Site::key(&id));
        let valued = get(&SiteValues::key(&id));
        let name = named.and_then(|record| {
            Some((UnixMillis(record.version.at.millis), Site::of(record)?.1.name))
        });
        let values = valued.and_then(SiteValues::of).map(|(_, values)| values).unwrap_or_default();
        let at = named.into_iter().chain(valued).map(|record| record.version.at).max();
        Self { id, name, values, at: at.unwrap_or_default() }
    }

    /// The id of the site whose values a node with `labels` reads.
    pub fn site_of(labels: &Labels) -> CellName {
        labels.get(CellName::LABEL).and_then(|cell| cell.parse().ok()).unwrap_or_default()
    }

    /// The site's id.
    pub fn id(&self) -> &CellName {
        &self.id
    }

    /// The time of the last declaration of a value or of the name.
    pub fn declared_at(&self) -> Hlc {
        self.at
    }

    /// The time by which the values in `revisions` were declared. The clock of an operator's machine dates a value, and
    /// may be ahead of that of its record.
    pub fn changed_by(&self, revisions: &ValueRevisions) -> UnixMillis {
        revisions.newest().min(self.at.written())
    }

    /// The site as an argument of a command, which needs no quotes.
    pub fn as_argument(&self) -> String {
        let name = self.name();
        if name.chars().all(|c| c.is_alphanumeric() || matches!(c, '-' | '_' | '.')) {
            return name.to_owned();
        }
        format!("{}={}", CellName::LABEL, self.id)
    }

    /// The current values that `app` uses.
    pub fn values_for(&self, app: &App) -> BTreeMap<ConfigName, String> {
        let current = |name: &ConfigName| {
            let value = self.state(name, self.changed_at(name)).flatten()?;
            Some((name.clone(), value.to_owned()))
        };
        app.site.uses.iter().filter_map(|one| current(&one.value)).collect()
    }

    /// The current revisions of the values that `app` uses.
    pub fn revisions_for(&self, app: &App) -> ValueRevisions {
        let uses = app.site.uses.iter();
        uses.map(|one| (one.value.clone(), self.changed_at(&one.value))).collect()
    }

    /// The state that `name` got at the time `since`, as [`SiteValues::state`] returns it.
    pub fn state(&self, name: &ConfigName, since: UnixMillis) -> Option<Option<&str>> {
        if name.as_str() != SiteValues::NAME {
            return self.values.state(name, since);
        }
        if since == self.changed_at(name) {
            return Some(Some(self.name()));
        }
        (since == UnixMillis(0)).then_some(Some(self.id.as_str()))
    }

    /// The site's name, which is its id unless an operator has recorded another.
    pub fn name(&self) -> &str {
        self.name.as_ref().map_or(self.id.as_str(), |(_, name)| name.as_str())
    }

    fn changed_at(&self, name: &ConfigName) -> UnixMillis {
        if name.as_str() != SiteValues::NAME {
            return self.values.changed_at(name);
        }
        self.name.as_ref().map_or(UnixMillis(0), |(at, _)| *at)
    }
}
