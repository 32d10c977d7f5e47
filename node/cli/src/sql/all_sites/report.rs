//! Joins the results of all sites, and accounts for each site.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use wattle_node_api::SqlCell;
use wattle_node_local::timestamp;

use super::sites::{SkipReason, Skipped};
use super::{Outcome, Site};
use crate::output::{print_json, shown};
use crate::sql::print_text;
use crate::sql::results::{self, StatementResult};
use crate::status::sites::ago;
use crate::store::office_copy::marked;

/// The name of the added column.
const SITE_COLUMN: &str = "site";

/// Prints the rows on standard output, and the remarks on standard error. Fails if a site is missing.
pub(super) fn print(
    mut sites: Vec<Site>,
    skipped: &[Skipped],
    is_json: bool,
    is_csv: bool,
) -> Result<()> {
    sites.sort_by(|one, other| one.name.cmp(&other.name));
    reject_other_columns(&mut sites);

    let total = sites.len();
    let missing = sites.iter().filter(|site| site.outcome.failure().is_some()).count();
    let remarks = remarks(&sites, skipped);
    let accounts: Vec<Value> = sites.iter().map(account).collect();
    let joined = join(sites);

    if is_json {
        let mut outcome = results::json(&joined);
        if let Some(keys) = outcome.as_object_mut() {
            keys.insert("sites".into(), accounts.into());
            keys.insert("not_asked".into(), json!(skipped));
        }
        print_json(&outcome)?;
    } else if missing < total {
        print_text(&joined, is_csv)?;
    }

    for remark in remarks {
        eprintln!("wattle: {}", shown(&remark));
    }
    ensure!(missing == 0, "the result lacks {missing} of {total} sites");
    Ok(())
}

/// Fails the sites whose columns differ from those of most sites, as before a migration.
fn reject_other_columns(sites: &mut [Site]) {
    let columns_of = |site: &Site| -> Option<Vec<Vec<String>>> {
        Some(site.outcome.results()?.iter().map(|result| result.columns.clone()).collect())
    };
    let mut counts = BTreeMap::<_, usize>::new();
    for columns in sites.iter().filter_map(columns_of) {
        *counts.entry(columns).or_default() += 1;
    }
    let Some((usual, _)) = counts.into_iter().max_by_key(|(_, count)| *count) else { return };

    let written =
        |all: &[Vec<String>]| all.iter().map(|one| one.join(", ")).collect::<Vec<_>>().join("; ");
    for site in sites {
        if let Some(own) = columns_of(site).filter(|own| *own != usual) {
            site.outcome = Outcome::Failed(format!(
                "the columns are ({}) instead of ({}): select columns that all sites have, by name",
                written(&own),
                written(&usual)
            ));
        }
    }
}

/// One result for each statement, with the rows of all sites.
fn join(sites: Vec<Site>) -> Vec<StatementResult> {
    let mut joined: Vec<StatementResult> = Vec::new();
    for Site { name, outcome, .. } in sites {
        let (Outcome::Answered(results) | Outcome::Copied { results, .. }) = outcome else {
            continue;
        };
        for (place, mut result) in results.into_iter().enumerate() {
            for row in &mut result.rows {
                row.insert(0, SqlCell::Text(name.clone()));
            }
            if !result.columns.is_empty() {
                let mut heading = SITE_COLUMN.to_owned();
                while result.columns.iter().any(|own| own.eq_ignore_ascii_case(&heading)) {
                    heading.insert(0, '_');
                }
                result.columns.insert(0, heading);
            }
            match joined.get_mut(place) {
                Some(all) => all.rows.append(&mut result.rows),
                None => joined.push(result),
            }
        }
    }
    joined
}

/// The entry of a site in JSON.
fn account(site: &Site) -> Value {
    let (state, why, copy) = match &site.outcome {
        Outcome::Answered(_) => ("answered", None, None),
        Outcome::Copied { copy, why, .. } => ("copy", Some(why.as_str()), Some(&**copy)),
        other => ("missing", other.failure(), None),
    };
    marked(json!({ "site": site.name, "id": site.id.value, "state": state, "why": why }), copy)
}

/// The lines that name every site whose current data is not in the result.
fn remarks(sites: &[Site], skipped: &[Skipped]) -> Vec<String> {
    let mut lines = Vec::new();
    for (reason, words) in [(SkipReason::Closed, "closed"), (SkipReason::NoMachines, "no machines")]
    {
        let names: Vec<&str> =
            skipped.iter().filter(|site| site.why == reason).map(|site| &*site.name).collect();
        if !names.is_empty() {
            lines.push(format!("not asked ({words}): {}", names.join(", ")));
        }
    }

    let mut missing: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for Site { name, outcome, .. } in sites {
        if let Outcome::Copied { copy, why, .. } = outcome {
            let age = ago(copy.taken_ms, timestamp::now().0);
            // Without its remedy, which is for a site that is lost.
            let why = why.split("; ").next().unwrap_or_default();
            lines.push(format!("{name}: from the office's copy, taken {age} ({why})"));
        } else if let Some(why) = outcome.failure() {
            missing.entry(why).or_default().push(name);
        }
    }
    lines
        .extend(missing.iter().map(|(why, names)| format!("missing: {}: {why}", names.join(", "))));
    lines
}
