//! Listing, checking, moving and deleting stores.

use std::collections::BTreeSet;

use anyhow::Result;
use serde::{Deserialize, Serialize};
use wattle_contracts::id::{AppName, CellName, ComponentId, NodeId};
use wattle_contracts::record::{Record, RecordBody, StoreDeletion, StoreInstance, StoreSite};
use wattle_contracts::trust::UnixMillis;
pub use wattle_mesh_core::deployment::{HOME_IS_GONE, REPLICAS_ARE_UNKNOWN};
use wattle_mesh_core::roster::closing::ReportDates;
use wattle_mesh_core::stores::CopyAge;
use wattle_node_local::store_report::{Damage, StoreSize};

use crate::{Base64Wire, KeptCopyInfo, ReplicaSet, StoreIdentity, StoreState};

/// The reason why a revoked node must not continue a store.
pub const NODE_IS_REVOKED: &str = "this node was revoked, so no other node would ever receive its writes; stop it (wattle node leave)";

/// The way in which the machine of a revoked node joins again.
pub const REJOIN_AFTER_REVOCATION: &str =
    "stop its node (wattle node leave), move its data folder away, and join with a new invitation";

/// The target of a question about the stores of all apps.
pub const STORES_OF_ALL: &str = "wattle/stores";

/// A node's data of one store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreInfo {
    /// The store.
    pub store: ComponentId,
    /// The site whose data it is, if this node is or was its home.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<StoreSite>,
    /// The name under which the node keeps the data, if that is not the store's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept_as: Option<ComponentId>,
    /// The role of the data on this node.
    pub state: StoreState,
    /// The provider that has its data, if it was switched to one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub switched_to: Option<ComponentId>,
    /// Whether damage was found in it. Its size may be incomplete then.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub damaged: bool,
    /// Whether this is a copy whose data was never handed to another home.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_copy: bool,
    /// The other nodes that are known to have replicas of the data, if no app declares it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_replicas: Vec<NodeId>,
    /// Its origin, if it is the office's copy of a site's store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub office_copy: Option<OfficeCopy>,
    /// Its origin, if it was set aside.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept: Option<KeptCopyInfo>,
    /// The number of messages that wait in its outbox, if there are any and no app declares it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undelivered: Option<u64>,
    /// The size of the data.
    #[serde(flatten)]
    pub size: StoreSize,
}

/// The question for a node's copies of a store, without arguments. Each line is an [`OfficeCopy`].
pub const OFFICE_COPIES_QUESTION: &str = "office-copies";

/// The refusal of a write to an [`OfficeCopy`].
pub const COPY_IS_READ_ONLY: &str =
    "the office's copy of a site's store is read-only: make the change at that site";

/// The office's read-only copy of a site's store: one that a bundle has brought, or the data of a replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OfficeCopy {
    /// The target of the questions that read it.
    pub name: ComponentId,
    /// The store.
    pub instance: StoreInstance,
    /// The cell that it is from.
    pub cell: CellName,
    /// The time up to which it has the store's writes, in milliseconds since the Unix epoch.
    pub taken_ms: u64,
    /// The number of its keys, databases or objects, and the size of its backup. That of a replica is not counted.
    pub size: StoreSize,
    /// The epoch, term and index of the store's log that it includes, if those are known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log: Option<(u64, u64, u64)>,
    /// Whether it is the data of a replica, such as a tiebreaker.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_replica: bool,
    /// Whether it is the last state in a history. Its size is not counted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_history: bool,
    /// The reports about its site's closing that had been made when a bundle took it.
    #[serde(default, skip_serializing_if = "ReportDates::is_empty")]
    pub reports: ReportDates,
}

impl OfficeCopy {
    /// Whether bundles have brought it, for `office_copy`.
    pub fn is_carried(&self) -> bool {
        !self.is_replica && !self.is_history
    }

    /// Its place in the history of its store.
    pub fn age(&self) -> CopyAge {
        CopyAge { log: self.log, taken: UnixMillis(self.taken_ms), is_replica: self.is_replica }
    }
}

/// The answer to a request for a check or a repair.
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "kebab-case")]
pub enum CheckStatus {
    /// The check has run.
    Done(Findings),
    /// The check or the repair could not run.
    Failed {
        /// The error message.
        why: String,
    },
}

impl From<Result<Findings>> for CheckStatus {
    fn from(outcome: Result<Findings>) -> Self {
        outcome.map_or_else(|error| Self::Failed { why: format!("{error:#}") }, Self::Done)
    }
}

/// The result of a check.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Findings {
    /// The stores of apps that were read.
    pub checked: BTreeSet<String>,
    /// The damage that was found.
    pub damaged: Vec<Damage>,
    /// The stores that could not be checked, each with the reason.
    pub unchecked: Vec<(String, String)>,
    /// The stores that this node leads, each with a node whose replica differed from the others.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub differing: Vec<(String, NodeId)>,
    /// Statements of a repair about the writes that it could not apply.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

impl Findings {
    /// Records the outcome of checking `store`.
    pub fn add(&mut self, store: &str, outcome: Result<Vec<Damage>>) {
        match outcome {
            Ok(damage) => self.damaged.extend(damage),
            Err(error) => self.unchecked.push((store.into(), format!("{error:#}"))),
        }
    }
}

