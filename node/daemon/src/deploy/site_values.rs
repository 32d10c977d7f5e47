//! Checks new values of sites against the declared apps, and against the record that they replace.

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::id::{AppName, CellName, ConfigName, Labels};
use wattle_contracts::record::{App, ProviderKind, Record, SiteRecord as _, SiteValues, Version};
use wattle_mesh_core::roster::Roster;
use wattle_mesh_core::sites::{ValueProblem, check_values, declared_values, lacking_values};
use wattle_mesh_net::RecordSnapshot;
use wattle_node_api::{SiteChanges, SiteValuesReply, StoredValues};
use wattle_node_backends::check_setting;
use wattle_node_base::change_error::ChangeError;

use super::Deployer;

/// Maximum size of the values of one site, in bytes of JSON. Their history needs room in the same record.
const MAX_VALUES_BYTES: usize = 24 * 1024;

/// Maximum number of values of one site.
const MAX_VALUES: usize = 256;

/// The check of the values in one request.
pub(super) struct ValuesCheck<'a> {
    request: &'a SiteChanges,
    apps: Vec<&'a App>,
    /// The labels of the members of each site.
    members: BTreeMap<CellName, BTreeSet<Labels>>,
}

/// The result for one site.
#[derive(Default)]
pub(super) struct Findings {
    /// The reasons to refuse the values.
    pub(super) refusals: Vec<String>,
    /// The problems that the site had before, and still has.
    pub(super) remaining: Vec<String>,
}

/// The reason why a file of sites could not hold a value.
#[derive(Debug, thiserror::Error)]
enum FormError {
    #[error("`{0}` is the site's name: change it with wattle site rename")]
    SiteName(ConfigName),
    #[error("the value `{0}` is empty: remove it with wattle site unset")]
    Empty(ConfigName),
    #[error("the value `{0}` contains a line break or another control character")]
    ControlCharacter(ConfigName),
}

impl<'a> ValuesCheck<'a> {
    pub(super) fn new(
        request: &'a SiteChanges,
        records: &'a RecordSnapshot,
        roster: &Roster,
    ) -> Self {
        let mut members: BTreeMap<CellName, BTreeSet<Labels>> = BTreeMap::new();
        for (_, member) in roster.members() {
            members.entry(member.site()).or_default().insert(member.labels());
        }
        Self { request, apps: records.iter().filter_map(Record::app).collect(), members }
    }

    /// Judges the change of the values of `site`. An old problem does not block the repair of another.
    pub(super) fn judge(
        &self,
        site: &CellName,
        before: &BTreeMap<ConfigName, String>,
        after: &BTreeMap<ConfigName, String>,
    ) -> Findings {
        let is_changed = |name: &ConfigName| before.get(name) != after.get(name);
        let changed = after.iter().filter(|(name, _)| is_changed(name));
        let refusals = changed.filter_map(|(name, value)| check_form(name, value).err());
        let refusals = refusals.map(|why| why.to_string());
        let mut findings = Findings { refusals: refusals.collect(), remaining: Vec::new() };

        let bytes = serde_json::to_vec(after).map_or(usize::MAX, |json| json.len());
        if after.len() > MAX_VALUES || bytes > MAX_VALUES_BYTES {
            findings.refusals.push(format!(
                "a site may have at most {MAX_VALUES} values of {MAX_VALUES_BYTES} bytes in all"
            ));
        }
        if !findings.refusals.is_empty() {
            return findings;
        }

        for problem in check_values(self.apps.iter().copied(), after) {
            let is_new = is_changed(problem.name());
            match &problem {
                ValueProblem::Unknown(_) if is_new && !self.request.allow_unknown => {
                    findings.refusals.push(format!(
                        "{problem}; correct its name, or store it for a later app with --allow-unknown"
                    ));
                }
                ValueProblem::Unknown(_) => {}
                ValueProblem::Missing { name, .. } if !self.is_needed(site, name, after) => {}
                ValueProblem::Missing { .. } if self.request.is_complete => {
                    findings.refusals.push(problem.to_string());
                }
                _ if is_new => findings.refusals.push(problem.to_string()),
                _ => findings.remaining.push(problem.to_string()),
            }
        }
        for (name, value) in after.iter().filter(|(name, _)| is_changed(name)) {
            findings.refusals.extend(self.refused_setting(name, value));
        }
        findings
    }

