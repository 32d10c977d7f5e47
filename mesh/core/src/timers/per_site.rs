//! The timers of per-site components.
//!
//! The labels of an unreachable node may be unknown after a restart. So each node of a site records the site with its
//! runs, also before it has run anything. Those records tell whose runs count, and of which nodes a majority is needed.

use std::collections::BTreeSet;

use wattle_contracts::id::{AppName, LabelCondition as _, Labels, NodeId};
use wattle_contracts::record::{App, TimerRuns, TimerSpec};

use super::{Output, TimerId, Timers};
use crate::live_nodes::LiveNodes;
use crate::sites::OwnSite;
use crate::time::Time;

/// The label of the site at which a timer of the localized `app` runs, if its component has an instance for each.
pub(super) fn site_of(app: &App, timer: &TimerSpec) -> Option<Labels> {
    let (label, value) = OwnSite::of_component(app.components.get(&timer.component)?).name()?;
    Some(Labels::from([(label.into(), value.into())]))
}

impl Timers {
    /// Notes the sites in a node's report.
    pub(super) fn record_sites(&mut self, by: NodeId, report: &TimerRuns) {
        if !report.sites.is_empty() {
            let nodes = self.recorded_sites.entry(report.app.clone()).or_default();
            nodes.insert(by, report.sites.clone());
        } else if let Some(nodes) = self.recorded_sites.get_mut(&report.app) {
            nodes.remove(&by);
        }
    }

    /// Whether the runs that `node` has recorded are not those of `site`. A run of this node from before the timer
    /// had sites still counts, since it may be in progress.
    pub(super) fn is_foreign(&self, app: &AppName, node: NodeId, site: &Labels) -> bool {
        let recorded = self.recorded_sites.get(app).and_then(|nodes| nodes.get(&node));
        recorded.map_or(node != self.me, |recorded| !site.matches(recorded))
    }

    /// Forgets the runs of other sites, which arrived before the timer's declaration.
    pub(super) fn drop_foreign_runs(&mut self, timer: &TimerId, site: &Labels) {
        if let Some(mut runs) = self.runs.remove(timer) {
            runs.retain(|node, _| !self.is_foreign(&timer.app, *node, site));
            self.runs.insert(timer.clone(), runs);
        }
    }

    /// The labels of this node that define the sites of an app's timers.
    pub(super) fn own_sites(&self, app: &AppName) -> Labels {
        let timers = self.timers.iter().filter(|(id, _)| id.app == *app);
        timers.filter_map(|(_, timer)| timer.site.clone()).flatten().collect()
    }

