//! `wattle site ls`.

use anyhow::Result;
use clap::Args;
use wattle_mesh_core::roster::SiteNames;
use wattle_node_api::{MemberStatus, RosterSiteInfo, SitesReply};

use super::confirm::claims;
use super::roster::fetch_roster;
use crate::NodeArgs;
use crate::output::{print, print_json, table};

/// The remark of a node that lacks the details of other sites.
pub(super) const PARTIAL: &str = "this node has details only of its own site and the central ones; for the other sites, run this \
     command at a central site, such as the office";

#[derive(Args)]
pub(crate) struct Ls {
    #[command(flatten)]
    node: NodeArgs,
}

impl Ls {
    pub(super) async fn run(self) -> Result<()> {
        let roster = fetch_roster(&self.node.client()?).await?;
        if self.node.json { print_json(&roster) } else { print(&describe(&roster)) }
    }
}

fn describe(roster: &SitesReply) -> String {
    let mut sites: Vec<&RosterSiteInfo> = roster.sites.iter().collect();
    sites.sort_by_cached_key(|site| (site.closed_at.is_some(), site.name.folded()));
    let names = roster.names();
    let rows: Vec<[String; 5]> = sites.into_iter().map(|site| row(site, &names)).collect();

    let partial = if roster.partial { format!("\n{PARTIAL}\n") } else { String::new() };
    table(["SITE", "ID", "STATE", "MACHINES", "NOTE"], &rows) + &partial
}

fn row(site: &RosterSiteInfo, names: &SiteNames) -> [String; 5] {
    let count = site.members.len();
    let has = |status: MemberStatus| {
        site.members.iter().filter(|member| member.status.as_ref() == Some(&status)).count()
    };
    let is_unseen = site.members.iter().all(|member| member.status.is_none());
    let machines = if is_unseen || has(MemberStatus::Offline) == count {
        count.to_string()
    } else {
        format!("{} of {count} alive", has(MemberStatus::Alive))
    };

    let has_claims = site.members.iter().any(|member| !claims(member).is_empty());
    // Two sides of a partition can give one name to two sites.
    let is_ambiguous = site.closed_at.is_none() && names.find(&site.name).is_err();
    let remarks = [
        (is_ambiguous, "name used twice: rename one by its id"),
        (site.is_closing_due, "handed over: repeat `wattle site close`"),
        (site.offline, "exchanges bundles"),
        (has_claims, "claimed labels"),
    ];
    let remarks: Vec<&str> =
        remarks.into_iter().filter_map(|(applies, text)| applies.then_some(text)).collect();

    [site.name.to_string(), site.id.to_string(), site.state.clone(), machines, remarks.join(", ")]
}
