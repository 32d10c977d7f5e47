//! The bytes on a site's line and disks, for `wattle site show`.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use anyhow::Result;
use indicatif::{DecimalBytes, HumanDuration};
use serde::Serialize;
use wattle_contracts::id::{AppName, ComponentId, NodeId};
use wattle_mesh_core::sites::cost::{DAY, MIN_PERIOD, per_day};
use wattle_node_api::{
    AppsReply, COST_QUESTION, CostPart, MemberStatus, NodeCost, NodesReply, RosterSiteInfo,
};

use super::roster::member_name;
use crate::NodeArgs;
use crate::output::{shown, table};
use crate::questions::{Asker, Gathered, first_few, status_target};

/// Timeout for the responses, on a local network.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The cost of a site: the sum over those of its nodes that are not `missing`.
#[derive(Serialize)]
pub(super) struct SiteCost {
    basis: Basis,
    line_bytes: Option<u64>,
    disk_bytes: Option<u64>,
    parts: Vec<CostPart>,
    /// The measurements of the nodes in the sum, as they are.
    nodes: BTreeMap<NodeId, NodeCost>,
    /// The reason for each other member.
    missing: BTreeMap<NodeId, String>,
}

/// The meaning of a site's figures.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Basis {
    /// Bytes a day, measured over a day.
    Day,
    /// Bytes a day, from a shorter time.
    Extrapolated,
    /// Bytes since each node started, which is too short a time for a daily figure.
    SinceStart,
}

impl SiteCost {
    /// Asks the members of `site` that can respond.
    pub(super) async fn fetch(args: &NodeArgs, site: &RosterSiteInfo) -> Self {
        let mut asked = Vec::new();
        let mut missing = BTreeMap::new();
        for member in &site.members {
            match &member.status {
                Some(MemberStatus::Alive | MemberStatus::Suspect) => asked.push(member.id),
                Some(status) => _ = missing.insert(member.id, format!("its status is `{status}`")),
                None => _ = missing.insert(member.id, "this node does not know it".into()),
            }
        }

        // The rest of `site show` needs fewer rights, so it must not fail with this.
        match ask(args, &asked).await {
            Ok(Gathered { lines, failed, .. }) => {
                missing.extend(failed);
                Self::sum(lines.into_iter().collect(), missing)
            }
            Err(error) => {
                missing.extend(asked.into_iter().map(|node| (node, format!("{error:#}"))));
                Self::sum(BTreeMap::new(), missing)
            }
        }
    }

    fn sum(mut nodes: BTreeMap<NodeId, NodeCost>, mut missing: BTreeMap<NodeId, String>) -> Self {
        nodes.retain(|node, _| !missing.contains_key(node));
        let is_new = |cost: &NodeCost| cost.seconds < MIN_PERIOD.as_secs();
        let basis = if nodes.values().all(is_new) {
            Basis::SinceStart
        } else {
            let new = nodes.extract_if(.., |_, cost| is_new(cost));
            missing.extend(new.map(|(node, _)| (node, "it has run for less than an hour".into())));
            let is_day = nodes.values().all(|cost| cost.seconds >= DAY.as_secs());
            if is_day { Basis::Day } else { Basis::Extrapolated }
        };

        // A sum without one node's disk would look whole.
        let all_parts = || nodes.values().flat_map(|cost| &cost.parts);
        let is_disk_counted = all_parts().all(|part| part.disk_bytes.is_some());
        let mut sums: BTreeMap<(Option<AppName>, Option<ComponentId>), [u64; 2]> = BTreeMap::new();
        for cost in nodes.values() {
            let figure = |bytes| per_day(bytes, Duration::from_secs(cost.seconds)).unwrap_or(bytes);
            for part in &cost.parts {
                let [line, disk] = sums.entry((part.app.clone(), part.store.clone())).or_default();
                *line = line.saturating_add(figure(part.line_bytes));
                *disk = disk.saturating_add(figure(part.disk_bytes.unwrap_or(0)));
            }
        }
        let parts = sums.into_iter().map(|((app, store), [line_bytes, disk])| CostPart {
            app,
            store,
            line_bytes,
            disk_bytes: is_disk_counted.then_some(disk),
        });
        let parts: Vec<_> = parts.collect();

        let [line_bytes, disk_bytes] = if nodes.is_empty() { [None; 2] } else { total(&parts) };
        Self { basis, line_bytes, disk_bytes, parts, nodes, missing }
    }

    /// The table and its notes; nothing for a site without members.
    pub(super) fn describe(&self, site: &RosterSiteInfo) -> String {
        let mut text = String::new();
        if let Some(seconds) = self.nodes.values().map(|cost| cost.seconds).min() {
            let _ = writeln!(text, "\n{}{}", self.table(), self.basis.describe(seconds));
        } else if !self.missing.is_empty() {
            text.push('\n');
        }

        let mut reasons: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for member in &site.members {
            if let Some(why) = self.missing.get(&member.id) {
                reasons.entry(why).or_default().push(member_name(member));
            }
        }
        for (why, names) in reasons {
            let _ = writeln!(text, "the cost of {} is missing: {}", first_few(names), shown(why));
        }
        text
    }

