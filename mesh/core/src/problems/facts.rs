//! The facts about nodes and sites that a survey needs beside the health of apps.

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::id::{CellName, LocalName, NodeId};
use wattle_contracts::record::UpgradeState;
use wattle_contracts::trust::UnixMillis;

use super::Conditions;
use crate::roster::SiteTitles;

/// One node's knowledge of the machines of its mesh. It leaves out closed sites, and those of which it gets no news.
#[derive(Debug, Clone, Default)]
pub struct MeshFacts {
    /// The members, by id.
    pub nodes: BTreeMap<NodeId, NodeFacts>,
    /// The names of the sites.
    pub titles: SiteTitles,
    /// Pairs of live nodes of one site, of which the first does not reach the second.
    pub cuts: Vec<[NodeId; 2]>,
    /// The offline sites whose last bundle is older than expected.
    pub overdue: BTreeSet<CellName>,
    /// The webhooks that don't get their alerts, each with the time of the first failure if that is known.
    pub failing_destinations: BTreeMap<LocalName, Option<UnixMillis>>,
}

/// The state of one member.
#[derive(Debug, Clone)]
pub struct NodeFacts {
    /// Its id before any key rotation.
    pub first_id: NodeId,
    /// Its name, or else its short id.
    pub name: String,
    /// Its site.
    pub cell: CellName,
    /// Whether it responds.
    pub standing: Standing,
    /// Whether its line is metered, so that its silence is noticed late.
    pub is_metered: bool,
    /// The time of the last contact, if it is not up and that is known.
    pub last_contact: Option<UnixMillis>,
    /// The conditions that it has announced.
    pub conditions: Conditions,
    /// The state of its certificate.
    pub certificate: CertificateState,
    /// Whether its right to renew certificates ends soon, or has ended.
    pub is_ending_renewer: bool,
    /// Its state in the declared upgrade of Wattle.
    pub upgrade: UpgradeState,
    /// Whether it has found damage in a store.
    pub has_damage: bool,
    /// Whether another node runs with its key.
    pub has_duplicate_key: bool,
    /// Whether other members refuse it. A node knows that only of itself.
    pub is_refused: bool,
}

impl NodeFacts {
    /// A node that is up, and has no problem.
    pub fn new(id: NodeId, name: String, cell: CellName) -> Self {
        Self {
            first_id: id,
            name,
            cell,
            standing: Standing::Up,
            is_metered: false,
            last_contact: None,
            conditions: Conditions::default(),
            certificate: CertificateState::Valid,
            is_ending_renewer: false,
            upgrade: UpgradeState::Idle,
            has_damage: false,
            has_duplicate_key: false,
            is_refused: false,
        }
    }
}

/// Whether a node responds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// It does.
    Up,
    /// It does not, but a live node still reports that it reaches it.
    Vouched,
    /// It does not.
    Down,
    /// It has announced its stop.
    Stopped,
    /// Only bundles tell of it.
    Offline,
}

/// The state of a node's certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CertificateState {
    /// Nothing needs to be done.
    Valid,
    /// It should have been renewed by now.
    Late,
    /// It has expired.
    Expired,
}