    /// Selects the members of each per-site timer from the `members` of the mesh, and records this node's sites if
    /// they are new.
    pub(super) fn update_site_members(
        &mut self,
        now: Time,
        members: &BTreeSet<NodeId>,
        nodes: &LiveNodes<'_>,
        out: &mut Vec<Output>,
    ) {
        let mut before = std::mem::take(&mut self.site_members);
        for (id, timer) in &self.timers {
            let Some(site) = &timer.site else { continue };
            let is_at_site =
                |node: &NodeId| nodes.get(*node).is_some_and(|n| site.matches(n.labels));
            let alive: BTreeSet<NodeId> = nodes.ids().filter(is_at_site).chain([self.me]).collect();
            let recorded = self.recorded_sites.get(&id.app).into_iter().flatten();
            let is_member = |node: &NodeId| members.contains(node) || self.members.is_alive(*node);
            let recorded = recorded.filter(|(node, at)| site.matches(at) && is_member(node));
            let recorded = recorded.map(|(node, _)| *node).collect();
            let mut site_members = before.remove(id).unwrap_or_default();
            site_members.update(now, &recorded, alive);
            site_members.set_mesh(&self.members);
            self.site_members.insert(id.clone(), site_members);
        }
        let apps: BTreeSet<AppName> = self.timers.keys().map(|id| id.app.clone()).collect();
        for app in apps {
            let recorded = self.recorded_sites.get(&app).and_then(|nodes| nodes.get(&self.me));
            let is_recorded = *recorded.unwrap_or(&Labels::new()) == self.own_sites(&app);
            if !is_recorded && !self.unwritten.contains_key(&app) {
                self.write(now, app, out);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::*;
    use wattle_contracts::id::ComponentId;
    use wattle_contracts::record::{ComponentSpec, DuringPartition};
    use wattle_contracts::trust::UnixMillis;

    use super::*;
    use crate::desired_state::tests::component;
    use crate::live_nodes::LiveNode;
    use crate::routing::fixture::node;
    use crate::sites::localize;
    use crate::statement::Runs;

    const BEGINNING: u64 = 1_800_000_000;

    /// Nodes with a timer that is due each minute and needs a majority. Each has the label `cell` of its site.
    struct Chain {
        labels: Vec<Labels>,
        timers: Vec<Timers>,
        /// The reports that each node has stored, with their writers.
        disks: Vec<Vec<(u8, TimerRuns)>>,
        seconds: u64,
        /// The minute and the node of each run.
        ran: Vec<(u64, u8)>,
    }

    impl Chain {
        fn new(sites: &[u8]) -> Self {
            let labels = sites.iter().map(|site| [("cell".into(), site.to_string())].into());
            let (labels, disks) = (labels.collect(), vec![Vec::new(); sites.len()]);
            let mut chain = Self { labels, timers: Vec::new(), disks, seconds: 0, ran: Vec::new() };
            chain.restart();
            chain
        }

        /// Starts all nodes from their disks. They read the runs before the declaration.
        fn restart(&mut self) {
            type Disk = Vec<(u8, TimerRuns)>;
            let start = |(me, (labels, disk)): (u8, (&Labels, &Disk))| {
                let mut app = App::new("chain".parse().unwrap());
                let till = ComponentSpec { per: Some("cell".into()), ..component() };
                app.components.insert("till".parse().unwrap(), till);
                app.timers.push(TimerSpec {
                    name: "close".parse().unwrap(),
                    component: "till".parse().unwrap(),
                    every_millis: Some(60_000),
                    cron: None,
                    zone: None,
                    during_partition: DuringPartition::Majority,
                    catch_up: Default::default(),
                });
                localize(&mut app, labels);
                let (mut timers, mut out) = (Timers::new(node(me)), Vec::new());
                for by in 0..8 {
                    if let Some((_, report)) = disk.iter().rfind(|(writer, _)| *writer == by) {
                        timers.handle_runs(node(by), report, &mut out);
                    }
                }
                timers.handle_apps([(&app, UnixMillis(BEGINNING))], &mut out);
                timers
            };
            self.timers = (0..).zip(self.labels.iter().zip(&self.disks)).map(start).collect();
        }

        /// Runs for some `minutes`, in which a node reaches only those on its `side`.
        fn run(&mut self, minutes: u64, side: impl Fn(u8) -> u8) {
            let till: ComponentId = "chain/till".parse().unwrap();
            let runs = Runs { components: [(till, Default::default())].into(), ..Runs::default() };
            let all = 0..u8::try_from(self.labels.len()).unwrap();
            let members = all.clone().map(node).collect();
            for _ in 0..minutes * 60 {
                self.seconds += 1;
                let now = Time::since_start(Duration::from_secs(self.seconds));
                let wall = UnixMillis(BEGINNING + self.seconds * 1000);
                for me in all.clone() {
                    let seen = || all.clone().filter(|other| side(*other) == side(me));
                    let live = seen().map(|other| LiveNode {
                        id: node(other),
                        labels: &self.labels[usize::from(other)],
                        runs: &runs,
                        load: None,
                        from_summary: false,
                    });
                    let (nodes, mut out) = (LiveNodes::new(node(me), live), Vec::new());
                    let own = usize::from(me);
                    self.timers[own].advance((now, wall), &members, &nodes, |_| true, &mut out);
                    while let Some(output) = out.pop() {
                        match output {
                            Output::Write(report) => {
                                for other in seen().map(usize::from) {
                                    self.disks[other].push((me, report.clone()));
                                    self.timers[other].handle_runs(node(me), &report, &mut out);
                                }
                            }
                            Output::Fire(firing) => {
                                self.ran.push(((firing.planned.0 - BEGINNING) / 60_000, me));
                                self.timers[own].handle_ended(now, wall, &firing, Ok(()), &mut out);
                            }
                            other => assert!(matches!(other, Output::HeldBack { .. }), "{other:?}"),
                        }
                    }
                }
            }
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]

        #[test]
        fn each_site_runs_each_time_once_whether_or_not_it_reaches_the_others(
            sites in proptest::collection::vec(0..3u8, 1..7),
        ) {
            let mut chain = Chain::new(&sites);
            chain.run(2, |_| 0);
            chain.run(2, |node| sites[usize::from(node)]);
            let ran = chain.ran.iter().map(|(minute, node)| (*minute, sites[usize::from(*node)]));
            let mut ran: Vec<(u64, u8)> = ran.collect();
            ran.sort_unstable();
            let all: BTreeSet<u8> = sites.iter().copied().collect();
            let expected = (1..=4).flat_map(|minute| all.iter().map(move |site| (minute, *site)));
            prop_assert_eq!(ran, expected.collect::<Vec<_>>());
        }
    }

    #[test]
    fn a_restarted_minority_of_a_site_holds_back_although_it_reaches_most_of_the_mesh() {
        let mut chain = Chain::new(&[0, 0, 0, 1, 1, 1, 1]);
        chain.run(1, |_| 0);
        chain.restart();
        chain.ran.clear();
        chain.run(2, |node| u8::from(node < 2));
        let at_first_site: Vec<_> = chain.ran.iter().filter(|(_, node)| *node < 3).collect();
        assert!(matches!(at_first_site[..], [(2, 0 | 1), (3, 0 | 1)]), "{at_first_site:?}");
    }
}
