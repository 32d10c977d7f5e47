//! Adds and renames sites, and sets their values.

use wattle_contracts::record::{RecordBody, RecordKey, Site, SiteRecord as _, SiteValues};
use wattle_mesh_core::roster::SiteNames;
use wattle_node_api::{SiteChange, SiteChanges, SiteProblem};
use wattle_node_base::change_error::{ChangeError, Notes};

use super::addressed::{check_open, first_name_record};
use super::site_values::{ValuesCheck, check_is_unchanged};
use super::{Deployer, Signer};

/// Maximum number of notes in a response.
const MAX_NOTES: usize = 20;

/// The outcome of checking changes to sites.
#[derive(Default)]
struct Checked {
    /// The records to write, unless there is a problem.
    records: Vec<(RecordKey, RecordBody)>,
    problems: Vec<SiteProblem>,
    notes: Notes,
}

impl Deployer {
    /// Checks all `changes` against the roster and the apps, and then writes them.
    pub(crate) async fn change_sites(
        &self,
        signer: &Signer,
        changes: &SiteChanges,
    ) -> Result<Notes, ChangeError> {
        let _one_by_one = self.declaring.lock().await;
        let Checked { records, problems, mut notes } = self.check_changes(changes).await?;
        if let Some(SiteProblem { why, .. }) = problems.first() {
            return Err(ChangeError::Invalid(format!("nothing was changed: {why}")));
        }

        self.put_all(signer, records)
            .await
            .map_err(|error| ChangeError::Node(error.to_string()))?;
        notes.truncate(MAX_NOTES);
        Ok(notes)
    }

    /// The values among `changes` that would be refused.
    pub(crate) async fn check_sites(
        &self,
        changes: &SiteChanges,
    ) -> Result<Vec<SiteProblem>, ChangeError> {
        Ok(self.check_changes(changes).await?.problems)
    }

    async fn check_changes(&self, changes: &SiteChanges) -> Result<Checked, ChangeError> {
        let mut values = changes.sites.iter().flat_map(|change| &change.values);
        if values.any(|change| !change.values.is_empty()) {
            self.check_addressed("the values of a site need").await?;
        }

        if changes.sites.iter().any(|change| change.values.is_some()) {
            self.check_is_current("the sites' values")?;
        }

        let mesh = self.state.mesh_started().map_err(|error| ChangeError::Node(error.message))?;
        let (roster, records) = (mesh.roster(), mesh.records());
        let mut names = roster.names();
        let check = ValuesCheck::new(changes, &records, &roster);
        let with_values = changes.sites.iter().filter(|change| change.values.is_some());
        self.check_holds(&names, with_values.map(|change| &change.id))?;

        let mut checked = Checked::default();
        for change in &changes.sites {
            let id = &change.id;
            checked.records.extend(name_record(&mut names, change)?);
            let Some(new) = &change.values else { continue };
            check_open(&names, id)?;
            check_is_unchanged(&records, id, new.replaces)?;

            let stored = records.get(&SiteValues::key(id)).and_then(SiteValues::of);
            let current = stored.map(|(_, current)| current).unwrap_or_default();
            if current.values != new.values || !new.confirms.is_empty() {
                checked
                    .records
                    .push((SiteValues::key(id), new.record_after(Some(&current)).to_body()));
            }

            let findings = check.judge(id, &current.values, &new.values);
            let name = names.name(id).map_or(id.as_str(), |name| name.as_str());
            let at_site = |why: String| format!("at the site `{name}`, {why}");
            let refusals = findings.refusals.into_iter().map(at_site);
            checked.problems.extend(refusals.map(|why| SiteProblem { id: id.clone(), why }));
            checked.notes.extend(findings.remaining.into_iter().map(at_site));
        }

        let has_name = checked.records.iter().any(|(key, _)| Site::site_of(key).is_some());
        let addressee = checked.records.iter().find_map(|(key, _)| key.addressee());
        if !has_name
            && let Some(site) = addressee
            && let Some(record) = first_name_record(&records, &names, &site)
        {
            checked.records.insert(0, record);
        }
        Ok(checked)
    }
}

/// Checks that the site of `change` exists unless it is new, and returns the record of its new name.
fn name_record(
    names: &mut SiteNames,
    change: &SiteChange,
) -> Result<Option<(RecordKey, RecordBody)>, ChangeError> {
    let id = &change.id;
    match names.name(id) {
        Some(name) if change.is_new => {
            return Err(ChangeError::Unknown(format!(
                "the site `{name}` has just taken the id {id}, so nothing was changed: run the \
                 command again"
            )));
        }
        None if !change.is_new => {
            let why = format!("no site has the id {id}; see: wattle site ls");
            return Err(ChangeError::NotThere(why));
        }
        _ => {}
    }

    let Some(name) = &change.name else { return Ok(None) };
    names.set(id, name).map_err(|why| ChangeError::Invalid(why.to_string()))?;
    Ok(Some((Site::key(id), Site { name: name.clone() }.to_body())))
}
