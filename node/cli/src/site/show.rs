//! `wattle site show`.

use std::fmt::Write as _;

use anyhow::Result;
use clap::Args;
use serde::Serialize;
use wattle_node_api::{
    AppsReply, Client, MemberInfo, RosterSiteInfo, SiteUpdateInfo, SiteUpdateState,
};

use super::confirm::claims;
use super::cost::SiteCost;
use super::ls::PARTIAL;
use super::roster::{NamedSite, fetch_roster, member_name, quoted};
use super::values::KnownValues;
use crate::NodeArgs;
use crate::output::{labels, print, print_json, rfc3339, shown, table};

#[derive(Args)]
pub(crate) struct Show {
    /// The site: its name, or its id. A closed site whose name is in use again is cell=ID.
    site: NamedSite,
    #[command(flatten)]
    node: NodeArgs,
}

/// The output of `--json`.
#[derive(Serialize)]
struct ShownSite<'a> {
    #[serde(flatten)]
    site: &'a RosterSiteInfo,
    cost: SiteCost,
}

impl Show {
    pub(super) async fn run(self) -> Result<()> {
        let client = self.node.client()?;
        let roster = fetch_roster(&client).await?;
        let site = self.site.find(&roster)?;
        let cost = SiteCost::fetch(&self.node, site).await;
        if self.node.json {
            return print_json(&ShownSite { site, cost });
        }

        let mut text = describe(site, &values_in_force(&client, site).await?);
        text += &cost.describe(site);
        if roster.partial && site.members.iter().any(|member| member.status.is_none()) {
            let _ = writeln!(text, "\n{PARTIAL}");
        }
        print(&text)
    }
}

/// A line for each value of `site` whose change was undone, or that an app does not run in its current state.
async fn values_in_force(client: &Client, site: &RosterSiteInfo) -> Result<String> {
    let mut text = String::new();
    let known = KnownValues::fetch(client).await?;
    let Some(stored) = known.0.sites.get(&site.id) else { return Ok(text) };

    for one in known.overwritten(site) {
        let _ = writeln!(text, "warning: {}; {}", one.text, shown(&one.remedy));
    }

    let reply: AppsReply = client.get("/v1/apps").await?;
    for app in &reply.apps {
        let all = app.update.iter().flat_map(|update| &update.sites).flat_map(|all| &all.sites);
        for here in all.filter(|one| one.name.as_deref() == Some(site.id.as_str())) {
            for (name, since) in &here.earlier_values {
                let earlier = match stored.record.state(name, *since) {
                    Some(Some(value)) => format!("with {name}={}", shown(value)),
                    Some(None) => format!("without a `{name}` of this site"),
                    None => format!("with an earlier `{name}`"),
                };
                let _ =
                    writeln!(text, "note: {} still runs {earlier}; {}", app.name, prospect(here));
            }
        }
    }
    Ok(text)
}

/// The next step of the values that are not in force at a site.
fn prospect(site: &SiteUpdateInfo) -> String {
    match &site.switch {
        Some(switch) => format!("the site {}", switch.text),
        None if site.state == SiteUpdateState::ValuesRolledBack => {
            "the change was rolled back; see: wattle status".into()
        }
        None => "see: wattle status".into(),
    }
}

/// `in_force` follows the table of values.
fn describe(site: &RosterSiteInfo, in_force: &str) -> String {
    let since = site.closed_at.map(|at| format!(" since {}", rfc3339(at))).unwrap_or_default();
    let bundles = if site.offline { ", exchanges bundles" } else { "" };
    let mut text = format!("{} (id {}): {}{since}{bundles}\n", site.name, site.id, site.state);
    if site.is_closing_due {
        let id = NamedSite::Id(site.id.clone());
        let _ = writeln!(text, "it has handed everything over; to finish: wattle site close {id}");
    }

    let values = site.values.iter().flatten();
    let values: Vec<_> = values.map(|(name, value)| [name.to_string(), shown(value)]).collect();
    if !values.is_empty() {
        let _ = write!(text, "\n{}", table(["NAME", "VALUE"], &values));
    }
    text += in_force;

    if !site.members.is_empty() {
        let mut rows: Vec<[String; 5]> = site.members.iter().map(row).collect();
        rows.sort();
        let _ = write!(text, "\n{}", table(["NODE", "ID", "STATUS", "LABELS", "CLAIMED"], &rows));
    } else if site.closed_at.is_none() {
        let name = quoted(&site.name);
        let _ = writeln!(text, "\nit has no machine; to invite one: wattle site add {name}");
    }

    if site.members.iter().any(|member| !claims(member).is_empty()) {
        let _ = writeln!(
            text,
            "\nonly the node itself states a claimed label; if they are right: wattle site confirm {}",
            quoted(&site.name)
        );
    }
    text
}

fn row(member: &MemberInfo) -> [String; 5] {
    let status = match (&member.status, member.last_contact) {
        (Some(status), Some(at)) => format!("{status} (no contact since {})", rfc3339(at)),
        (Some(status), None) => status.to_string(),
        (None, _) => "unknown".into(),
    };
    [member_name(member), member.id.short(), status, labels(&member.labels), labels(claims(member))]
}
