//! The statements that a node signs and gossips about itself.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{ComponentId, Digest, Labels};
pub use wattle_contracts::record::Declaration;

use super::membership::{LEFT, reach};
use super::outbox::LostMessages;

/// The description of a node. Changes rarely.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct About {
    /// Its labels.
    pub labels: Labels,
    /// The version of its software.
    pub version: String,
    /// The address of its HTTP gateway, if it has one.
    pub http: Option<String>,
}

/// The components and artifacts of a node. Changes when something is placed.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Runs {
    /// The components and providers that it serves now.
    ///
    /// Each comes with its declaration, so that outdated replicas can be told from current ones.
    pub components: BTreeMap<ComponentId, Declaration>,
    /// The artifacts that it holds, and others may fetch.
    pub artifacts: Vec<Digest>,
    /// The components that it should run but can't.
    pub failing: BTreeMap<ComponentId, StartFailure>,
}

/// A failure to run a component.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct StartFailure {
    /// The declaration that was tried.
    pub declaration: Declaration,
    /// The reason, for the operator.
    pub why: String,
}

/// The durable messages that a node holds for one app.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Backlog {
    /// The number of messages that wait for delivery.
    pub waiting: u64,
    /// The number of messages that wait for an operator.
    pub parked: u64,
    /// A lower bound of the age of the oldest one that waits, in minutes; 0 while that is not worth a warning.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub waited_minutes: u32,
    /// The period that covers the gaps of the app's inboxes in the node's logs, until they are dismissed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost: Option<LostMessages>,
}

impl Backlog {
    /// Whether any message waits or is parked.
    pub fn has_messages(&self) -> bool {
        self.waiting > 0 || self.parked > 0
    }
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

/// The load of a node. Changes constantly.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Load {
    /// Calls under way.
    pub busy: u32,
    /// Maximum number of concurrent calls.
    pub capacity: u32,
    /// Resident memory of its process, in bytes.
    pub memory_bytes: u64,
    /// The load of each component that it runs or for which calls wait here: a [`ComponentLoad`]
    /// packed into one number.
    pub components: BTreeMap<ComponentId, u32>,
}

/// The load of a component on a node.
///
/// The first version of Wattle knows only the calls, and its format has no room for more. So the
/// percentage is packed into the upper half of the same number. It is set only for components with
/// a replica range, which that version does not know.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ComponentLoad {
    /// Calls under way.
    pub calls: u16,
    /// The smoothed load in percent of its capacity there; 0 if its replica count is fixed.
    pub busy_percent: u16,
}

impl From<ComponentLoad> for u32 {
    fn from(load: ComponentLoad) -> Self {
        (Self::from(load.busy_percent) << u16::BITS) | Self::from(load.calls)
    }
}

impl From<u32> for ComponentLoad {
    fn from(number: u32) -> Self {
        let half = |number: u32| u16::try_from(number & u32::from(u16::MAX)).unwrap_or(u16::MAX);
        Self { calls: half(number), busy_percent: half(number >> u16::BITS) }
    }
}

impl Load {
    /// The load of a component.
    pub fn of(&self, component: &ComponentId) -> ComponentLoad {
        self.components.get(component).copied().unwrap_or_default().into()
    }
}

/// The statement on the topic `about`: the node's description and its addresses.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct AboutStatement {
    /// The node's description.
    pub about: About,
    /// Its addresses.
    pub addresses: Vec<String>,
}

/// The topics of gossip.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Topic {
    /// The node's description.
    About,
    /// Its components and artifacts.
    Runs,
    /// Its load.
    Load,
    /// Its reachability report.
    Reach,
    /// The head of its audit log.
    Audit,
    /// The notes on its timers. They are only pushed, since Wattle 0.3 drops an exchange with a topic that it doesn't know.
    Timers,
    /// Its goodbye. This is not gossiped: a leaving node sends it to its peers.
    Left,
}

impl Topic {
    /// The topics that are gossiped.
    pub const GOSSIPED: [Topic; 5] =
        [Topic::About, Topic::Runs, Topic::Load, Topic::Reach, Topic::Audit];

    /// The topic with this name, if it is pushed within the cell.
    pub fn pushed(name: &str) -> Option<Self> {
        Self::GOSSIPED.into_iter().chain([Self::Timers]).find(|topic| topic.name() == name)
    }

    /// Whether its statements must spread quickly, because calls and their routes depend on them.
    pub fn is_urgent(self) -> bool {
        matches!(self, Topic::About | Topic::Runs | Topic::Reach)
    }

    /// The topic's name on the wire.
    pub fn name(self) -> &'static str {
        match self {
            Topic::About => "about",
            Topic::Runs => "runs",
            Topic::Load => "load",
            Topic::Reach => reach::TOPIC,
            Topic::Audit => "audit",
            Topic::Timers => "timers",
            Topic::Left => LEFT,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_load_encoding_is_unchanged_for_a_fixed_number_of_replicas() {
        for (calls, busy_percent, number) in
            [(7, 0, 7), (0, 1, 0x1_0000), (u16::MAX, u16::MAX, u32::MAX)]
        {
            let load = ComponentLoad { calls, busy_percent };
            assert_eq!(u32::from(load), number);
            assert_eq!(ComponentLoad::from(number), load);
        }
    }
}
