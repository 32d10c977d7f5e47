//! Problems, and the webhooks that are told of them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{AppName, CellName, LocalName, NodeId};
use wattle_contracts::record::StoreSite;
use wattle_mesh_core::problems::{Problem, Severity};

use crate::Names;

/// The response to `GET /v1/problems`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ProblemsReply {
    /// The present problems, worst first, and then those that have ended recently, latest first.
    pub problems: Vec<ProblemInfo>,
    /// Whether the responding node knows only its own site and the central ones.
    #[serde(default)]
    pub partial: bool,
}

/// One problem. Times are in milliseconds since the Unix epoch.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ProblemInfo {
    /// Its stable id.
    pub id: String,
    /// Its kind. Later versions add some.
    pub kind: String,
    /// `critical` or `warning`.
    pub severity: String,
    /// The site at which its cause lies.
    pub site: Option<StoreSite>,
    /// The name of that site for people.
    pub site_name: Option<String>,
    /// The app in which its cause lies.
    pub app: Option<AppName>,
    /// The node on which its cause lies.
    pub node: Option<NodeId>,
    /// The apps that suffer from it.
    pub affects: BTreeSet<AppName>,
    /// One sentence, without the errors of apps.
    pub text: String,
    /// The advice, with its command.
    pub advice: String,
    /// Its start, as far as the responding node knows.
    pub start: Option<u64>,
    /// Its end, if it is over.
    pub end: Option<u64>,
    /// The end of its silence, if it is silenced.
    pub silenced_until: Option<u64>,
}

impl ProblemInfo {
    /// Whether it is neither over nor silenced.
    pub fn needs_action(&self) -> bool {
        self.end.is_none() && self.silenced_until.is_none()
    }

    /// Whether it is worse than a warning.
    pub fn is_critical(&self) -> bool {
        self.severity != Severity::Warning.name()
    }
}

impl From<&Problem> for ProblemInfo {
    fn from(problem: &Problem) -> Self {
        Self {
            id: problem.id.to_string(),
            kind: problem.kind.name().into(),
            severity: problem.severity.name().into(),
            site: problem.subject.site.clone(),
            site_name: problem.site_name.clone(),
            app: problem.subject.app.clone(),
            node: problem.subject.node,
            affects: problem.affects.clone(),
            text: problem.text.clone(),
            advice: problem.advice(),
            start: problem.since.map(|since| since.0),
            end: None,
            silenced_until: None,
        }
    }
}

/// The response to `GET /v1/alerts`.
#[derive(Debug, Serialize, Deserialize)]
pub struct AlertsReply {
    /// The webhooks of all sites.
    pub destinations: Vec<DestinationInfo>,
    /// The silenced problems, each with the end of its silence, in milliseconds since the Unix epoch.
    pub silences: BTreeMap<String, u64>,
    /// The site of the responding node.
    pub site: CellName,
    /// The nodes of that site, to which the URL of a new webhook must be sealed.
    pub recipients: Vec<NodeId>,
    /// The names of those nodes.
    pub names: Names,
}

/// One webhook, without its URL.
#[derive(Debug, Serialize, Deserialize)]
pub struct DestinationInfo {
    /// Its name.
    pub name: LocalName,
    /// The form of its requests.
    pub format: String,
    /// The site whose nodes send to it.
    pub site: CellName,
    /// The name of that site for people.
    pub site_name: String,
    /// Whether that site is closed or has no machine, so that nobody sends.
    pub abandoned: bool,
    /// Its state, which only the nodes that can send to it know.
    pub delivery: Option<DeliveryInfo>,
}

/// The state of the delivery to one webhook.
#[derive(Debug, Serialize, Deserialize)]
pub struct DeliveryInfo {
    /// The node that sends now.
    pub sender: Option<NodeId>,
    /// The ids of the problems whose start it has been told, but not their end.
    pub firing: Vec<String>,
    /// The number of notifications that wait.
    pub waiting: usize,
    /// The reason why the last request has failed.
    pub error: Option<String>,
    /// The reason why the responding node can't save this state.
    pub save_error: Option<String>,
    /// The nodes that only claim to be at its site, and so don't get its URL.
    pub excluded: Vec<NodeId>,
}
