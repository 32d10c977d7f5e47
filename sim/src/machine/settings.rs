//! Settings shared by all nodes of a run.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wattle_contracts::id::{ComponentId, Digest, NodeId};
use wattle_mesh_core::{outbox, records};
use wattle_mesh_net::Timing;

use crate::mutant::Mutant;
use crate::outside::OutsideHost;
use crate::wasm::Code;

/// Settings shared by all nodes of a run.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Intervals and timeouts: the shipped defaults, unless a scenario slows them down.
    pub timing: Timing,
    /// Whether nodes gossip. Without gossip, each knows only the peers that it is connected to.
    pub gossip: bool,
    /// The gossip implementation.
    pub gossip_by: GossipBy,
    /// The connection model.
    pub fidelity: Fidelity,
    /// Whether nodes have TCP addresses to fall back to.
    pub tcp: bool,
    /// The limits of a node's records.
    pub records: records::Limits,
    /// The configuration of a node's outbox.
    pub outbox: outbox::Config,
    /// The time to fetch, compile and start a component.
    pub start: Duration,
    /// The nodes on thin lines, each with the further time for which the files of a start arrive.
    pub downloads: BTreeMap<NodeId, Duration>,
    /// The behaviour of stub components.
    pub behaviours: BTreeMap<ComponentId, Behaviour>,
    /// The nodes on which versions of components can't be started.
    pub refused: BTreeMap<Digest, BTreeSet<NodeId>>,
    /// The scripts of external hosts and brokers, by name.
    pub outside: BTreeMap<String, OutsideHost>,
    /// The compiled components of the scenario's apps, if real ones are to run.
    pub code: Option<Code>,
    /// The injected bug, if any.
    pub broken: Option<Mutant>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            timing: Timing::default(),
            gossip: true,
            gossip_by: GossipBy::Chitchat,
            fidelity: Fidelity::Pipes,
            tcp: false,
            records: records::Limits::default(),
            outbox: outbox::Config::default(),
            start: Duration::from_millis(500),
            behaviours: BTreeMap::new(),
            refused: BTreeMap::new(),
            downloads: BTreeMap::new(),
            outside: BTreeMap::new(),
            code: None,
            broken: None,
        }
    }
}

/// The gossip implementation that carries the nodes' statements.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GossipBy {
    /// The shipped implementation.
    Chitchat,
    /// A faster substitute with the same exchange pattern, for hundreds of nodes.
    StandIn,
}

/// The model of connections between nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Fidelity {
    /// Pipes with the timing of QUIC.
    #[default]
    Pipes,
    /// Real QUIC over datagrams.
    Quic,
}

/// The behaviour of a stub component.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Behaviour {
    /// The time to handle a call or a message.
    pub takes: Duration,
    /// The failure rate, in millionths.
    pub fails_ppm: u32,
}

impl Default for Behaviour {
    fn default() -> Self {
        Self { takes: Duration::from_millis(5), fails_ppm: 0 }
    }
}
