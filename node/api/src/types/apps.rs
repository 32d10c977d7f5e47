//! The declared apps, and their running parts.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{
    AppName, ComponentId, Digest, LabelSelector, LocalName, NodeId, PublisherKey, split_selector,
};
use wattle_contracts::record::HttpRoute;

use crate::{AppHealthInfo, CallStatsView, Names, StoreMode, TimerOutcome, UpdateState};

/// The declared apps.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct AppsReply {
    /// At an offline site: whether the records don't tell yet what it runs, so that a bundle would be outdated.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unreported: bool,
    /// The apps that the caller may see.
    pub apps: Vec<AppInfo>,
    /// The compilations in progress. Nodes of version 0.1 don't report them.
    #[serde(default)]
    pub compiling: Vec<CompilingInfo>,
    /// The apps that a node of another cell may be compiling. A cell's summary does not tell.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub may_compile: Vec<AppName>,
    /// The names of the nodes. Nodes of version 0.1 don't report them.
    #[serde(default)]
    pub names: Names,
    /// The evidence that the responding node's clock is wrong, if it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock_off: Option<String>,
}

/// A component that a node compiles.
#[derive(Debug, Serialize, Deserialize)]
pub struct CompilingInfo {
    /// The component.
    pub component: ComponentId,
    /// The node that compiles it.
    pub node: NodeId,
    /// The time spent so far; only known for the responding node.
    pub millis: Option<u64>,
}

/// One app.
#[derive(Debug, Serialize, Deserialize)]
pub struct AppInfo {
    /// The name from its manifest.
    pub name: AppName,
    /// Its components, with their placement.
    pub components: Vec<ComponentInfo>,
    /// Its providers.
    pub providers: Vec<ProviderInfo>,
    /// Its HTTP routes.
    pub http: Vec<HttpRoute>,
    /// Its timers. Nodes of version 0.1 have none.
    #[serde(default)]
    pub timers: Vec<TimerInfo>,
    /// The progress or outcome of its last update; `None` if all nodes took the version at once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub update: Option<UpdateInfo>,
    /// Whether the caller may also query other nodes about it. Nodes of version 0.1 forward no queries.
    #[serde(default)]
    pub may_ask: bool,
    /// Its health at each site. Nodes before version 0.3 don't report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<AppHealthInfo>,
}

/// The progress of an app from one version to the next.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateInfo {
    /// The state of the update.
    pub state: UpdateState,
    /// The state as text, with the reason if the caller may call the app.
    pub text: String,
    /// The number of nodes on which the new version is healthy.
    pub proven: usize,
    /// The number of nodes that should run it.
    pub nodes: usize,
    /// The state at each site, if the app has sites.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sites: Option<crate::SitesUpdateInfo>,
}

impl UpdateInfo {
    /// Its text where it stands beside the app's health, whose sites it must not seem to contradict.
    pub fn titled(&self) -> String {
        if self.sites.is_some() {
            format!("newest version: {}", self.text)
        } else {
            self.text.clone()
        }
    }

    /// Whether the new version runs everywhere.
    pub fn is_done(&self) -> bool {
        self.state == UpdateState::Done
    }

    /// Whether the update was rolled back.
    pub fn went_back(&self) -> bool {
        self.state == UpdateState::RolledBack
    }
}

/// One timer.
#[derive(Debug, Serialize, Deserialize)]
pub struct TimerInfo {
    /// The name from the manifest.
    pub name: LocalName,
    /// The component that it calls.
    pub component: ComponentId,
    /// The schedule, as written in the manifest.
    pub schedule: String,
    /// The next run, in milliseconds since the Unix epoch, if there is one.
    pub next: Option<u64>,
    /// The last known run.
    pub last: Option<TimerRunInfo>,
}

/// The last run of a timer.
#[derive(Debug, Serialize, Deserialize)]
pub struct TimerRunInfo {
    /// The time for which it was planned, in milliseconds since the Unix epoch.
    pub planned: u64,
    /// The node that ran it.
    pub node: NodeId,
    /// The outcome so far.
    pub outcome: TimerOutcome,
    /// The error, for callers that may call the component.
    pub failure: Option<String>,
}

