//! The rules for the names of sites.
//!
//! Commands accept a site's name or its id, so no open site may have a name that is another open site's name or id. A
//! closed site frees its name, but never its id: a new site with that name gets another id, and so none of the old data.
//!
//! Two operators on different sides of a partition can still give two sites one name. Such a name finds neither, until one
//! of them is renamed.

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::id::{CellName, SiteName};

/// An index of all sites by name and by id.
#[derive(Debug, Clone, Default)]
pub struct SiteNames {
    /// The name of each site, with whether the site is closed.
    sites: BTreeMap<CellName, (SiteName, bool)>,
    /// The sites by the [folded](SiteName::folded) form of their names.
    by_name: BTreeMap<String, BTreeSet<CellName>>,
}

/// A name that does not identify a site, or can't be given to one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// No site has this name or id.
    #[error("no site is called `{0}`; see: wattle site ls")]
    Unknown(SiteName),
    /// Several sites have this name.
    #[error("several sites are called `{name}`: name one by its id, as {}", as_labels(.ids))]
    Ambiguous {
        /// The name.
        name: SiteName,
        /// The ids of those sites.
        ids: Vec<CellName>,
    },
    /// Another site has this name.
    #[error("the name `{name}` is in use by the site with the id {id}: choose another name")]
    InUse {
        /// The name.
        name: SiteName,
        /// The id of that site.
        id: CellName,
    },
    /// Another site has this id.
    #[error("the name `{name}` is in use as the id of the site `{site}`: choose another name")]
    IsId {
        /// The name.
        name: SiteName,
        /// The name of that site.
        site: SiteName,
    },
}

impl SiteNames {
    /// The name of the site with this id.
    pub fn name(&self, id: &CellName) -> Option<&SiteName> {
        self.sites.get(id).map(|(name, _)| name)
    }

    /// Whether the site with this id is closed.
    pub fn is_closed(&self, id: &CellName) -> bool {
        self.sites.get(id).is_some_and(|(_, is_closed)| *is_closed)
    }

    /// The id of the site that has `name` as its name or id. Open sites take precedence over closed ones.
    pub fn find(&self, name: &SiteName) -> Result<&CellName, NameError> {
        let (closed, open): (Vec<_>, Vec<_>) = self.called(name).partition(|id| self.is_closed(id));
        match (if open.is_empty() { closed } else { open }).as_slice() {
            [] => Err(NameError::Unknown(name.clone())),
            [id] => Ok(id),
            ids => Err(NameError::Ambiguous {
                name: name.clone(),
                ids: ids.iter().copied().cloned().collect(),
            }),
        }
    }

    /// The id of the open site that is called `label_value`; `None` if that is an id itself.
    pub fn id_meant_by(&self, label_value: &str) -> Option<&CellName> {
        if label_value.parse::<CellName>().is_ok_and(|id| self.sites.contains_key(&id)) {
            return None;
        }
        self.called(&label_value.parse().ok()?).find(|id| !self.is_closed(id))
    }

    /// The id of the open or planned site that is called `name`, or else of a new one, with whether it is new.
    pub fn find_or_add(&mut self, name: &SiteName) -> Result<(CellName, bool), NameError> {
        if self.called(name).any(|id| !self.is_closed(id)) {
            return Ok((self.find(name)?.clone(), false));
        }

        let is_free = |id: &CellName| {
            !self.sites.contains_key(id) && self.called(&id.into()).all(|one| self.is_closed(one))
        };
        let id = name.possible_ids().find(is_free).unwrap_or_else(|| name.preferred_id());
        self.insert(id.clone(), name.clone(), false);
        Ok((id, true))
    }

    /// Gives the site `id` this name, unless another open site is called so.
    pub fn set(&mut self, id: &CellName, name: &SiteName) -> Result<(), NameError> {
        if let Some(other) = self.called(name).find(|other| *other != id && !self.is_closed(other))
        {
            let name = name.clone();
            return Err(match self.name(other).filter(|theirs| theirs.folded() != name.folded()) {
                Some(theirs) => NameError::IsId { name, site: theirs.clone() },
                None => NameError::InUse { name, id: other.clone() },
            });
        }

        self.insert(id.clone(), name.clone(), self.is_closed(id));
        Ok(())
    }

