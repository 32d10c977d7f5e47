//! The state of an elected store's home, and its explanation for operators.

use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::record::{ProviderSpec, StoreInstance};

/// Maximum number of nodes named in an explanation.
const MAX_NAMED: usize = 4;

/// The state of the home of one store at one site.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HomeState {
    /// This node has the data.
    Home(NodeId),
    /// Each of these nodes has data of its own, and serves its own callers.
    Conflict(Vec<NodeId>),
    /// No node serves the store.
    Waiting(HomeWait),
}

/// The reason why a store has no home.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HomeWait {
    /// No known node is eligible.
    NoNode,
    /// The election is under way, and these nodes have not voted.
    Election(Vec<NodeId>),
    /// All eligible nodes hold other data under the store's name.
    Occupied(Vec<NodeId>),
    /// The previous home has passed the store on to this node, which has not taken it yet.
    Moving(NodeId),
    /// Other nodes name this home, whose own record has not arrived.
    Unconfirmed(NodeId),
    /// The home has left the site, with the data.
    Relabelled(NodeId),
    /// The home was revoked.
    Revoked(NodeId),
    /// The home was revoked, and the office may have a copy.
    Lost(NodeId),
    /// The site is being rebuilt, and the office takes the store over once a new machine has joined.
    Rebuilding,
    /// The site is being rebuilt, and an operator restores the office's copy there.
    AwaitsBackup,
}

impl HomeWait {
    /// Whether the store never had a home, so that one may be elected.
    pub fn is_open(&self) -> bool {
        matches!(self, Self::NoNode | Self::Election(_) | Self::Occupied(_))
    }

    /// Whether the office may have the store's data, so that it must not start empty.
    pub fn may_have_copy(&self) -> bool {
        matches!(self, Self::Lost(_) | Self::Rebuilding | Self::AwaitsBackup)
    }

    /// The nodes whose next step ends the wait; `None` if only an operator can end it.
    pub fn awaited(&self) -> Option<&[NodeId]> {
        match self {
            Self::NoNode => Some(&[]),
            Self::Election(nodes) => Some(nodes),
            Self::Moving(node) | Self::Unconfirmed(node) => Some(std::slice::from_ref(node)),
            Self::Occupied(_)
            | Self::Relabelled(_)
            | Self::Revoked(_)
            | Self::Lost(_)
            | Self::Rebuilding
            | Self::AwaitsBackup => None,
        }
    }
}

impl HomeState {
    /// The only home, if there is exactly one.
    pub fn home(&self) -> Option<NodeId> {
        match self {
            Self::Home(home) => Some(*home),
            Self::Conflict(_) | Self::Waiting(_) => None,
        }
    }

    /// The state of the store that `spec` declares, whose data may have outlived its home.
    #[must_use]
    pub fn considering_copies(self, spec: &ProviderSpec) -> Self {
        match self {
            Self::Waiting(HomeWait::Revoked(home))
                if spec.keeps_office_copy() && spec.per.as_deref() == Some(CellName::LABEL) =>
            {
                Self::Waiting(HomeWait::Lost(home))
            }
            state => state,
        }
    }

    /// The problem of `instance` in this state, with the remedy; `None` if it has exactly one home.
    pub fn problem(&self, instance: &StoreInstance) -> Option<String> {
        let assign = format!("wattle store assign {} --to", instance.store);
        let wait = match self {
            Self::Home(_) => return None,
            Self::Conflict(homes) => {
                return Some(format!(
                    "{instance} has {} homes with separate data, on {}: relabel the nodes that belong to another site \
                     (with a new invitation, if theirs binds the label), or choose the home that stays: {assign} NODE",
                    homes.len(),
                    listed(homes)
                ));
            }
            Self::Waiting(wait) => wait,
        };
        let why = match wait {
            HomeWait::NoNode => "it waits for a node with its labels".into(),
            HomeWait::Election(nodes) if nodes.is_empty() => {
                "it is being elected, which needs contact with another node".into()
            }
            HomeWait::Election(nodes) => format!("its election waits for {}", listed(nodes)),
            HomeWait::Occupied(nodes) => format!(
                "each eligible node ({}) holds other data of this store; add a node, or use that data here: {assign} NODE",
                listed(nodes)
            ),
            HomeWait::Moving(to) => format!("it is moving to node {}", to.short()),
            HomeWait::Unconfirmed(home) => {
                format!("it waits for the record of node {}, which has its data", home.short())
            }
            HomeWait::Relabelled(home) => format!(
                "node {} has its data, but now belongs to another site; restore that node's label, or start with an \
                 empty store: {assign} NODE",
                home.short()
            ),
            HomeWait::Revoked(home) => format!(
                "node {} had its data, and was revoked; to start with an empty store: {assign} NODE",
                home.short()
            ),
            HomeWait::Lost(home) => format!(
                "node {} had its data, and was revoked; to continue from the office's copy: {}",
                home.short(),
                instance.rebuild_command().unwrap_or_else(|| instance.take_over_command())
            ),
            HomeWait::Rebuilding => {
                "its site is being rebuilt, and it continues from the office's copy on a new machine".into()
            }
            HomeWait::AwaitsBackup => format!(
                "its site is being rebuilt, and it waits for the office's copy, which `wattle bundle setup` restores on \
                 the first new machine; with a line, at the office: {}",
                instance.rebuild_command().unwrap_or_default()
            ),
        };
        Some(format!("{instance} has no home: {why}"))
    }

    /// Like [`Self::problem`], with the remedy for an election that waits for a node which `is_lost`.
    pub fn problem_with_lost(
        &self,
        instance: &StoreInstance,
        is_lost: impl Fn(NodeId) -> bool,
    ) -> Option<String> {
        let problem = self.problem(instance)?;
        let Self::Waiting(HomeWait::Election(nodes)) = self else { return Some(problem) };
        Some(match nodes.iter().copied().find(|node| is_lost(*node)) {
            Some(node) => format!(
                "{problem}; {} can't be reached, and if it is gone for good: wattle access revoke NODE",
                node.short()
            ),
            None => problem,
        })
    }
}

fn listed(nodes: &[NodeId]) -> String {
    let named: Vec<String> = nodes.iter().take(MAX_NAMED).map(|node| node.short()).collect();
    match nodes.len().saturating_sub(MAX_NAMED) {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}