/// A request to check and prepare the move of a store.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PlanMove {
    /// The new home.
    pub to: NodeId,
}

/// The response to [`PlanMove`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MovePlan {
    /// The current home, to which the move request must be sent.
    pub home: NodeId,
    /// Warnings for the operator.
    pub notes: Vec<String>,
    /// The app's record, from which an operator derives the one with the new home.
    pub app: Base64Wire,
    /// The site within which the store moves, if it has `per`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<StoreSite>,
    /// Whether all nodes accept a record that keeps the date of the app's version.
    #[serde(default)]
    pub keeps_date: bool,
}

/// The declaration in `record`, with `to` as the home of `store`. If it `keeps_date`, it still shows the time and
/// author of the app's version.
pub fn with_home(
    record: &Record,
    store: &ComponentId,
    to: NodeId,
    keeps_date: bool,
) -> Option<RecordBody> {
    let mut app = record.app()?.clone();
    app.providers.get_mut(&store.name)?.node = Some(to);
    let body = record.body.with_app(app);
    Some(if keeps_date { body.declared_as(record.declared()) } else { body })
}

/// A request to move a store, sent to its home.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MoveStore {
    /// The new home.
    pub to: NodeId,
    /// The record that makes that node the home. In a mesh without operators, the current home signs it.
    #[serde(default)]
    pub record: Option<Base64Wire>,
}

/// The progress of a move.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "kebab-case")]
pub enum MoveStatus {
    /// The data is being sent.
    Copying {
        /// The data sent so far. It includes concurrent writes, so it may exceed `of`.
        sent: StoreSize,
        /// The size of the store.
        of: StoreSize,
    },
    /// The new home has the store.
    Moved {
        /// The new home.
        to: NodeId,
    },
    /// The move has failed.
    Failed {
        /// The error message.
        why: String,
    },
}

/// A declared store that is replicated or whose home is elected, at one site. `GET /v1/stores` lists them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeclaredStore {
    /// The store and its site. A store with `per` that has no site yet is listed once, without one.
    #[serde(flatten)]
    pub instance: StoreInstance,
    /// The label that defines its sites.
    pub per: Option<String>,
    /// The nodes that have its data as its home: one, unless there is a problem.
    pub homes: Vec<NodeId>,
    /// The reason why it does not serve or needs attention, with the remedy.
    pub problem: Option<String>,
    /// The replicas, if it is replicated. It then has no `homes`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replication: Option<ReplicaSet>,
    /// Its identity and its histories.
    #[serde(flatten)]
    pub identity: StoreIdentity,
}

/// The query of `GET /v1/stores`. Each field that is set narrows the list.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct StoresQuery {
    /// An app.
    pub app: Option<AppName>,
    /// A store.
    pub store: Option<ComponentId>,
    /// A site, as `LABEL=VALUE`. Stores without that label are listed too.
    pub site: Option<String>,
    /// A node that may have a replica. It does not narrow the stores without replicas.
    pub node: Option<NodeId>,
    /// `false` leaves out the replicated stores, whose nodes would have to be queried.
    pub replicas: Option<bool>,
    /// `true` adds the stores whose declaration names their home. Earlier clients would take those for elected ones.
    pub all: Option<bool>,
}

/// A request to make a node the home of an elected store. It goes to each other home, and then to that node.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct AssignStore {
    /// The store's site.
    pub site: Option<StoreSite>,
    /// The new home.
    pub to: NodeId,
    /// Whether the new home only checks that it can take the store.
    #[serde(default)]
    pub is_dry_run: bool,
}

/// The response to [`AssignStore`].
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "kebab-case")]
pub enum AssignStatus {
    /// The node has done its part.
    Done,
    /// The node has changed nothing.
    Failed {
        /// The error message.
        why: String,
    },
}

/// A request about the record that keeps a store deleted: `POST /v1/stores/APP/STORE/deletion`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RecordDeletion {
    /// The site; `None` for all of them.
    pub site: Option<StoreSite>,
    /// Whether to write nothing.
    pub is_dry_run: bool,
}

/// The response to [`RecordDeletion`].
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "kebab-case")]
pub enum DeletionPlan {
    /// The deletion can be recorded.
    Ready {
        /// The content of its record.
        deletion: StoreDeletion,
        /// Whether an app has declared the store, and no deletion was recorded after that app's last change.
        is_due: bool,
    },
    /// The store is declared, but for no node of the site. The deletion can be recorded, and they then set its data aside.
    Unselected {
        /// The content of its record.
        deletion: StoreDeletion,
    },
    /// A version of the app that is in force declares the store.
    Declared,
    /// The mesh can't have the record.
    Unsupported {
        /// The reason.
        why: String,
    },
}

/// A request to delete a node's data of a store.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct DeleteStore {
    /// Whether to also delete a copy of a store whose home is another node.
    #[serde(default)]
    pub copies: bool,
}

/// The response to [`DeleteStore`].
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "kebab-case")]
pub enum DeleteStatus {
    /// The data is deleted.
    Deleted {
        /// The size that it had.
        size: StoreSize,
    },
    /// The deletion has failed.
    Failed {
        /// The error message.
        why: String,
    },
}
