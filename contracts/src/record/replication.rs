//! The replication of an embedded store.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{ComponentSpec, ProviderSpec, StoreInstance};
use crate::id::{CellName, LabelSelector};

/// The declared replicas of a store. Needs Wattle 0.3.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replication {
    /// The number of replicas, or [`Self::ALL`]. A tiebreaker is not counted.
    pub replicas: u32,
    /// The behaviour during a network partition.
    pub mode: ReplicationMode,
    /// The label whose value should differ between the replicas' nodes, where possible.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spread: Option<String>,
    /// The labels of a node with an additional voter that never serves the store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tiebreaker: Option<LabelSelector>,
    /// Whether the manifest has no `replicas`, and the store remains a group of one. Wattle 0.3 reads `replicas = 1`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_implied: bool,
}

/// The replicas that serve a store during a network partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ReplicationMode {
    /// Those on the side with a majority. The store is linearizable.
    Majority,
    /// All of them. They merge afterwards.
    EachSide,
}

impl Replication {
    /// The number of replicas that stands for one on each eligible node.
    pub const ALL: u32 = ComponentSpec::ALL_REPLICAS;
    /// The maximum number of replicas, other than [`Self::ALL`].
    pub const MAX_REPLICAS: u32 = 7;
    /// The replication of a group whose manifest has no `replicas`.
    pub const IMPLIED: Self = Self {
        replicas: 1,
        mode: ReplicationMode::Majority,
        spread: None,
        tiebreaker: None,
        is_implied: true,
    };
}

impl fmt::Display for ReplicationMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Majority => "majority",
            Self::EachSide => "each-side",
        })
    }
}

impl StoreInstance {
    /// The command with which an operator continues this store without a quorum.
    pub fn take_over_command(&self) -> String {
        format!("wattle store take-over {}{}", self.store, self.site_flag())
    }

    /// The id of its site, if that is one of the roster and not the value of another label.
    pub fn cell(&self) -> Option<CellName> {
        self.site.as_ref().filter(|site| site.label == CellName::LABEL)?.value.parse().ok()
    }

    /// The command that continues it after the loss of all machines of its site, if that is one of the roster.
    pub fn rebuild_command(&self) -> Option<String> {
        self.cell().map(|id| format!("wattle site rebuild {}={id}", CellName::LABEL))
    }

    /// The flag that selects its site in a command, after a space; empty if it has no site.
    pub fn site_flag(&self) -> String {
        let site = self.site.as_ref().map(|site| match site.label.as_str() {
            CellName::LABEL => format!(" --cell {}", site.value),
            _ => format!(" --site {site}"),
        });
        site.unwrap_or_default()
    }
}

impl ProviderSpec {
    /// The replication that its manifest states.
    pub fn stated_replication(&self) -> Option<Box<Replication>> {
        self.replication.clone().filter(|it| {
            **it != Replication { mode: it.mode, ..Replication::IMPLIED }
                || !self.kind.is_stateful()
        })
    }

    /// Whether the office keeps a copy of the store: on a tiebreaker, from bundles, or in the history of a site.
    pub fn keeps_office_copy(&self) -> bool {
        self.office_copy
            || (self.per.is_some() && self.history().is_some())
            || self.replication.as_ref().is_some_and(|it| it.tiebreaker.is_some())
    }

    /// The mode of replication, if this declares a replicated store.
    pub fn replication_mode(&self) -> Option<ReplicationMode> {
        self.replication.as_ref().map(|replication| replication.mode)
    }
}
