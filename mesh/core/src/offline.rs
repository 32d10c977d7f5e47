//! The cells that are declared offline. Each exchanges [bundles](crate::bundles) with one connected cell.
//!
//! An offline site may also dial the hubs, and is *in port* while it reaches one. Records, files, messages and the changes
//! of stores then use the line. The air gap stays for everything that is placed or elected: the line may end at any
//! moment, and neither side must then lack a component or a replica.

mod apps;

use std::collections::BTreeMap;

use wattle_contracts::id::{CellName, Labels, NodeId, SiteName};
use wattle_contracts::record::{OfflineSite, Record, SiteLine, Summary};
use wattle_contracts::trust::UnixMillis;

use crate::cells::listing;
use crate::roster::{SiteTitles, quoted};
pub use apps::OfflinePilot;
pub(crate) use apps::is_confined_to;

/// The declared offline sites, by cell.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OfflineSites {
    offline: BTreeMap<CellName, OfflineSite>,
    /// The connected sites that may use bundles while their line is down.
    online: BTreeMap<CellName, OfflineSite>,
}

/// The reason why a cell can't be declared offline.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OfflineSiteError {
    /// The cell is its own counterpart.
    #[error("{0} can't exchange bundles with itself: name the connected site with --via")]
    OwnVia(SiteName),
    /// The counterpart is offline too.
    #[error("{0} is an offline site itself: name a connected site with --via")]
    OfflineVia(SiteName),
    /// Another site depends on the cell.
    #[error(
        "{cell} exchanges the bundles of the offline site {site}, so it must stay connected: first \
         assign {site} to another site (wattle bundle offline {} --via SITE)",
        quoted(.site)
    )]
    Serves {
        /// The cell.
        cell: SiteName,
        /// The other site.
        site: SiteName,
    },
    /// The counterpart names the cell as its own.
    #[error(
        "{cell} exchanges the bundles of {site}, and not the other way round: run this at {cell}, for {site}"
    )]
    Mutual {
        /// The cell.
        cell: SiteName,
        /// Its counterpart.
        site: SiteName,
    },
    /// The list of addresses is too long.
    #[error(
        "a site dials at most {} addresses: give fewer with --join",
        OfflineSite::MAX_ADDRESSES
    )]
    TooManyAddresses,
}

impl OfflineSites {
    /// The sites that `records` declare.
    pub fn of<'a>(records: impl IntoIterator<Item = &'a Record>) -> Self {
        records.into_iter().filter_map(OfflineSite::offline_or_online).collect()
    }

    /// Adds the site that `record` declares, if any.
    pub fn add(&mut self, record: &Record) {
        self.extend(OfflineSite::offline_or_online(record));
    }

    /// Whether no site is offline.
    pub fn is_empty(&self) -> bool {
        self.offline.is_empty()
    }

    /// The sites with their declarations.
    pub fn iter(&self) -> impl Iterator<Item = (&CellName, &OfflineSite)> {
        self.offline.iter()
    }

    /// The declaration of `cell`, if it is offline.
    pub fn get(&self, cell: &CellName) -> Option<&OfflineSite> {
        self.offline.get(cell)
    }

    /// The declaration of `cell`, if it exchanges bundles: as an offline site, or while its line is down.
    pub fn offline_or_online(&self, cell: &CellName) -> Option<&OfflineSite> {
        self.offline.get(cell).or_else(|| self.online.get(cell))
    }

    /// Whether `cell` is offline.
    pub fn contains(&self, cell: &CellName) -> bool {
        self.offline.contains_key(cell)
    }

    /// The offline site of a node with `labels`, if it is in one.
    pub fn site_of(&self, labels: &Labels) -> Option<&CellName> {
        let cell = labels.get(CellName::LABEL).map_or(CellName::DEFAULT, String::as_str);
        self.offline.keys().find(|site| site.as_str() == cell)
    }

    /// Whether an air gap lies between two cells.
    pub fn separates(&self, one: &CellName, other: &CellName) -> bool {
        one != other && (self.contains(one) || self.contains(other))
    }

    /// Whether two cells may use a line. Two offline sites never do.
    pub fn may_connect(&self, one: &CellName, other: &CellName) -> bool {
        match (self.get(one), self.get(other)) {
            (None, None) => true,
            (Some(site), None) | (None, Some(site)) => site.line == SiteLine::Sometimes,
            (Some(_), Some(_)) => one == other,
        }
    }

    /// Whether `cell` must not dial any other.
    pub fn is_silent(&self, cell: &CellName) -> bool {
        self.get(cell).is_some_and(|site| site.line.is_never())
    }

    /// Whether `cell` is either end of an exchange of bundles.
    pub fn exchanges_bundles(&self, cell: &CellName) -> bool {
        self.offline.iter().chain(&self.online).any(|(site, it)| site == cell || it.via == *cell)
    }

    /// Whether `cell` exchanges the bundles of any offline site.
    pub fn is_via(&self, cell: &CellName) -> bool {
        self.offline.values().any(|site| site.via == *cell)
    }

    /// Whether the node `me` is all of the offline site `cell`, by the site's `summary` and its invitations. Such a node
    /// has nobody to look for, and sends nothing.
    pub fn is_lone_node(
        &self,
        (me, cell): (NodeId, &CellName),
        summary: Option<&Summary>,
        wall: UnixMillis,
    ) -> bool {
        let Some(OfflineSite { invitations, .. }) = self.get(cell) else { return false };
        let uses: u64 = invitations.iter().map(|one| u64::from(one.uses)).sum();
        let may_grow = uses > 1 && invitations.iter().any(|one| wall <= one.expires);
        let listed = summary.map(|summary| listing::entries(summary, wall)).unwrap_or_default();
        !may_grow && listed.iter().all(|(member, _)| member.node == me)
    }

    /// Checks that `cell` may be declared as `site`. Sites form a star around connected cells.
    pub fn check(
        &self,
        cell: &CellName,
        site: &OfflineSite,
        titles: &SiteTitles,
    ) -> Result<(), OfflineSiteError> {
        if site.via == *cell {
            return Err(OfflineSiteError::OwnVia(titles.of(cell)));
        }
        if self.contains(&site.via) {
            return Err(OfflineSiteError::OfflineVia(titles.of(&site.via)));
        }
        if site.addresses.len() > OfflineSite::MAX_ADDRESSES {
            return Err(OfflineSiteError::TooManyAddresses);
        }
        if self.online.get(&site.via).is_some_and(|other| other.via == *cell) {
            return Err(OfflineSiteError::Mutual {
                cell: titles.of(cell),
                site: titles.of(&site.via),
            });
        }

        match self.iter().find(|(_, other)| other.via == *cell && !site.is_online()) {
            Some((other, _)) => {
                Err(OfflineSiteError::Serves { cell: titles.of(cell), site: titles.of(other) })
            }
            None => Ok(()),
        }
    }
}

