//! The pointers to the pages on recovery that follow a report.
//!
//! They go to standard error, once each, so that the rows of a table stay as scripts expect them.

use std::collections::BTreeSet;

use wattle_mesh_core::deployment::ReplicaTrouble;
use wattle_node_api::{
    AppInfo, DeclaredStore, HealthState, MemberStatus, NodeInfo, SiteHealthInfo, UpdateState,
};

/// An emergency that a report shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Emergency {
    NoContact,
    DeadMachine,
    NoQuorum,
    TwoHistories,
    StoreWithoutHome,
    DamagedData,
    FailedUpdate,
}

impl Emergency {
    fn pointer(self) -> &'static str {
        match self {
            Self::NoContact => "if a node runs but does not connect, see: wattle help no-contact",
            Self::DeadMachine => "if a machine is gone for good, see: wattle help dead-machine",
            Self::NoQuorum => "if a store stays without a quorum, see: wattle help no-quorum",
            Self::TwoHistories => "to choose a store's history, see: wattle help two-histories",
            Self::StoreWithoutHome => {
                "to give a store one home, see: wattle help store-without-home"
            }
            Self::DamagedData => "to repair a store, see: wattle help damaged-data",
            Self::FailedUpdate => "after a failed update, see: wattle help failed-update",
        }
    }
}

/// The emergencies of one report.
#[derive(Debug, Default)]
pub(crate) struct Emergencies(BTreeSet<Emergency>);

impl Emergencies {
    pub(crate) fn add_if(&mut self, applies: bool, emergency: Emergency) {
        if applies {
            self.0.insert(emergency);
        }
    }

    /// From here, a broken line and a dead machine look the same.
    pub(crate) fn add_node(&mut self, node: &NodeInfo) {
        let is_lost = node.status == MemberStatus::Unreachable;
        self.add_if(is_lost, Emergency::NoContact);
        self.add_if(is_lost && !node.one_way, Emergency::DeadMachine);
    }

    pub(crate) fn add_store(&mut self, store: &DeclaredStore) {
        self.add_if(!store.identity.forks.is_empty(), Emergency::TwoHistories);
        if store.problem.is_none() {
            return;
        }
        match &store.replication {
            // A site without contact may well have its quorum, and a take-over would then split the store's history.
            Some(set) => {
                let is_stopped = !set.quorum && set.has_contact() && !set.members.is_empty();
                self.add_if(is_stopped, Emergency::NoQuorum);
            }
            None => self.add_if(store.homes.len() != 1, Emergency::StoreWithoutHome),
        }
    }

    /// Adds the emergencies of `app` at one site, or at all.
    pub(crate) fn add_app(
        &mut self,
        app: &AppInfo,
        site: Option<&SiteHealthInfo>,
        nodes: &[NodeInfo],
    ) {
        if let Some(update) = &app.update {
            let has_failed = update.went_back() || update.state == UpdateState::Stopped;
            self.add_if(has_failed, Emergency::FailedUpdate);
        }

        let sites = app.health.iter().flat_map(|health| &health.sites);
        let troubled = sites
            .filter(|one| one.needs_attention && site.is_none_or(|site| site.nodes == one.nodes));
        // Its nodes may still be only suspect.
        self.add_if(
            troubled.clone().any(|one| one.state == HealthState::NoContact),
            Emergency::NoContact,
        );

        let shown: BTreeSet<_> = troubled.flat_map(|one| &one.nodes).copied().collect();
        for node in nodes.iter().filter(|node| shown.contains(&node.id)) {
            self.add_node(node);
        }
        for (node, why) in app.providers.iter().flat_map(|provider| &provider.failing) {
            if shown.contains(node) {
                let trouble = ReplicaTrouble::of(why);
                self.add_if(trouble == ReplicaTrouble::NoQuorum, Emergency::NoQuorum);
                self.add_if(trouble == ReplicaTrouble::Damaged, Emergency::DamagedData);
            }
        }
    }

    pub(crate) fn print(&self) {
        for emergency in &self.0 {
            eprintln!("wattle: {}", emergency.pointer());
        }
    }
}