    /// The reason why a backend refuses `value` for a setting that the site's value `name` fills, if one does.
    fn refused_setting(&self, name: &ConfigName, value: &str) -> Option<String> {
        for app in &self.apps {
            for (provider, spec) in &app.providers {
                let ProviderKind::Backend(backend) = &spec.kind else { continue };
                for (setting, _) in app.site.settings_of(provider).filter(|(_, of)| *of == name) {
                    if let Err(why) = check_setting(backend, setting, Some(value)) {
                        return Some(format!(
                            "the value `{name}` is invalid for {}/{provider}: {why}",
                            app.name
                        ));
                    }
                }
            }
        }
        None
    }

    /// Whether a machine of `site` needs the value `name`, as the office does not need the address of a shop's PLC. A
    /// site without machines may need any.
    fn is_needed(
        &self,
        site: &CellName,
        name: &ConfigName,
        values: &BTreeMap<ConfigName, String>,
    ) -> bool {
        let needs = |labels: &Labels| {
            let mut lacking = self.apps.iter().flat_map(|app| lacking_values(app, values, labels));
            lacking.any(|problem| problem.name() == name)
        };
        self.members.get(site).is_none_or(|members| members.iter().any(needs))
    }
}

impl Deployer {
    /// The records with values that this node holds, and the names that apps declare.
    pub(crate) fn stored_values(&self) -> Result<SiteValuesReply, ChangeError> {
        let mesh = self.state.mesh_started().map_err(|error| ChangeError::Node(error.message))?;
        let records = mesh.records();
        let sites = records.iter().filter_map(|record| {
            let id = SiteValues::site_of(&record.key)?;
            let stored = SiteValues::of(record).map(|(_, stored)| stored).unwrap_or_default();
            let overwritten = SiteValues::overwritten(record, records.lost(&record.key));
            Some((id, StoredValues { version: record.version, record: stored, overwritten }))
        });
        let declared = declared_values(records.iter().filter_map(Record::app));

        let mut readers: BTreeMap<ConfigName, BTreeSet<AppName>> = BTreeMap::new();
        for app in records.iter().filter_map(Record::app) {
            for one in &app.site.uses {
                readers.entry(one.value.clone()).or_default().insert(app.name.clone());
            }
        }
        Ok(SiteValuesReply { declared, readers, sites: sites.collect() })
    }

    /// Refuses while this node may have `what` as it was in its backup. A change would bring that back for all nodes.
    pub(super) fn check_is_current(&self, what: &str) -> Result<(), ChangeError> {
        if self.state.has_current_records() {
            return Ok(());
        }
        Err(ChangeError::Unknown(format!(
            "this node was restored from a backup, and may lack later changes of {what}, so \
             nothing was changed: run the command again once it has reached another node"
        )))
    }

    /// Accepts records that an operator has signed, unless the values of a site have changed since they were drafted.
    /// `replaces` has the version that each draft followed.
    pub(crate) async fn take_batch(
        &self,
        records: Vec<Record>,
        replaces: &[Option<Version>],
    ) -> Result<(), ChangeError> {
        let values = records.iter().zip(replaces);
        let values =
            values.filter_map(|(record, read)| Some((SiteValues::site_of(&record.key)?, *read)));
        let values: Vec<(CellName, Option<Version>)> = values.collect();
        let _one_by_one = if values.is_empty() { None } else { Some(self.declaring.lock().await) };

        let mesh = self.state.mesh_started().map_err(|error| ChangeError::Node(error.message))?;
        let current = mesh.records();
        for (site, read) in values {
            check_is_unchanged(&current, &site, read)?;
        }
        drop(current);
        self.take_all(records).await.map_err(|error| ChangeError::Node(error.to_string()))
    }
}

/// Refuses to replace other values of `site` than those that the client has `read`. One record has all values, so the
/// other change would be lost.
pub(super) fn check_is_unchanged(
    records: &RecordSnapshot,
    site: &CellName,
    read: Option<Version>,
) -> Result<(), ChangeError> {
    if records.get(&SiteValues::key(site)).map(|record| record.version) == read {
        return Ok(());
    }
    Err(ChangeError::Unknown(format!(
        "another command has just changed the values of the site {site}: run this one again"
    )))
}

/// Refuses a value that a file of sites could not hold.
fn check_form(name: &ConfigName, value: &str) -> Result<(), FormError> {
    if name.as_str() == SiteValues::NAME {
        Err(FormError::SiteName(name.clone()))
    } else if value.trim().is_empty() {
        Err(FormError::Empty(name.clone()))
    } else if value.contains(char::is_control) {
        Err(FormError::ControlCharacter(name.clone()))
    } else {
        Ok(())
    }
}