impl FromIterator<(CellName, OfflineSite)> for OfflineSites {
    fn from_iter<I: IntoIterator<Item = (CellName, OfflineSite)>>(sites: I) -> Self {
        let mut all = Self::default();
        all.extend(sites);
        all
    }
}

impl Extend<(CellName, OfflineSite)> for OfflineSites {
    fn extend<I: IntoIterator<Item = (CellName, OfflineSite)>>(&mut self, sites: I) {
        for (cell, site) in sites {
            let kind = if site.is_online() { &mut self.online } else { &mut self.offline };
            kind.insert(cell, site);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offline_sites_form_a_star_around_connected_cells() {
        let cell = |name: &str| name.parse::<CellName>().unwrap();
        let sites: OfflineSites =
            [(cell("ship"), OfflineSite::new(cell("hq")))].into_iter().collect();
        let name = |text: &str| text.parse::<SiteName>().unwrap();
        let titles = SiteTitles::from_iter([(cell("ship"), name("North Star"))]);
        let check = |site, via| sites.check(&cell(site), &OfflineSite::new(cell(via)), &titles);
        assert_eq!((check("rig", "hq"), check("ship", "port")), (Ok(()), Ok(())));
        assert_eq!(check("rig", "rig"), Err(OfflineSiteError::OwnVia(name("rig"))));
        assert_eq!(check("rig", "ship"), Err(OfflineSiteError::OfflineVia(name("North Star"))));
        let serves = OfflineSiteError::Serves { cell: name("hq"), site: name("North Star") };
        assert!(serves.to_string().contains("wattle bundle offline 'North Star' --via"));
        assert_eq!(check("hq", "port"), Err(serves));
    }

    #[test]
    fn only_a_dialling_site_and_a_connected_one_may_use_a_line_across_a_gap() {
        let cell = |name: &str| name.parse::<CellName>().unwrap();
        let site = |name, line| (cell(name), OfflineSite { line, ..OfflineSite::new(cell("hq")) });
        let sites = OfflineSites::from_iter([
            site("vault", SiteLine::Never),
            site("ship", SiteLine::Sometimes),
            site("ferry", SiteLine::Sometimes),
            site("north", SiteLine::Always),
        ]);
        let relation = |one, other| {
            (sites.separates(&cell(one), &cell(other)), sites.may_connect(&cell(one), &cell(other)))
        };

        assert_eq!(relation("hq", "vault"), (true, false));
        assert_eq!(relation("hq", "ship"), (true, true));
        assert_eq!(relation("ship", "ferry"), (true, false));
        assert_eq!(relation("hq", "north"), (false, true));
        assert!(sites.exchanges_bundles(&cell("north")));
        let mutual = OfflineSiteError::Mutual {
            cell: "hq".parse().unwrap(),
            site: "north".parse().unwrap(),
        };
        let reversed = OfflineSite::new(cell("north"));
        assert_eq!(sites.check(&cell("hq"), &reversed, &SiteTitles::default()), Err(mutual));
    }
}