    /// Each app, followed by its parts. Sizes are decimal, as on a phone bill.
    fn table(&self) -> String {
        let row = |name: String, parts: &[CostPart]| {
            let size = |bytes| DecimalBytes(bytes).to_string();
            let [line, disk] = total(parts).map(|bytes| bytes.map_or("unknown".into(), size));
            [name, line, disk]
        };
        let mut apps: Vec<_> = self.parts.chunk_by(|one, next| one.app == next.app).collect();
        apps.sort_by_key(|parts| (parts.iter().any(|it| it.app.is_none()), Reverse(total(parts))));

        let mut rows = Vec::new();
        for parts in apps {
            let Some(app) = parts.first().and_then(|part| part.app.as_ref()) else {
                rows.push(row("Wattle and packet headers".into(), parts));
                continue;
            };
            rows.push(row(app.to_string(), parts));
            for part in parts {
                let name = match &part.store {
                    Some(store) => format!("  store {}", store.name),
                    None => "  calls and messages".into(),
                };
                rows.push(row(name, std::slice::from_ref(part)));
            }
        }

        let name = match self.missing.len() {
            0 => "total".into(),
            missing => format!("{} of {} nodes", self.nodes.len(), self.nodes.len() + missing),
        };
        rows.push(row(name, &self.parts));
        match self.basis {
            Basis::SinceStart => table(["USED BY", "LINE", "DISKS"], &rows),
            _ => table(["USED BY", "LINE PER DAY", "DISKS PER DAY"], &rows),
        }
    }
}

impl Basis {
    /// `seconds` is the shortest time over which a node has measured.
    fn describe(self, seconds: u64) -> String {
        let time = HumanDuration(Duration::from_secs(seconds));
        match self {
            Self::Day => "measured over the last day".into(),
            Self::Extrapolated => format!("extrapolated from the {time} since a node started"),
            Self::SinceStart => format!(
                "bytes since each node started, the last one {time} ago; figures per day need an hour"
            ),
        }
    }
}

async fn ask(args: &NodeArgs, members: &[NodeId]) -> Result<Gathered<NodeCost>> {
    let client = args.client()?;
    let nodes: NodesReply = client.get("/v1/nodes").await?;
    let apps: AppsReply = client.get("/v1/apps").await?;
    let asker = Asker::new(args, &nodes)?;

    let about = status_target(&apps)?;
    let questions = members.iter().map(|node| asker.question(*node, &about, COST_QUESTION, &()));
    Ok(asker.gather(questions.collect::<Result<_, _>>()?, ANSWER_TIMEOUT).await)
}

/// The bytes of `parts` on the line and on the disks.
fn total(parts: &[CostPart]) -> [Option<u64>; 2] {
    let sum = |bytes: fn(&CostPart) -> Option<u64>| {
        parts.iter().try_fold(0_u64, |sum, part| Some(sum.saturating_add(bytes(part)?)))
    };
    [sum(|part| Some(part.line_bytes)), sum(|part| part.disk_bytes)]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The sum of nodes that have each measured 1,000 bytes on the line over these minutes.
    fn site(minutes: &[u64], disk_bytes: [Option<u64>; 2]) -> SiteCost {
        let nodes = minutes.iter().zip(disk_bytes).zip(0..).map(|((minutes, disk_bytes), id)| {
            let part = CostPart { app: None, store: None, line_bytes: 1000, disk_bytes };
            (NodeId::from_bytes([id; 32]), NodeCost { seconds: minutes * 60, parts: vec![part] })
        });
        SiteCost::sum(nodes.collect(), BTreeMap::new())
    }

    #[test]
    fn each_node_is_scaled_to_a_day_once_it_has_run_for_an_hour() {
        for (minutes, basis, line, missing) in [
            (vec![], Basis::SinceStart, None, 0),
            (vec![5, 59], Basis::SinceStart, Some(2000), 0),
            (vec![60, 1440], Basis::Extrapolated, Some(25_000), 0),
            (vec![1440, 1500], Basis::Day, Some(1960), 0),
            (vec![5, 1440], Basis::Day, Some(1000), 1),
        ] {
            let cost = site(&minutes, [Some(0); 2]);
            assert_eq!((cost.basis, cost.line_bytes, cost.missing.len()), (basis, line, missing));
        }
        assert!(site(&[5, 1440], [Some(0); 2]).table().contains("1 of 2 nodes"));
    }

    #[test]
    fn a_disk_that_is_not_counted_makes_the_sum_unknown() {
        let cost = site(&[1440, 1440], [Some(7), None]);
        assert_eq!((cost.line_bytes, cost.disk_bytes), (Some(2000), None));
        assert!(cost.table().contains("unknown"));
    }
}
