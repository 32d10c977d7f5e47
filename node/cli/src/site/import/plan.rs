//! The difference between a file and the sites of the mesh.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use wattle_contracts::id::{CellName, ConfigName, IdError, SiteName};
use wattle_contracts::record::SiteValues;
use wattle_node_api::{SiteChange, SitesReply};

use super::site_finder::{Found, SiteFinder};
use crate::site::listed;
use crate::site::sheet::{Row, Sheet, cell};
use crate::site::values::KnownValues;

/// Maximum number of sites in one file.
const MAX_ROWS: usize = 10_000;

/// Maximum number of notes about single cells.
const MAX_NOTES: usize = 20;

/// The changes that a file asks for. They may be made only if there is no problem.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) sites: Vec<PlannedSite>,
    pub(super) problems: Vec<RowProblem>,
    /// The places where the file was not taken literally.
    pub(super) notes: Vec<String>,
}

/// The site of one row.
#[derive(Debug)]
pub(super) struct PlannedSite {
    pub(super) row: usize,
    pub(super) id: CellName,
    pub(super) name: SiteName,
    pub(super) is_new: bool,
    before: BTreeMap<ConfigName, String>,
    after: BTreeMap<ConfigName, String>,
}

/// A reason to refuse the file.
#[derive(Debug, Clone)]
pub(super) struct RowProblem {
    pub(super) row: usize,
    pub(super) why: String,
}

/// A heading that names no value.
#[derive(Debug, thiserror::Error)]
enum ColumnError {
    #[error("the column `{shown}` may be any of these values, so spell it as one of them: {names}")]
    Ambiguous { shown: String, names: String },
    #[error(
        "the column `{0}` is no value: a site's name belongs in the column `site`, and changes with \
         wattle site rename"
    )]
    SiteName(String),
    #[error(
        "unknown column `{shown}`: no app declares such a value in its [site] table (known: \
         {names}); correct or delete the column, or store it for a later app with --allow-unknown"
    )]
    Unknown { shown: String, names: String },
    #[error(transparent)]
    Invalid(#[from] IdError),
}

impl Plan {
    pub(super) fn new(
        sheet: &Sheet,
        roster: &SitesReply,
        known: &KnownValues,
        allow_unknown: bool,
    ) -> Self {
        let mut plan = Self::default();
        if sheet.is_windows_1252 {
            plan.notes.push("the file is not UTF-8, so it was read as Windows-1252".into());
        }
        if let Some(row) = sheet.rows.get(MAX_ROWS) {
            plan.refuse(row.number, format!("a file may have at most {MAX_ROWS} sites"));
        }
        let columns = plan.read_headings(sheet, known, allow_unknown);
        if !plan.problems.is_empty() {
            return plan;
        }

        let mut finder = SiteFinder::new(roster);
        for row in &sheet.rows {
            match finder.find(row) {
                Ok(found) => plan.add_row(row, found, &columns, known),
                Err(why) => plan.refuse(row.number, why),
            }
        }

        for (row, why) in finder.ambiguous_rows(&sheet.rows) {
            plan.refuse(row, why);
        }

        let more = plan.notes.len().saturating_sub(MAX_NOTES);
        plan.notes.truncate(MAX_NOTES);
        plan.notes.extend((more > 0).then(|| format!("and {more} more about other rows")));
        plan
    }

    /// The names of the values in the columns.
    fn read_headings(
        &mut self,
        sheet: &Sheet,
        known: &KnownValues,
        allow_unknown: bool,
    ) -> Vec<ConfigName> {
        let names = known.names();
        let mut columns = Vec::new();
        for heading in &sheet.headings {
            match column(heading, &names, allow_unknown) {
                Ok(name) if columns.contains(&name) => {
                    self.refuse(sheet.heading_row, format!("two columns are called `{name}`"));
                }
                Ok(name) => columns.push(name),
                Err(why) => self.refuse(sheet.heading_row, why),
            }
        }
        columns
    }

