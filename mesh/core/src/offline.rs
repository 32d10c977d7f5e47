//! The cells that are declared offline. Each exchanges [bundles](crate::bundles) with one connected cell, and has no
//! other contact with the mesh.

mod apps;

use std::collections::BTreeMap;

use wattle_contracts::id::{CellName, Labels, NodeId};
use wattle_contracts::record::{OfflineSite, Record, Summary};
use wattle_contracts::trust::UnixMillis;

use crate::cells::listing;
pub use apps::OfflinePilot;
pub(crate) use apps::is_confined_to;

/// The declared offline sites, by cell.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OfflineSites(BTreeMap<CellName, OfflineSite>);

/// The reason why a cell can't be declared offline.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OfflineSiteError {
    /// The cell is its own counterpart.
    #[error("{0} can't exchange bundles with itself: name the connected site with --via")]
    OwnVia(CellName),
    /// The counterpart is offline too.
    #[error("{0} is an offline site itself: name a connected site with --via")]
    OfflineVia(CellName),
    /// Another site depends on the cell.
    #[error(
        "{cell} exchanges the bundles of the offline site {site}, so it must stay connected: first \
         assign {site} to another site (wattle bundle offline {site} --via SITE)"
    )]
    Serves {
        /// The cell.
        cell: CellName,
        /// The other site.
        site: CellName,
    },
}

impl OfflineSites {
    /// The sites that `records` declare.
    pub fn of<'a>(records: impl IntoIterator<Item = &'a Record>) -> Self {
        Self(records.into_iter().filter_map(OfflineSite::of).collect())
    }

    /// Adds the site that `record` declares, if any.
    pub fn add(&mut self, record: &Record) {
        self.0.extend(OfflineSite::of(record));
    }

    /// Whether no site is declared.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The sites with their declarations.
    pub fn iter(&self) -> impl Iterator<Item = (&CellName, &OfflineSite)> {
        self.0.iter()
    }

    /// The declaration of `cell`, if it is offline.
    pub fn get(&self, cell: &CellName) -> Option<&OfflineSite> {
        self.0.get(cell)
    }

    /// Whether `cell` is offline.
    pub fn contains(&self, cell: &CellName) -> bool {
        self.0.contains_key(cell)
    }

    /// The offline site of a node with `labels`, if it is in one.
    pub fn site_of(&self, labels: &Labels) -> Option<&CellName> {
        let cell = labels.get(CellName::LABEL).map_or(CellName::DEFAULT, String::as_str);
        self.0.keys().find(|site| site.as_str() == cell)
    }

    /// Whether an air gap lies between two cells.
    pub fn separates(&self, one: &CellName, other: &CellName) -> bool {
        one != other && (self.contains(one) || self.contains(other))
    }

    /// Whether `cell` exchanges the bundles of any site.
    pub fn is_via(&self, cell: &CellName) -> bool {
        self.0.values().any(|site| site.via == *cell)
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
    pub fn check(&self, cell: &CellName, site: &OfflineSite) -> Result<(), OfflineSiteError> {
        if site.via == *cell {
            return Err(OfflineSiteError::OwnVia(cell.clone()));
        }
        if self.contains(&site.via) {
            return Err(OfflineSiteError::OfflineVia(site.via.clone()));
        }
        match self.iter().find(|(_, other)| other.via == *cell) {
            Some((other, _)) => {
                Err(OfflineSiteError::Serves { cell: cell.clone(), site: other.clone() })
            }
            None => Ok(()),
        }
    }
}

impl FromIterator<(CellName, OfflineSite)> for OfflineSites {
    fn from_iter<I: IntoIterator<Item = (CellName, OfflineSite)>>(sites: I) -> Self {
        Self(sites.into_iter().collect())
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
        let check = |site, via| sites.check(&cell(site), &OfflineSite::new(cell(via)));
        assert_eq!((check("rig", "hq"), check("ship", "port")), (Ok(()), Ok(())));
        assert_eq!(check("rig", "rig"), Err(OfflineSiteError::OwnVia(cell("rig"))));
        assert_eq!(check("rig", "ship"), Err(OfflineSiteError::OfflineVia(cell("ship"))));
        let serves = OfflineSiteError::Serves { cell: cell("hq"), site: cell("ship") };
        assert_eq!(check("hq", "port"), Err(serves));
    }
}
