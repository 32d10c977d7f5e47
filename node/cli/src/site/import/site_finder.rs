//! Finds the site that a row names, and keeps an import from adding a second one for the same shop.

use std::collections::BTreeMap;

use wattle_contracts::id::{CellName, IdError, SiteName};
use wattle_mesh_core::roster::{NameError, SiteNames};
use wattle_node_api::{RosterSiteInfo, SitesReply};

use crate::site::roster::quoted;
use crate::site::sheet::{Row, SITE_COLUMN, cell};
use crate::site::values::{NotHeld, check_is_held};

/// The usual names of a row of sums.
const TOTALS: [&str; 7] = ["total", "totals", "totale", "grand total", "sum", "summe", "gesamt"];

/// The sites of the mesh, and those of the rows so far.
pub(super) struct SiteFinder<'a> {
    names: SiteNames,
    existing: BTreeMap<&'a CellName, &'a RosterSiteInfo>,
    /// The sites whose names are numbers, by the number without leading zeros.
    numbered: BTreeMap<String, Vec<(CellName, SiteName)>>,
    /// The row in which each site was found.
    rows: BTreeMap<CellName, usize>,
}

/// The site of a row.
pub(super) struct Found {
    pub(super) id: CellName,
    pub(super) name: SiteName,
    pub(super) is_new: bool,
    /// The reason why the row was taken for this site, if its name differs.
    pub(super) note: Option<String>,
}

/// The reason why a row has no site.
#[derive(Debug, thiserror::Error)]
pub(super) enum RowError {
    #[error("the column `{SITE_COLUMN}` is empty")]
    Empty,
    #[error("duplicate site: `{name}` is in row {first} already")]
    Duplicate { name: SiteName, first: usize },
    #[error("the site `{0}` is closed: delete the row, {advice}", advice = or_add(.0))]
    Closed(SiteName),
    #[error(
        "`{name}` differs from the site `{other}` only in leading zeros: write the name exactly, {}",
        or_add(.name)
    )]
    OtherZeros { name: SiteName, other: SiteName },
    #[error(
        "`{name}` may be the site `{other}` without its leading zeros: give that site a row too, or \
         write the id of the one that you mean, {id} or {other_id}"
    )]
    LostZeros { name: SiteName, id: CellName, other: SiteName, other_id: CellName },
    #[error("`{0}` looks like a row of sums: delete it, {advice}", advice = or_add(.0))]
    Total(SiteName),
    #[error("the name `{name}` {damage}")]
    Damaged { name: SiteName, damage: &'static str },
    #[error(
        "`{name}` may be a former name or another spelling of the site `{other}`: write that name, {}",
        or_add(.name)
    )]
    FormerName { name: SiteName, other: SiteName },
    #[error(transparent)]
    Invalid(#[from] IdError),
    #[error(transparent)]
    Name(#[from] NameError),
    #[error(transparent)]
    NotHeld(#[from] NotHeld),
}

impl<'a> SiteFinder<'a> {
    pub(super) fn new(roster: &'a SitesReply) -> Self {
        let mut finder = Self {
            names: roster.names(),
            existing: roster.sites.iter().map(|site| (&site.id, site)).collect(),
            numbered: BTreeMap::new(),
            rows: BTreeMap::new(),
        };
        for site in &roster.sites {
            finder.index_number(&site.id, &site.name);
        }
        finder
    }

    /// The site of the next row, or the reason why it has none.
    pub(super) fn find(&mut self, row: &Row) -> Result<Found, RowError> {
        if row.site.is_empty() {
            return Err(RowError::Empty);
        }
        let name: SiteName = row.site.parse()?;

        let (id, note) = match self.names.find(&name).cloned() {
            Ok(id) => (id, None),
            Err(NameError::Unknown(_)) => match self.with_more_zeros(&name)? {
                Some((id, full)) => {
                    (id, Some(format!("`{name}` is taken for `{full}`, with its leading zeros")))
                }
                None => (self.add(&name)?, None),
            },
            Err(error) => return Err(error.into()),
        };

        let name = self.names.name(&id).cloned().unwrap_or(name);
        if let Some(first) = self.rows.get(&id) {
            return Err(RowError::Duplicate { name, first: *first });
        }
        self.rows.insert(id.clone(), row.number);

        let existing = self.existing.get(&id);
        if let Some(site) = existing {
            if site.closed_at.is_some() {
                return Err(match self.with_more_zeros(&name) {
                    Ok(Some((_, other))) => RowError::OtherZeros { name, other },
                    _ => RowError::Closed(name),
                });
            }
            check_is_held(site)?;
        }
        Ok(Found { is_new: existing.is_none(), id, name, note })
    }

    /// The numbers of those `rows` that name one site exactly, and may have lost the zeros of another. Call it after
    /// all were [found](Self::find): a site with a row of its own is not the one that they mean.
    pub(super) fn ambiguous_rows(&self, rows: &[Row]) -> Vec<(usize, RowError)> {
        let ambiguous = |row: &Row| {
            let same = self.numbered.get(cell::without_zeros(&row.site)?)?;
            let (id, name) = same.iter().find(|(id, _)| self.rows.get(id) == Some(&row.number))?;
            let (other_id, other) = same.iter().find(|(id, full)| {
                cell::has_lost_zeros(&row.site, full.as_str())
                    && !self.names.is_closed(id)
                    && !self.rows.contains_key(id)
            })?;
            let why = RowError::LostZeros {
                name: name.clone(),
                id: id.clone(),
                other: other.clone(),
                other_id: other_id.clone(),
            };
            Some((row.number, why))
        };
        rows.iter().filter_map(ambiguous).collect()
    }

    /// The only site whose name is the number `name` with more leading zeros, which spreadsheets drop.
    fn with_more_zeros(&self, name: &SiteName) -> Result<Option<(CellName, SiteName)>, RowError> {
        let same = cell::without_zeros(name.as_str()).and_then(|number| self.numbered.get(number));
        // As with names, open sites take precedence over closed ones.
        let (closed, open): (Vec<_>, Vec<_>) =
            same.into_iter().flatten().partition(|(id, _)| self.names.is_closed(id));
        match (if open.is_empty() { closed } else { open }).as_slice() {
            [] => Ok(None),
            [(id, full)] if cell::has_lost_zeros(name.as_str(), full.as_str()) => {
                Ok(Some((id.clone(), full.clone())))
            }
            [(_, other), ..] => {
                Err(RowError::OtherZeros { name: name.clone(), other: other.clone() })
            }
        }
    }

    /// The id of a new site, unless `name` more likely means something else.
    fn add(&mut self, name: &SiteName) -> Result<CellName, RowError> {
        if TOTALS.contains(&name.folded().trim_end_matches(':')) {
            return Err(RowError::Total(name.clone()));
        }
        if let Some(damage) = cell::damage(name.as_str()) {
            return Err(RowError::Damaged { name: name.clone(), damage });
        }
        // A renamed site has kept the id that it got for its first name.
        if let Some(site) = self.existing.get(&name.preferred_id()) {
            return Err(RowError::FormerName { name: name.clone(), other: site.name.clone() });
        }

        let (id, _) = self.names.find_or_add(name)?;
        self.index_number(&id, name);
        Ok(id)
    }

    fn index_number(&mut self, id: &CellName, name: &SiteName) {
        if let Some(number) = cell::without_zeros(name.as_str()) {
            self.numbered.entry(number.into()).or_default().push((id.clone(), name.clone()));
        }
    }
}

fn or_add(name: &SiteName) -> String {
    format!("or, if it is a new site, add it first: wattle site add {} --yes", quoted(name))
}
