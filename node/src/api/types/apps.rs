//! What the API says of apps, and of what runs of them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{AppName, ComponentId, Digest, Labels, LocalName, NodeId, PublisherKey};
use wattle_contracts::record::HttpRoute;

use crate::api::Names;
use crate::apps::Status;
use crate::calls::CallStats;

/// The declared apps.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct AppsReply {
    pub(crate) apps: Vec<AppInfo>,
    /// What is being compiled. Nodes of version 0.1 don't tell.
    #[serde(default)]
    pub(crate) compiling: Vec<CompilingInfo>,
    /// What the nodes are called. Nodes of version 0.1 don't tell.
    #[serde(default)]
    pub(crate) names: Names,
    /// The evidence that the clock of the node that answers is wrong, if it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) clock_off: Option<String>,
}

/// A component that a node compiles.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct CompilingInfo {
    pub(crate) component: ComponentId,
    pub(crate) node: NodeId,
    /// For how long; only of the node that answers.
    pub(crate) millis: Option<u64>,
}

/// One app.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct AppInfo {
    pub(crate) name: AppName,
    pub(crate) components: Vec<ComponentInfo>,
    pub(crate) providers: Vec<ProviderInfo>,
    pub(crate) http: Vec<HttpRoute>,
    /// When its components are called without anybody asking. Nodes of version 0.1 have no timers.
    #[serde(default)]
    pub(crate) timers: Vec<TimerInfo>,
    /// How its last update is doing, or has ended; none where all nodes took the version at once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) update: Option<UpdateInfo>,
    /// Whether the caller may ask other nodes about it, too. Nodes of version 0.1 ask no others.
    #[serde(default)]
    pub(crate) may_ask: bool,
}

/// How an app gets from one version to the next.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UpdateInfo {
    /// `updating`, `paused`, `done`, `went-back` or `stopped`.
    pub(crate) state: String,
    /// The same for operators, with the reason for those who may call the app.
    pub(crate) text: String,
    /// On how many nodes the new version has proven itself.
    pub(crate) proven: usize,
    /// On how many it is to run.
    pub(crate) nodes: usize,
}

impl UpdateInfo {
    /// Whether the new version is everywhere, so that there is nothing more to say.
    pub(crate) fn is_done(&self) -> bool {
        self.state == "done"
    }

    /// Whether the version before runs again.
    pub(crate) fn went_back(&self) -> bool {
        self.state == "went-back"
    }
}

/// One timer.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct TimerInfo {
    pub(crate) name: LocalName,
    pub(crate) component: ComponentId,
    /// When it is due, as the manifest says it.
    pub(crate) schedule: String,
    /// The next time, in milliseconds since the Unix epoch; `None` where there is none.
    pub(crate) next: Option<u64>,
    pub(crate) last: Option<TimerRunInfo>,
}

/// The last run of a timer.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct TimerRunInfo {
    /// The time for which it was planned, in milliseconds since the Unix epoch.
    pub(crate) planned: u64,
    pub(crate) node: NodeId,
    /// `running`, `done`, `failed` or `interrupted`.
    pub(crate) outcome: String,
    /// Why it failed, for those who may call the component.
    pub(crate) failure: Option<String>,
}

/// One component.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ComponentInfo {
    pub(crate) id: ComponentId,
    pub(crate) digest: Digest,
    pub(crate) publisher: PublisherKey,
    pub(crate) replicas: u32,
    pub(crate) on: Labels,
    /// Where it belongs by the view of the node that answers.
    pub(crate) placed: Vec<NodeId>,
    /// Where it runs, by what the nodes say.
    pub(crate) running: Vec<NodeId>,
    /// Where it runs in the version before, since an update has not come there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) former: Vec<NodeId>,
    /// The nodes that serve it in any other version than the declared one, for whatever reason.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) outdated: Vec<NodeId>,
    /// Why it does not run as often as it should.
    pub(crate) shortfall: Option<String>,
    /// The nodes that should run it and can't, and why.
    pub(crate) failing: BTreeMap<NodeId, String>,
    /// How it does on the node that answers, where it belongs there.
    pub(crate) here: Option<Status>,
    /// Between which numbers its replicas follow the load; `replicas` is the number that they are to have now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) range: Option<RangeInfo>,
    /// The label over whose values its replicas are spread.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) spread: Option<String>,
    /// How its calls went, on each node that has reported it: from the API, that is the one that answers. The last failure
    /// is only for those who may call it.
    #[serde(default)]
    pub(crate) calls: BTreeMap<NodeId, CallStats>,
}

impl ComponentInfo {
    /// The nodes on which it serves, in either version.
    pub(crate) fn serving(&self) -> Vec<NodeId> {
        [self.running.as_slice(), &self.former].concat()
    }
}

/// A number of replicas that follows the load.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RangeInfo {
    pub(crate) min: u32,
    pub(crate) max: u32,
    /// How busy the replicas are, in percent of the calls that they take at once; `None` where none runs, or none has said.
    pub(crate) busy_percent: Option<u32>,
}

impl RangeInfo {
    /// How busy the replicas are, where that is known, as the end of a phrase.
    pub(crate) fn busy(&self) -> String {
        self.busy_percent.map(|percent| format!(", busy {percent}%")).unwrap_or_default()
    }
}

/// One provider.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ProviderInfo {
    pub(crate) id: ComponentId,
    pub(crate) contract: String,
    /// The node that holds its state.
    pub(crate) home: Option<NodeId>,
    pub(crate) on: Labels,
    /// The nodes that are connected to its broker of messages.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) connected: Vec<NodeId>,
    /// Those that are to be and can't, and why.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) failing: BTreeMap<NodeId, String>,
}
