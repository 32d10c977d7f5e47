//! The names under which reports show sites.

use std::collections::BTreeMap;
use std::fmt::Display;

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

    /// The name of the site `id`.
    pub fn of(&self, id: &CellName) -> SiteName {
        self.0.get(id.as_str()).cloned().unwrap_or_else(|| id.into())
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