/// One component.
#[derive(Debug, Serialize, Deserialize)]
pub struct ComponentInfo {
    /// The app and the name of the component.
    pub id: ComponentId,
    /// The digest of the declared artifact.
    pub digest: Digest,
    /// The key that signed the artifact.
    pub publisher: PublisherKey,
    /// The desired number of replicas; with `per`, the sum over the sites with which there is contact.
    pub replicas: u32,
    /// The label for each of whose values it has its own replicas.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub per: Option<String>,
    /// The labels that a node needs to run it.
    #[serde(flatten, with = "split_selector")]
    pub on: LabelSelector,
    /// The nodes on which the responding node places it.
    pub placed: Vec<NodeId>,
    /// The nodes that report it as running.
    pub running: Vec<NodeId>,
    /// The nodes that run the previous version, because an update has not reached them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former: Vec<NodeId>,
    /// The nodes that serve it in any other version than the declared one, for whatever reason.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub outdated: Vec<NodeId>,
    /// The nodes that ran it at the last contact with their sites, which may still serve.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub no_contact: Vec<NodeId>,
    /// The reason why it has too few replicas.
    pub shortfall: Option<String>,
    /// The nodes that should run it and can't, and why.
    pub failing: BTreeMap<NodeId, String>,
    /// Its status on the responding node, if it is placed there.
    #[serde(default, deserialize_with = "crate::if_known::field")]
    pub here: Option<Status>,
    /// The autoscaling range. `replicas` is the current target within it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub range: Option<RangeInfo>,
    /// The label over whose values its replicas are spread.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spread: Option<String>,
    /// The call counters of each node that reported them: from the API, only the responding one. The last failure
    /// is only for those who may call it.
    #[serde(default)]
    pub calls: BTreeMap<NodeId, CallStatsView>,
}

impl ComponentInfo {
    /// Whether its state is unknown, because it only ran at sites without contact.
    pub fn is_out_of_contact(&self) -> bool {
        !self.no_contact.is_empty() && self.placed.is_empty() && self.serving().is_empty()
    }

    /// The nodes on which it serves, in either version.
    pub fn serving(&self) -> Vec<NodeId> {
        [self.running.as_slice(), &self.former].concat()
    }
}

/// The range within which the number of replicas follows the load.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeInfo {
    /// The minimum number of replicas.
    pub min: u32,
    /// The maximum number of replicas.
    pub max: u32,
    /// The load of the replicas, in percent of their concurrent call limit; `None` if no replica has reported it.
    pub busy_percent: Option<u32>,
}

impl RangeInfo {
    /// The load of the replicas, if it is known, as the end of a phrase.
    pub fn busy(&self) -> String {
        self.busy_percent.map(|percent| format!(", busy {percent}%")).unwrap_or_default()
    }
}

/// One provider.
#[derive(Debug, Serialize, Deserialize)]
pub struct ProviderInfo {
    /// The app and the name of the provider.
    pub id: ComponentId,
    /// The contract that it serves.
    pub contract: String,
    /// The node that holds its state. The homes of a store with `per` are in the app's `health`.
    pub home: Option<NodeId>,
    /// Whether there is no contact with the cell of its home, so that its state is unknown.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_contact: bool,
    /// Whether it has data on a node, and so has a home or waits for one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_store: bool,
    /// The mode of replication, if it is a replicated store. It has no home once it has replicas.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replication: Option<StoreMode>,
    /// The nodes that have a replica, or had one at the last contact, at all sites. Tiebreakers are left out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replicas: Vec<NodeId>,
    /// The label for each of whose values it has its own instance.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub per: Option<String>,
    /// The labels that a node needs to serve it.
    #[serde(flatten, with = "split_selector")]
    pub on: LabelSelector,
    /// The nodes that are connected to its message broker.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub connected: Vec<NodeId>,
    /// The nodes that fail to connect, with the reasons.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub failing: BTreeMap<NodeId, String>,
}

/// The status of a component that is placed on this node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "state", content = "why")]
pub enum Status {
    /// Being fetched, verified or compiled.
    Starting,
    /// Serving calls.
    Running,
    /// It failed to start, and will be retried.
    Failed(String),
}
