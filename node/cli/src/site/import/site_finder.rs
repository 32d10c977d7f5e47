//! Finds the site that a row names, and keeps an import from adding a second one for the same shop.

use std::collections::BTreeMap;

use wattle_contracts::id::{CellName, SiteName};
use wattle_mesh_core::roster::{NameError, SiteNames};
use wattle_node_api::{RosterSiteInfo, SitesReply};

use crate::site::roster::quoted;
use crate::site::sheet::{Row, SITE_COLUMN, cell};
use crate::site::values::check_is_held;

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
    pub(super) fn find(&mut self, row: &Row) -> Result<Found, String> {
        if row.site.is_empty() {
            return Err(format!("the column `{SITE_COLUMN}` is empty"));
        }
        let name: SiteName = row.site.parse().map_err(|error| format!("{error}"))?;

        let (id, note) = match self.names.find(&name).cloned() {
            Ok(id) => (id, None),
            Err(NameError::Unknown(_)) => match self.with_more_zeros(&name)? {
                Some((id, full)) => {
                    (id, Some(format!("`{name}` is taken for `{full}`, with its leading zeros")))
                }
                None => (self.add(&name)?, None),
            },
            Err(error) => return Err(error.to_string()),
        };

        let name = self.names.name(&id).cloned().unwrap_or(name);
        if let Some(first) = self.rows.get(&id) {
            return Err(format!("duplicate site: `{name}` is in row {first} already"));
        }
        self.rows.insert(id.clone(), row.number);

        let existing = self.existing.get(&id);
        if let Some(site) = existing {
            if site.closed_at.is_some() {
                return Err(format!(
                    "the site `{name}` is closed: delete the row, {}",
                    or_add(&name)
                ));
            }
            check_is_held(site).map_err(|error| error.to_string())?;
        }
        Ok(Found { is_new: existing.is_none(), id, name, note })
    }

    /// The only site whose name is the number `name` with more leading zeros, which spreadsheets drop.
    fn with_more_zeros(&self, name: &SiteName) -> Result<Option<(CellName, SiteName)>, String> {
        let same = cell::without_zeros(name.as_str()).and_then(|number| self.numbered.get(number));
        // As with names, open sites take precedence over closed ones.
        let (closed, open): (Vec<_>, Vec<_>) =
            same.into_iter().flatten().partition(|(id, _)| self.names.is_closed(id));
        match (if open.is_empty() { closed } else { open }).as_slice() {
            [] => Ok(None),
            [(id, full)] if cell::has_lost_zeros(name.as_str(), full.as_str()) => {
                Ok(Some((id.clone(), full.clone())))
            }
            [(_, other), ..] => Err(format!(
                "`{name}` differs from the site `{other}` only in leading zeros: write the name \
                 exactly, {}",
                or_add(name)
            )),
        }
    }

    /// The id of a new site, unless `name` more likely means something else.
    fn add(&mut self, name: &SiteName) -> Result<CellName, String> {
        if TOTALS.contains(&name.folded().trim_end_matches(':')) {
            return Err(format!("`{name}` looks like a row of sums: delete it, {}", or_add(name)));
        }
        if let Some(damage) = cell::damage(name.as_str()) {
            return Err(format!("the name `{name}` {damage}"));
        }
        // A renamed site has kept the id that it got for its first name.
        if let Some(site) = self.existing.get(&name.preferred_id()) {
            return Err(format!(
                "`{name}` may be a former name or another spelling of the site `{}`: write that \
                 name, {}",
                site.name,
                or_add(name)
            ));
        }

        let (id, _) = self.names.find_or_add(name).map_err(|error| error.to_string())?;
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
    format!("or, if it is a new site, add it first: wattle site add {}", quoted(name))
}
