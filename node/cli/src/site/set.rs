//! `wattle site set` and `wattle site unset`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use anyhow::{Result, ensure};
use clap::Args;
use serde_json::json;
use wattle_contracts::id::{ConfigName, IdError};
use wattle_node_api::{ClientError, RosterSiteInfo, SiteChange, SiteChanges, ValuesChange};

use super::roster::{NamedSite, fetch_roster, quoted};
use super::sheet::SITE_COLUMN;
use super::values::{KnownValues, check_is_held};
use crate::NodeArgs;
use crate::output::{notes, print_outcome};

/// Maximum number of attempts, while other commands change the same site.
const MAX_ATTEMPTS: usize = 32;

#[derive(Args)]
pub(crate) struct Set {
    /// The site: its name, or its id.
    site: NamedSite,
    /// The values. The site keeps its others.
    #[arg(value_name = "NAME=VALUE", required = true, value_parser = assignment)]
    values: Vec<(ConfigName, String)>,
    /// Accept values that no app declares yet.
    #[arg(long)]
    allow_unknown: bool,
    #[command(flatten)]
    node: NodeArgs,
}

#[derive(Args)]
pub(crate) struct Unset {
    /// The site: its name, or its id.
    site: NamedSite,
    /// The names of the values.
    #[arg(value_name = "NAME", required = true)]
    names: Vec<ConfigName>,
    #[command(flatten)]
    node: NodeArgs,
}

/// New values for one site. `None` removes a value.
struct Edit {
    site: NamedSite,
    values: BTreeMap<ConfigName, Option<String>>,
    allow_unknown: bool,
}

/// An argument that is not `NAME=VALUE`.
#[derive(Debug, thiserror::Error)]
enum AssignmentError {
    #[error("expected NAME=VALUE, such as tax=19")]
    NoValue,
    #[error("no value may be called `{0}`: an export has the site's name there")]
    Reserved(String),
    #[error(transparent)]
    Name(#[from] IdError),
}

impl Set {
    pub(super) async fn run(self) -> Result<()> {
        let mut values = BTreeMap::new();
        for (name, value) in self.values {
            ensure!(!values.contains_key(&name), "the value `{name}` is given twice");
            values.insert(name, Some(value));
        }
        Edit { site: self.site, values, allow_unknown: self.allow_unknown }.run(&self.node).await
    }
}

impl Unset {
    pub(super) async fn run(self) -> Result<()> {
        let values = self.names.into_iter().map(|name| (name, None)).collect();
        Edit { site: self.site, values, allow_unknown: false }.run(&self.node).await
    }
}

impl Edit {
    async fn run(self, node: &NodeArgs) -> Result<()> {
        let client = node.client()?;
        let roster = fetch_roster(&client).await?;
        let site = self.site.find_open(&roster)?;
        check_is_held(site)?;

        let mut known = KnownValues::fetch(&client).await?;
        let mut attempts = 1;
        loop {
            let current = known.of(&site.id);
            let values = self.apply(site, &known)?;
            let overwritten = known.overwritten(site).into_iter().map(|one| one.name);
            let confirms: BTreeSet<_> =
                overwritten.filter(|name| self.values.contains_key(name)).collect();
            if values == current && confirms.is_empty() {
                return self.report(site, &known, None, node.json);
            }

            let change = ValuesChange { confirms, ..known.change(&site.id, values) };
            let replaces = change.replaces;
            let change =
                SiteChange { id: site.id.clone(), is_new: false, name: None, values: Some(change) };
            let changes = SiteChanges {
                sites: vec![change],
                allow_unknown: self.allow_unknown,
                is_complete: false,
            };
            let error = match known.submit(&client, &roster, &changes).await {
                Ok(reply) => return self.report(site, &known, Some(&reply.notes), node.json),
                Err(error @ ClientError::Refused(_)) if attempts < MAX_ATTEMPTS => error,
                Err(error) => return Err(error.into()),
            };

            // If another command came first, this edit is applied to its result.
            known = KnownValues::fetch(&client).await?;
            if known.0.sites.get(&site.id).map(|stored| stored.version) == replaces {
                return Err(error.into());
            }
            attempts += 1;
        }
    }

    /// The values of `site` after this edit.
    fn apply(
        &self,
        site: &RosterSiteInfo,
        known: &KnownValues,
    ) -> Result<BTreeMap<ConfigName, String>> {
        let mut values = known.of(&site.id);
        for (name, value) in &self.values {
            match value {
                Some(value) => _ = values.insert(name.clone(), value.clone()),
                // A misspelt name must not look like success.
                None => ensure!(
                    values.remove(name).is_some()
                        || known.0.declared.contains(name)
                        || known.overwritten(site).iter().any(|one| one.name == *name),
                    "the site `{}` has no value `{name}`, and no app declares one, so nothing was \
                     changed; see: wattle site show {}",
                    site.name,
                    quoted(&site.name)
                ),
            }
        }
        Ok(values)
    }

    /// Prints the outcome. `said` has the node's notes, unless there was nothing to change.
    fn report(
        &self,
        site: &RosterSiteInfo,
        known: &KnownValues,
        said: Option<&[String]>,
        is_json: bool,
    ) -> Result<()> {
        let mut text = String::new();
        if let Some(said) = said {
            for (name, value) in &self.values {
                let _ = match value {
                    Some(value) => writeln!(text, "set {name}={value} for {}", site.name),
                    None => writeln!(text, "unset {name} for {}", site.name),
                };
            }
            text += &notes(said);
            text += &self.next_step(site, known);
        } else {
            let _ = writeln!(text, "the values of {} are unchanged", site.name);
        }

        let outcome = json!({
            "id": site.id,
            "name": site.name,
            "changed": said.is_some(),
            "notes": said.unwrap_or_default(),
        });
        print_outcome(is_json, &outcome, &text)
    }

    /// How the change reaches `site`, since the command does not wait for that.
    fn next_step(&self, site: &RosterSiteInfo, known: &KnownValues) -> String {
        if site.members.is_empty() {
            return "the site has no machine yet; its first one starts with these values\n".into();
        }

        let flags = format!(" --site {}", quoted(&site.name));
        let way =
            if site.offline { "the site gets it with its next bundle or contact\n" } else { "" };
        way.to_owned() + &known.rollout_advice(self.values.keys(), &flags)
    }
}

fn assignment(text: &str) -> Result<(ConfigName, String), AssignmentError> {
    let (name, value) = text.split_once('=').ok_or(AssignmentError::NoValue)?;
    if name.eq_ignore_ascii_case(SITE_COLUMN) {
        return Err(AssignmentError::Reserved(name.into()));
    }
    Ok((name.parse()?, value.to_owned()))
}