    /// The sites that have `name` as their name or id.
    fn called<'a>(&'a self, name: &SiteName) -> impl Iterator<Item = &'a CellName> + use<'a> {
        let folded = name.folded();
        let named = self.by_name.get(&folded);
        let id = folded.parse::<CellName>().ok();
        let with_id = id.and_then(|id| self.sites.get_key_value(&id)).map(|(id, _)| id);
        let with_id = with_id.filter(|id| named.is_none_or(|named| !named.contains(*id)));
        named.into_iter().flatten().chain(with_id)
    }

    fn insert(&mut self, id: CellName, name: SiteName, is_closed: bool) {
        let folded = name.folded();
        if let Some((former, _)) = self.sites.insert(id.clone(), (name, is_closed))
            && let Some(ids) = self.by_name.get_mut(&former.folded())
        {
            ids.remove(&id);
        }
        self.by_name.entry(folded).or_default().insert(id);
    }
}

/// Each item is a site's id, its name, and whether it is closed.
impl FromIterator<(CellName, SiteName, bool)> for SiteNames {
    fn from_iter<I: IntoIterator<Item = (CellName, SiteName, bool)>>(sites: I) -> Self {
        let mut names = Self::default();
        for (id, name, is_closed) in sites {
            names.insert(id, name, is_closed);
        }
        names
    }
}

fn as_labels(ids: &[CellName]) -> String {
    let labels: Vec<String> = ids.iter().map(|id| format!("{}={id}", CellName::LABEL)).collect();
    labels.join(" or ")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn name(text: &str) -> SiteName {
        text.parse().unwrap()
    }

    fn names(sites: &[(&str, &str, bool)]) -> SiteNames {
        sites.iter().map(|(id, text, closed)| (id.parse().unwrap(), name(text), *closed)).collect()
    }

    #[test]
    fn a_renamed_site_is_found_by_its_new_name_and_by_its_id() {
        let mut names = names(&[("north", "north", false)]);
        names.set(&"north".parse().unwrap(), &name("Old Town")).unwrap();
        names.set(&"north".parse().unwrap(), &name("Harbour")).unwrap();

        assert_eq!(names.find(&name("harbour")).unwrap().as_str(), "north");
        assert_eq!(names.find(&name("north")).unwrap().as_str(), "north");
        assert_eq!(names.find(&name("Old Town")), Err(NameError::Unknown(name("Old Town"))));
    }

    #[test]
    fn the_name_or_id_of_another_open_site_is_refused() {
        let mut names = names(&[("north", "Harbour", false), ("south", "south", false)]);
        let south = "south".parse().unwrap();
        assert!(matches!(names.set(&south, &name("HARBOUR")), Err(NameError::InUse { .. })));
        assert!(matches!(names.set(&south, &name("North")), Err(NameError::IsId { .. })));
        assert_eq!(names.name(&south), Some(&name("south")));
    }

    #[test]
    fn a_new_site_takes_the_name_of_a_closed_one_but_not_its_id() {
        let mut names = names(&[("north", "north", true)]);
        assert_eq!(names.find(&name("north")).unwrap().as_str(), "north");

        let (id, is_new) = names.find_or_add(&name("north")).unwrap();
        assert_eq!((id.as_str(), is_new), ("north-v2", true));
        assert_eq!(names.find_or_add(&name("North")).unwrap(), (id, false));
    }

    #[test]
    fn a_name_that_two_sides_of_a_partition_gave_away_finds_neither_site() {
        let names = names(&[("north", "Harbour", false), ("south", "harbour", false)]);
        let error = names.find(&name("Harbour")).unwrap_err().to_string();
        assert!(error.contains("cell=north or cell=south"), "{error}");
    }

    proptest! {
        #[test]
        fn every_open_site_is_found_by_its_name_and_id_after_any_changes(
            steps in prop::collection::vec((0..3u8, 0..8usize, "(a|A|ä|b|7)(-v2)?"), 0..40),
        ) {
            let mut names = SiteNames::default();
            let mut ids: Vec<CellName> = Vec::new();
            for (action, place, text) in steps {
                match (action, ids.get(place).cloned()) {
                    (0, Some(id)) => _ = names.set(&id, &name(&text)),
                    (1, Some(id)) => names.insert(id.clone(), names.name(&id).unwrap().clone(), true),
                    _ => {
                        let (id, is_new) = names.find_or_add(&name(&text)).unwrap();
                        prop_assert_eq!(is_new, !ids.contains(&id));
                        prop_assert!(!names.is_closed(&id));
                        ids.extend(is_new.then_some(id));
                    }
                }
                for id in ids.iter().filter(|id| !names.is_closed(id)) {
                    prop_assert_eq!(names.find(names.name(id).unwrap()), Ok(id));
                    prop_assert_eq!(names.find(&id.into()), Ok(id));
                }
            }
        }
    }
}
