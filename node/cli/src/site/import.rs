//! `wattle site import`.

mod plan;
mod site_finder;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use clap::Args;
use serde_json::json;
use wattle_node_api::{SiteChanges, SiteCheckReply};

use self::plan::{Plan, PlannedSite, RowProblem};
use super::roster::{Consent, fetch_roster};
use super::sheet::Sheet;
use super::values::KnownValues;
use crate::NodeArgs;
use crate::output::{notes, print_outcome};

/// The largest file, in bytes.
const MAX_FILE: usize = 4 << 20;

/// Maximum number of problems that an error lists.
const MAX_LISTED_PROBLEMS: usize = 20;

#[derive(Args)]
pub(crate) struct Import {
    /// A CSV file with a row for each site: its name in the column `site`, and a column for each value.
    file: PathBuf,
    /// Accept columns that no app declares yet.
    #[arg(long)]
    allow_unknown: bool,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    node: NodeArgs,
}

impl Import {
    pub(super) async fn run(self) -> Result<()> {
        let sheet =
            read(&self.file).with_context(|| format!("can't read {}", self.file.display()))?;
        let client = self.node.client()?;
        let roster = fetch_roster(&client).await?;
        let known = KnownValues::fetch(&client).await?;

        let plan = Plan::new(&sheet, &roster, &known, self.allow_unknown);

        // The unchanged rows are checked too, since they may lack a required value.
        let refused: BTreeSet<usize> = plan.problems.iter().map(|problem| problem.row).collect();
        let readable = plan.sites.iter().filter(|site| !refused.contains(&site.row));
        let all = self.request(readable, &known);
        let checked: Result<SiteCheckReply, _> = client.post("/v1/sites/check", &all).await;

        let rows: BTreeMap<_, _> = plan.sites.iter().map(|site| (&site.id, site.row)).collect();
        let found = checked.iter().flat_map(|reply| &reply.problems).map(|problem| RowProblem {
            row: rows.get(&problem.id).copied().unwrap_or(sheet.heading_row),
            why: problem.why.clone(),
        });
        self.refuse(plan.problems.iter().cloned().chain(found).collect())?;
        checked?;

        let changed: Vec<&PlannedSite> = plan.sites.iter().filter(|it| it.is_changed()).collect();
        if changed.is_empty() {
            return self.report(&plan, &known, &plan.notes);
        }

        let differences: String = changed.iter().map(|site| site.difference() + "\n").collect();
        self.consent.ask(&(differences + &notes(&plan.notes)))?;
        let reply =
            known.submit(&client, &roster, &self.request(changed.into_iter(), &known)).await?;
        self.report(&plan, &known, &reply.notes)
    }

    fn request<'a>(
        &self,
        sites: impl Iterator<Item = &'a PlannedSite>,
        known: &KnownValues,
    ) -> SiteChanges {
        let sites = sites.map(|site| site.change(known)).collect();
        SiteChanges { sites, allow_unknown: self.allow_unknown, is_complete: true }
    }

    /// Fails if there are `problems`, and lists the first ones.
    fn refuse(&self, mut problems: Vec<RowProblem>) -> Result<()> {
        if problems.is_empty() {
            return Ok(());
        }

        problems.sort_by_key(|problem| problem.row);
        let listed = problems.iter().take(MAX_LISTED_PROBLEMS);
        let mut lines: Vec<String> =
            listed.map(|RowProblem { row, why }| format!("  row {row}: {why}")).collect();
        if problems.len() > lines.len() {
            lines.push(format!("  and {} more", problems.len() - lines.len()));
        }
        bail!("can't import {}, so nothing was changed:\n{}", self.file.display(), lines.join("\n"))
    }

    fn report(&self, plan: &Plan, known: &KnownValues, said: &[String]) -> Result<()> {
        let changed = plan.sites.iter().filter(|site| site.is_changed());
        let (added, changed): (Vec<_>, Vec<_>) = changed.partition(|site| site.is_new);
        let unchanged = plan.sites.len() - added.len() - changed.len();

        let mut text = format!(
            "sites: {} added, {} changed, {unchanged} unchanged\n{}",
            added.len(),
            changed.len(),
            notes(said)
        );
        if !added.is_empty() {
            text += "to invite the machines of a new site: wattle site add NAME --labels LABELS\n";
        }
        text += &known.rollout_advice(changed.iter().flat_map(|site| site.changed_values()), "");

        let entries = |sites: &[&PlannedSite]| -> Vec<serde_json::Value> {
            sites.iter().map(|site| json!({ "id": site.id, "name": site.name })).collect()
        };
        let outcome = json!({
            "added": entries(&added),
            "changed": entries(&changed),
            "unchanged": unchanged,
            "notes": said,
        });
        print_outcome(self.node.json, &outcome, &text)
    }
}

fn read(path: &Path) -> Result<Sheet> {
    Sheet::read(&wattle_node_local::input::read_file(path, MAX_FILE)?)
}
