//! `wattle site show`.

use std::fmt::Write as _;

use anyhow::Result;
use clap::Args;
use wattle_node_api::{MemberInfo, RosterSiteInfo};

use super::ls::PARTIAL;
use super::roster::{NamedSite, fetch_roster, member_name, quoted};
use crate::NodeArgs;
use crate::output::{labels, print, print_json, rfc3339, shown, table};

#[derive(Args)]
pub(crate) struct Show {
    /// The site: its name, or its id. A closed site whose name is in use again is cell=ID.
    site: NamedSite,
    #[command(flatten)]
    node: NodeArgs,
}

impl Show {
    pub(super) async fn run(self) -> Result<()> {
        let roster = fetch_roster(&self.node.client()?).await?;
        let site = self.site.find(&roster)?;
        if self.node.json {
            return print_json(site);
        }

        let mut text = describe(site);
        if roster.partial && site.members.iter().any(|member| member.status.is_none()) {
            let _ = writeln!(text, "\n{PARTIAL}");
        }
        print(&text)
    }
}

fn describe(site: &RosterSiteInfo) -> String {
    let since = site.closed_at.map(|at| format!(" since {}", rfc3339(at))).unwrap_or_default();
    let bundles = if site.offline { ", exchanges bundles" } else { "" };
    let mut text = format!("{} (id {}): {}{since}{bundles}\n", site.name, site.id, site.state);

    let values = site.values.iter().flatten();
    let values: Vec<_> = values.map(|(name, value)| [name.to_string(), shown(value)]).collect();
    if !values.is_empty() {
        let _ = write!(text, "\n{}", table(["NAME", "VALUE"], &values));
    }

    if !site.members.is_empty() {
        let mut rows: Vec<[String; 5]> = site.members.iter().map(row).collect();
        rows.sort();
        let _ = write!(text, "\n{}", table(["NODE", "ID", "STATUS", "LABELS", "CLAIMED"], &rows));
    } else if site.closed_at.is_none() {
        let name = quoted(&site.name);
        let _ = writeln!(text, "\nit has no machine; to invite one: wattle site add {name}");
    }

    if site.members.iter().any(|member| !member.claimed.is_empty()) {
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
    [
        member_name(member),
        member.id.short(),
        status,
        labels(&member.labels),
        labels(&member.claimed),
    ]
}