    fn add_row(&mut self, row: &Row, found: Found, columns: &[ConfigName], known: &KnownValues) {
        let Found { id, name, is_new, note } = found;
        self.notes.extend(note.map(|note| format!("row {}: {note}", row.number)));

        let before = known.of(&id);
        let mut after = before.clone();
        for (column, text) in columns.iter().zip(&row.cells) {
            let current = before.get(column).map_or("", |value| value.trim());
            if text == current {
                continue;
            }

            let shown = cell::excerpt(text);
            let with_point = cell::with_decimal_point(text);
            if cell::has_lost_zeros(text, current) || with_point.as_deref() == Some(current) {
                self.notes.push(format!(
                    "row {}: {column} stays {current}, which a spreadsheet saves as `{shown}`; to \
                     change it, use wattle site set",
                    row.number
                ));
            } else if let Some(damage) = cell::damage(text) {
                self.refuse(row.number, format!("the value `{shown}` of `{column}` {damage}"));
            } else if text.is_empty() {
                after.remove(column);
            } else {
                after.insert(column.clone(), text.clone());
                self.notes.extend(with_point.map(|number| {
                    format!(
                        "row {}: {column} gets the text `{shown}`; if the app reads a number, write \
                         {number}",
                        row.number
                    )
                }));
            }
        }
        self.sites.push(PlannedSite { row: row.number, id, name, is_new, before, after });
    }

    fn refuse(&mut self, row: usize, why: impl Display) {
        self.problems.push(RowProblem { row, why: why.to_string() });
    }
}

impl PlannedSite {
    pub(super) fn is_changed(&self) -> bool {
        self.is_new || self.before != self.after
    }

    /// The request for this change.
    pub(super) fn change(&self, known: &KnownValues) -> SiteChange {
        SiteChange {
            id: self.id.clone(),
            is_new: self.is_new,
            name: self.is_new.then(|| self.name.clone()),
            values: Some(known.change(&self.id, self.after.clone())),
        }
    }

    /// The names of the values that are set, changed or removed.
    pub(super) fn changed_values(&self) -> BTreeSet<&ConfigName> {
        let names = self.before.keys().chain(self.after.keys());
        names.filter(|name| self.before.get(*name) != self.after.get(*name)).collect()
    }

    /// The change in one line.
    pub(super) fn difference(&self) -> String {
        let describe = |name: &ConfigName| {
            let was = self.before.get(name).map(|old| format!(" (was {old})")).unwrap_or_default();
            match self.after.get(name) {
                Some(new) => format!("{name}={new}{was}"),
                None => format!("unset {name}{was}"),
            }
        };
        let values: Vec<String> = self.changed_values().into_iter().map(describe).collect();
        let verb = if self.is_new { "add" } else { "change" };
        let colon = if values.is_empty() { "" } else { ": " };
        format!("{verb} {}{colon}{}", self.name, values.join(", "))
    }
}

/// The name of the value in the column `heading`. People write `Tax rate` for `tax-rate`.
fn column(
    heading: &str,
    names: &BTreeSet<&ConfigName>,
    allow_unknown: bool,
) -> Result<ConfigName, ColumnError> {
    let letters = |text: &str| -> String {
        text.to_lowercase().chars().filter(|c| c.is_alphanumeric()).collect()
    };
    let exact = names.iter().find(|name| name.as_str() == heading);
    let similar = names.iter().filter(|name| letters(name.as_str()) == letters(heading));
    let similar: Vec<_> = similar.collect();
    let shown = cell::excerpt(heading);

    match (exact, similar.as_slice()) {
        (Some(name), _) | (None, &[name]) => Ok(ConfigName::clone(name)),
        (None, [_, _, ..]) => Err(ColumnError::Ambiguous {
            shown,
            names: listed(similar.iter().map(|name| name.as_str())),
        }),
        _ if heading.eq_ignore_ascii_case(SiteValues::NAME) => Err(ColumnError::SiteName(shown)),
        _ if allow_unknown => {
            let words: Vec<&str> = heading.split_whitespace().collect();
            Ok(words.join("-").to_lowercase().parse()?)
        }
        _ => Err(ColumnError::Unknown {
            shown,
            names: listed(names.iter().map(|name| name.as_str())),
        }),
    }
}
