//! The names under which reports show sites.

use std::collections::BTreeMap;

use wattle_contracts::id::{CellName, SiteName};
use wattle_contracts::record::{Record, Site, SiteRecord as _};

/// The recorded names of sites, by id. A site without one is called by its id.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SiteTitles(BTreeMap<String, SiteName>);

impl SiteTitles {
    /// Notes the name that `record` states, if it states one.
    pub fn add(&mut self, record: &Record) {
        self.0.extend(Site::of(record).map(|(id, site)| (id.to_string(), site.name)));
    }

    /// The recorded name of the site that has this `value` of `label`. Only sites of the label `cell` have one.
    pub fn name(&self, label: &str, value: &str) -> Option<&SiteName> {
        self.0.get(value).filter(|_| label == CellName::LABEL)
    }

    /// That name, or else `value`.
    pub fn title<'a>(&'a self, label: &str, value: &'a str) -> &'a str {
        self.name(label, value).map_or(value, SiteName::as_str)
    }
}
