//! The names under which reports show sites.

use std::collections::BTreeMap;
use std::fmt::Display;

use wattle_contracts::id::{CellName, SiteName};
use wattle_contracts::record::{Record, Site, SiteRecord as _};

use super::{ClosedSites, NameError, SiteNames};

/// The recorded names of sites, by id. A site without one is called by its id.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SiteTitles(BTreeMap<String, SiteName>);

impl SiteTitles {
    /// Notes the name that `record` states, if it states one.
    pub fn add(&mut self, record: &Record) {
        self.0.extend(Site::of(record).map(|(id, site)| (id.to_string(), site.name)));
    }

    /// The name of the site `id`.
    pub fn of(&self, id: &CellName) -> SiteName {
        self.0.get(id.as_str()).cloned().unwrap_or_else(|| id.into())
    }

    /// The id of the site that is not `closed` and has `name` as its name or id, or else of a closed one. A name that no
    /// record has is taken as an id, whether or not that site exists.
    pub fn find(&self, name: &SiteName, closed: &ClosedSites) -> Result<CellName, NameError> {
        let folded = name.folded();
        let named = self.0.iter().filter(|(_, title)| title.folded() == folded);
        let ids = named.map(|(id, _)| id).chain([&folded]).filter_map(|id| id.parse().ok());
        let ids: Vec<CellName> = ids.collect();

        // An id without a record may not exist, so it yields to an open site with that name.
        let is_taken =
            ids.iter().any(|id| self.0.contains_key(id.as_str()) && !closed.contains(id));
        let ids = ids.into_iter().filter(|id| !is_taken || self.0.contains_key(id.as_str()));
        let names: SiteNames =
            ids.map(|id| (id.clone(), self.of(&id), closed.contains(&id))).collect();
        names.find(name).cloned()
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

impl FromIterator<(CellName, SiteName)> for SiteTitles {
    fn from_iter<I: IntoIterator<Item = (CellName, SiteName)>>(names: I) -> Self {
        Self(names.into_iter().map(|(id, name)| (id.to_string(), name)).collect())
    }
}

/// A site's name, or any other argument, as one word of a shell command.
pub fn quoted(word: &(impl Display + ?Sized)) -> String {
    let word = word.to_string();
    let is_plain = |c: char| c.is_alphanumeric() || "-_.,/+:@=#".contains(c);
    // Only at the start of a word does `#` begin a comment.
    if word.chars().all(is_plain) && !word.is_empty() && !word.starts_with('#') {
        word
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_site_is_found_by_its_recorded_name_and_by_its_id() {
        let titles = [("north", "Harbour"), ("south", "Old Town"), ("a", "Twin"), ("b", "twin")];
        let titles: SiteTitles = titles
            .into_iter()
            .map(|(id, name)| (id.parse().unwrap(), name.parse().unwrap()))
            .collect();
        let find = |name: &str| titles.find(&name.parse().unwrap(), &ClosedSites::default());
        for (name, id) in
            [("harbour", "north"), ("North", "north"), ("old  town", "south"), ("East", "east")]
        {
            assert_eq!(find(name).unwrap().as_str(), id);
        }
        assert!(matches!(find("New Town"), Err(NameError::Unknown(_))));
        assert!(matches!(find("twin"), Err(NameError::Ambiguous { .. })));
    }

    #[test]
    fn advice_quotes_a_name_so_that_a_shell_reads_it_as_text() {
        for (name, word) in [
            ("München", "München"),
            ("", "''"),
            ("#12", "'#12'"),
            ("Old Town", "'Old Town'"),
            ("Ann's $(shop)", r"'Ann'\''s $(shop)'"),
        ] {
            assert_eq!(quoted(name), word);
        }
    }
}
