//! The components and providers of an app as text, at all sites or at one.

use std::collections::BTreeSet;

use wattle_contracts::id::NodeId;
use wattle_mesh_core::deployment::ReplicaTrouble;
use wattle_node_api::{
    ComponentInfo, DeclaredStore, HealthState, MemberStatus, Names, NodeInfo, ProviderInfo,
    SiteHealthInfo,
};

use crate::call_stats::Total;
use crate::output::{rfc3339, shown};
use crate::store::replicas;

/// Maximum number of nodes that are listed for a component or provider, unless one site is shown.
pub(super) const MAX_LISTED: usize = 12;

/// The nodes that are shown: all, or those of one site.
pub(super) struct PartsView<'a> {
    pub(super) nodes: Vec<&'a NodeInfo>,
    pub(super) names: &'a Names,
    pub(super) site: Option<&'a SiteHealthInfo>,
    /// The replicated stores whose replicas were queried.
    pub(super) stores: &'a [DeclaredStore],
}

impl PartsView<'_> {
    /// The replica count of a component, and its state on each node involved.
    pub(super) fn component(&self, component: &ComponentInfo) -> String {
        let ComponentInfo { id, replicas, failing, per, .. } = component;
        let [running, placed, silent] =
            [&component.running, &component.placed, &component.no_contact]
                .map(|nodes| nodes.iter().copied().collect::<BTreeSet<NodeId>>());
        let state = |node: &NodeInfo| match failing.get(&node.id) {
            _ if running.contains(&node.id) => Some((1, runs(component, node.id))),
            Some(why) => Some((0, format!("can't run it: {why}"))),
            None if silent.contains(&node.id) && node.status == MemberStatus::Offline => {
                Some((4, "runs it offline, by its last word".into()))
            }
            None if silent.contains(&node.id) => Some((4, "ran it at the last contact".into())),
            None if node.status != MemberStatus::Alive => None,
            None if node.runs.contains(id) => Some((2, "still runs an earlier version".into())),
            None => placed.contains(&node.id).then(|| (3, "is about to run it".into())),
        };
        let mut states: Vec<_> =
            self.nodes.iter().filter_map(|node| Some((state(node)?, node.id))).collect();
        states.sort_by_key(|((rank, _), _)| *rank);
        let many = if *replicas == 1 { "node" } else { "nodes" };
        let runs = format!("runs on {} of {replicas} {many}", component.serving().len());
        let mut away = self.nodes.iter().filter(|node| silent.contains(&node.id));
        let is_offline = away.all(|node| node.status == MemberStatus::Offline);
        let heading = match (self.site, per) {
            (Some(_), _) if states.is_empty() => return String::new(),
            (Some(site), _) => format!("{id} at {}", shown(&site.title())),
            (None, _) if component.is_out_of_contact() && is_offline => {
                format!("{id} runs across an air gap")
            }
            (None, _) if component.is_out_of_contact() => {
                format!("{id}: no contact with its nodes")
            }
            (None, Some(label)) => format!("{id} {runs}, per {}", shown(label)),
            (None, None) => format!("{id} {runs}"),
        };
        let mut text = format!("\n{heading}\n");
        let count = states.len();
        if self.site.is_none() && count > MAX_LISTED {
            // The table of sites has the same, in fewer lines.
            states.truncate(if per.is_some() { 0 } else { MAX_LISTED });
        }
        for ((_, says), node) in &states {
            text.push_str(&format!("  {}  {}\n", shown(&self.names.short(*node)), shown(says)));
        }
        match count - states.len() {
            0 => {}
            _ if per.is_some() => {
                text.push_str(&format!(
                    "  for the nodes of a site: wattle status {} --cell NAME\n",
                    id.app
                ));
            }
            more => text.push_str(&format!("  and {more} more; see: wattle app why {id}\n")),
        }
        let is_short = self.site.is_none() && !component.is_out_of_contact();
        let shortfall = component.shortfall.as_ref().filter(|_| is_short);
        text.extend(shortfall.map(|why| format!("  {}\n", shown(why))));
        let last = Total::of(component).last_failure(self.names);
        text.extend(last.map(|last| format!("  last failure: {last}\n")));
        text
    }

    /// The place of a provider and its failures, and a line for the replicas at each site.
    pub(super) fn provider(&self, provider: &ProviderInfo) -> Vec<String> {
        let at_site = self.site.and_then(|site| site.stores.get(&provider.id.name)).copied();
        let home = if self.site.is_some() { at_site } else { provider.home };
        let is_shown = |node: &NodeId| self.nodes.iter().any(|shown| shown.id == *node);
        let stores = self.stores.iter().filter(|one| one.instance.store == provider.id);
        let replicas = stores.filter_map(|one| {
            let at = one.instance.site.as_ref().filter(|_| self.site.is_none());
            let at = at.map(|site| format!("at {}, ", site.value)).unwrap_or_default();
            let set = one.replication.as_ref()?;
            let members: Vec<NodeId> = set.members.iter().map(|member| member.node).collect();
            if !members.is_empty() && members.iter().all(|node| self.is_offline(*node)) {
                return Some(format!("  {at}offline on {}", self.names.all(&members)));
            }
            Some(format!("  {at}{}", replicas::summary(set, self.names)))
        });
        let replicas: Vec<String> = replicas.collect();
        let place = match (home, &provider.per) {
            _ if !replicas.is_empty() => "replicated".into(),
            (None, None) if !provider.replicas.is_empty() => {
                format!("{} replicas", provider.replicas.len())
            }
            (Some(home), _) => {
                let is_alive =
                    |node: &&NodeInfo| node.id == home && node.status == MemberStatus::Alive;
                let is_silent = self.site.is_some_and(|site| site.state == HealthState::NoContact);
                let away = if self.nodes.iter().any(is_alive) {
                    ""
                } else if self.is_offline(home) {
                    ", which is offline"
                } else if is_silent || provider.no_contact {
                    ", with whose site there is no contact"
                } else {
                    ", which is unreachable: calls to it fail"
                };
                format!("its data is on {}{away}", self.names.short(home))
            }
            (None, _) if self.site.is_some() && provider.is_store => return Vec::new(),
            (None, Some(label)) => format!("one per {label}"),
            (None, None) if provider.is_store => "it has no home yet".into(),
            (None, None) => "served by every eligible node".into(),
        };
        let failing =
            provider.failing.iter().filter(|(node, _)| self.site.is_none() || is_shown(node));
        // The health of the app has the problems of replicas.
        let failing = failing.filter(|_| provider.replicas.is_empty());
        let failing = failing.take(MAX_LISTED);
        let failing = failing.map(|(node, why)| {
            let state =
                if ReplicaTrouble::of(why) == ReplicaTrouble::Migrating { "busy" } else { "fails" };
            format!("; {state} on {}: {why}", self.names.short(*node))
        });
        let failing: String = failing.collect();
        [vec![format!("{} ({}): {place}{failing}", provider.id, provider.contract)], replicas]
            .concat()
    }

    fn is_offline(&self, id: NodeId) -> bool {
        self.nodes.iter().any(|node| node.id == id && node.status == MemberStatus::Offline)
    }
}

fn runs(component: &ComponentInfo, node: NodeId) -> String {
    let stats = component.calls.get(&node);
    let since = stats.and_then(|stats| stats.since);
    let since = since.map(|since| format!(" since {}", rfc3339(since))).unwrap_or_default();
    let calls = stats.map(|stats| format!(", {} calls, {} failed", stats.calls, stats.failures));
    format!("runs{since}{}", calls.unwrap_or_default())
}
