//! Fault tolerance: the machines that may fail, and the effect of losing the others, or the line of a site.

mod summary;

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::id::{AppName, CellName, ComponentId, Digest};
use wattle_contracts::record::App;
use wattle_mesh_core::deployment::{Deployment, ObservedNode};
use wattle_mesh_core::fault_tolerance::{
    FaultTolerance, Need, PartitionAnalysis, PartitionEffects, SideEffects, SiteNeed,
};
use wattle_mesh_core::health::list;
use wattle_mesh_net::NodeStatus;
use wattle_node_api::{CutInfo, CutSideInfo, FailureInfo, Loss, SurviveReply};

use self::summary::{dependence, missing, summary};
use super::MeshSnapshot;

/// A question about fault tolerance that names something unknown.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum SurvivalError {
    /// The app is not declared.
    #[error("no app `{0}` is declared in this mesh")]
    NoSuchApp(AppName),
    /// No known node is at the site.
    #[error("no node that this one knows has {site}; see: wattle node ls")]
    NoSuchSite {
        /// The site, as `LABEL=VALUE`.
        site: String,
    },
}

impl MeshSnapshot<'_> {
    /// The fault tolerance of the app `only`, or of all apps. `cut` is the label and the name of a site whose line is
    /// analysed instead of those of all cells.
    pub fn describe_survival(
        &self,
        only: Option<&AppName>,
        cut: Option<(&str, &str)>,
    ) -> Result<SurviveReply, SurvivalError> {
        if let Some(app) = only.filter(|app| self.desired.app(app).is_none()) {
            return Err(SurvivalError::NoSuchApp(app.clone()));
        }
        self.with_deployment(|deployment| self.survival(deployment, only, cut))
    }

    fn survival(
        &self,
        deployment: &Deployment<'_>,
        only: Option<&AppName>,
        cut: Option<(&str, &str)>,
    ) -> Result<SurviveReply, SurvivalError> {
        let is_asked = |app: &&App| only.is_none_or(|name| app.name == *name);
        let apps: Vec<&App> = deployment.apps().iter().filter(is_asked).collect();
        let holds = |node: &ObservedNode<'_>, id: &ComponentId, digest: Digest| {
            // For nodes in other cells, only the running components are known.
            let is_far = || self.view.node(node.id).is_some_and(|node| node.from_summary);
            node.runs.artifacts.contains(&digest)
                || (node.runs.components.contains_key(id) && is_far())
        };
        let tolerance = FaultTolerance::new(deployment, &apps, &holds);
        let cuts = match cut {
            Some((label, name)) => {
                // A site that has no contact is analysed as it was last seen.
                let is_up = |node: &ObservedNode<'_>| {
                    node.is_alive() || !deployment.has_contact(node.cell_site())
                };
                let analysis = PartitionAnalysis::new(deployment, &holds, is_up);
                let is_inside = |node: &&ObservedNode<'_>| {
                    node.labels.get(label).is_some_and(|value| value == name)
                        || (label == CellName::LABEL && node.cell.as_str() == name)
                };
                let site: Vec<_> = deployment.nodes().filter(is_inside).collect();
                if site.is_empty() {
                    return Err(SurvivalError::NoSuchSite { site: format!("{label}={name}") });
                }
                vec![cut_info((analysis.cut(&site, only), vec![name.into()]))]
            }
            None if apps.is_empty() => Vec::new(),
            None => {
                let cells = deployment.cells().filter(|cell| deployment.has_contact(*cell));
                let cells: Vec<_> = cells.collect();
                let mut alike = BTreeMap::<_, Vec<String>>::new();
                if cells.len() > 1 {
                    let analysis = PartitionAnalysis::new(deployment, &holds, |n| n.is_alive());
                    for cell in cells {
                        let effects = analysis.cut(deployment.nodes_at(cell), only);
                        alike.entry(effects).or_default().push(cell.name.into());
                    }
                }
                alike.into_iter().map(cut_info).collect()
            }
        };
        let (names, machines) = (self.names(), self.view.alive().count());
        let summary = if apps.is_empty() {
            "No app is declared: nothing depends on a machine".into()
        } else {
            let down = self.already_down(deployment, &apps);
            let down = down.or_else(|| tolerance.missing.first().map(|(need, _)| missing(need)));
            let offline =
                deployment.nodes().filter(|node| node.is_up_offline && !node.is_alive()).count();
            summary(&tolerance, down, machines + offline, &names, self.desired.site_titles())
        };
        let single = tolerance.single.iter().map(|(node, needs)| (vec![*node], needs));
        let pairs = tolerance.pairs.iter().map(|((one, other), needs)| (vec![*one, *other], needs));
        let failures = single.chain(pairs).map(|(nodes, needs)| FailureInfo {
            breaks: losses(
                needs,
                if nodes.len() == 1 { "on that machine" } else { "on those two" },
            ),
            nodes,
        });
        Ok(SurviveReply {
            summary,
            machines,
            missing: tolerance.missing.iter().map(|need| loss(need, missing(&need.0))).collect(),
            failures: failures.collect(),
            cuts,
            names,
        })
    }

    /// A clause about the apps that don't serve everywhere or, without any, about the unreachable machines.
    fn already_down<'a>(&self, deployment: &Deployment<'a>, apps: &[&'a App]) -> Option<String> {
        let all = apps.iter().map(|app| (&app.name, self.assess(deployment, app)));
        let mut down: Vec<_> = all.filter(|(_, one)| !one.state().is_fine()).collect();
        down.sort_by_key(|(_, health)| health.state());
        if let Some(((app, worst), others)) = down.split_first() {
            let more = match others.len() {
                0 => String::new(),
                _ => format!(" (see `wattle app ls` for {} more)", others.len()),
            };
            return Some(format!("{app} {}{more}", worst.summary(self.desired.site_titles())));
        }
        let lost = deployment.nodes().filter(|n| !n.is_alive() && n.status != NodeStatus::Left);
        let lost = lost.filter(|node| !node.is_offline);
        let lost: Vec<String> = lost.map(ObservedNode::display_name).collect();
        (!lost.is_empty()).then(|| format!("{} can't be reached", list(&lost)))
    }
}

fn losses(needs: &BTreeSet<SiteNeed<'_>>, there: &str) -> Vec<Loss> {
    needs.iter().map(|need| loss(need, dependence(&need.0, there))).collect()
}

fn loss((need, site): &SiteNeed<'_>, why: String) -> Loss {
    let (kind, of) = match need {
        Need::Store(id) => ("store", id.to_string()),
        Need::Quorum(id) => ("quorum", id.to_string()),
        Need::Component(id) => ("component", id.to_string()),
        Need::Files(id) => ("files", id.to_string()),
        Need::Provider(id) => ("provider", id.to_string()),
        Need::Http(app) => ("http", app.to_string()),
    };
    Loss { kind: kind.into(), of, site: site.map(|site| site.name.into()), why }
}

fn cut_info((effects, sites): (PartitionEffects, Vec<String>)) -> CutInfo {
    let side = |SideEffects { goes_on, stops, out_of_reach, waiting }| {
        let mut subjects = BTreeMap::<_, Vec<String>>::new();
        for (subject, subscriber) in waiting {
            subjects.entry(subscriber).or_default().push(subject);
        }
        CutSideInfo {
            goes_on: goes_on.into_iter().collect(),
            stops,
            out_of_reach: out_of_reach.into_iter().collect(),
            waiting: subjects,
        }
    };
    CutInfo { sites, inside: side(effects.inside), outside: side(effects.outside) }
}
