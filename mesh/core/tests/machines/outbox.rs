//! Tests of both halves.

mod carried;
mod cases;
mod handling;
mod outages;
mod referrals;
mod retention;
mod schedules;
mod sites;
mod space;

use std::collections::BTreeSet;
use std::time::Duration;

use wattle_contracts::id::{NodeId, Subject};
use wattle_contracts::message::{DeliveryReply, Group, GroupSite};
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::outbox::*;
use wattle_mesh_core::time::Time;

const PUBLISHER: NodeId = NodeId::from_bytes([1; 32]);
const RECEIVERS: [NodeId; 2] = [NodeId::from_bytes([2; 32]), NodeId::from_bytes([3; 32])];

fn at(millis: u64) -> Time {
    Time::since_start(Duration::from_millis(millis))
}

fn group() -> Group {
    "shop/ledger".parse().unwrap()
}

fn config() -> Config {
    Config { window: 8, batch: 4, lanes: 2, tries: 5, ..Config::default() }
}

/// The reachable nodes in a test.
#[derive(Default, Clone)]
struct Roads {
    connected: BTreeSet<NodeId>,
    serving: Vec<NodeId>,
    vacated: Option<OutboxTime>,
    has_inbox: bool,
}

impl Reach for Roads {
    fn has_inbox(&self, _: &Group, _: NodeId) -> bool {
        self.has_inbox
    }

    fn connected(&self, node: NodeId) -> bool {
        self.connected.contains(&node)
    }

    fn serving(&self, _: &Group) -> Vec<NodeId> {
        let reached = |node: &&NodeId| self.connected.contains(node);
        self.serving.iter().filter(reached).copied().collect()
    }

    fn vacated(&self, _: &GroupSite) -> Option<OutboxTime> {
        self.vacated
    }
}
