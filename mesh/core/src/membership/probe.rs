//! Probes nodes: directly, and through other nodes if there is no response.
//!
//! The scheme is SWIM's (Das, Gupta, Motivala, 2002, section 3), with one difference: every connection
//! has keep-alives ([`crate::keepalive`]), so a peer is probed only when their response is
//! overdue. A node that responds through a third node is alive, whatever happened to the direct
//! path. That distinguishes a partial partition from a dead node within a second or two, long
//! before a connection times out.
//!
//! Nodes without a connection are probed forever, with backoff, since a path through a third node
//! may appear at any time.
//!
//! Bounds: [`Config::at_once`] probes of this node's own, [`MAX_RELAYED`] for other nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::seq::IteratorRandom as _;
use rand::{Rng, RngExt as _};
use wattle_contracts::control::Probe;
use wattle_contracts::id::NodeId;

use crate::line;
use crate::local_health::LocalHealth;
use crate::time::Time;

/// Maximum number of probes that this node relays for others at once.
pub const MAX_RELAYED: usize = 1024;

/// Timing and limits of probes. The timeouts grow with the round trip, and while either node is late.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Config {
    /// Timeout of a direct probe, after which the node is probed through others.
    pub patience: Duration,
    /// Total timeout of a probe.
    pub give_up: Duration,
    /// Interval between probes of a node that is not reached directly.
    pub again: Duration,
    /// Maximum interval between probes of a node that nobody reaches.
    pub slowest: Duration,
    /// Number of relays for an indirect probe (the k of SWIM).
    pub relays: usize,
    /// Maximum number of nodes that are probed at once.
    pub at_once: usize,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            patience: Duration::from_millis(400),
            give_up: Duration::from_millis(1500),
            again: Duration::from_secs(1),
            slowest: Duration::from_secs(15),
            relays: 3,
            at_once: 32,
        }
    }
}

/// The result of a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Probed {
    /// The node responds directly.
    Direct,
    /// The node responds only through this relay.
    Via(NodeId),
    /// The node does not respond.
    Silent,
}

/// A node to monitor.
#[derive(Debug, Clone, Copy)]
pub struct ProbedMember {
    /// The node.
    pub node: NodeId,
    /// Whether there is a connection to it.
    pub linked: bool,
    /// Whether the response to a keep-alive is overdue.
    pub is_overdue: bool,
    /// The round trip to it, as far as that is known.
    pub round_trip: Duration,
    /// The health that it has announced.
    pub health: LocalHealth,
}

/// An action for the driver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Send this to a connected node.
    Send(NodeId, Probe),
    /// Report the result of a probe.
    Found(NodeId, Probed),
}

/// The probes in flight.
#[derive(Debug)]
pub struct Prober {
    config: Config,
    health: LocalHealth,
    watched: BTreeMap<NodeId, Watch>,
    asked: BTreeMap<u64, Asked>,
    relayed: BTreeMap<u64, Relayed>,
    /// The peers that are not asked to relay probes.
    excluded: BTreeSet<NodeId>,
}

#[derive(Debug)]
struct Watch {
    linked: bool,
    /// Whether it has no connection, or one whose response is overdue.
    is_in_doubt: bool,
    round_trip: Duration,
    health: LocalHealth,
    /// The earliest time of its next probe.
    next: Time,
    wait: Duration,
    found: Probed,
    asking: bool,
}

impl Watch {
    /// The end of a probe that a node with `own` health begins at `now`.
    fn gives_up_at(&self, now: Time, own: LocalHealth, config: &Config) -> Time {
        let base = own.or_worse(self.health).stretch(config.give_up);
        now.plus(line::timeout(base, self.round_trip))
    }
}

#[derive(Debug)]
struct Asked {
    target: NodeId,
    /// The time of the indirect probe, unless that was sent already.
    indirect: Option<Time>,
    relays: Vec<NodeId>,
    until: Time,
}

/// A probe that this node relays for another node.
#[derive(Debug)]
struct Relayed {
    asker: NodeId,
    nonce: u64,
    target: NodeId,
    until: Time,
}

impl Prober {
    /// A prober without probes in flight.
    pub fn new(config: Config) -> Self {
        Self {
            config,
            health: LocalHealth::default(),
            watched: BTreeMap::new(),
            asked: BTreeMap::new(),
            relayed: BTreeMap::new(),
            excluded: BTreeSet::new(),
        }
    }

    /// Sets the peers that are not asked to relay probes.
    pub fn exclude_relays(&mut self, peers: BTreeSet<NodeId>) {
        self.excluded = peers;
    }

    /// Extends the running probes by a time in which this process did not run. `health` applies to later ones.
    pub fn postpone(&mut self, by: Duration, health: LocalHealth) {
        self.health = health;
        self.asked.values_mut().for_each(|asked| asked.until = asked.until.plus(by));
    }

    /// Records a sign of life on a connection to `node`.
    pub fn heard(&mut self, node: NodeId, out: &mut Vec<Action>) {
        let Some(watch) = self.watched.get_mut(&node) else { return };
        watch.is_in_doubt = !watch.linked;
        watch.wait = self.config.again;
        if watch.linked && watch.found != Probed::Direct {
            watch.found = Probed::Direct;
            out.push(Action::Found(node, Probed::Direct));
        }
    }

    /// Handles a probe message from `from`.
    pub fn receive(
        &mut self,
        now: Time,
        from: NodeId,
        probe: Probe,
        rng: &mut impl Rng,
        out: &mut Vec<Action>,
    ) {
        match probe {
            Probe::Ping { nonce } => out.push(Action::Send(from, Probe::Ack { nonce })),
            Probe::PingFor { nonce, target } => {
                if let Some(watch) = self.watched.get(&target).filter(|watch| watch.linked)
                    && target != from
                    && self.relayed.len() < MAX_RELAYED
                {
                    let until = watch.gives_up_at(now, self.health, &self.config);
                    let own = rng.random();
                    self.relayed.insert(own, Relayed { asker: from, nonce, target, until });
                    out.push(Action::Send(target, Probe::Ping { nonce: own }));
                }
            }
            Probe::Ack { nonce } => self.answered(from, nonce, out),
        }
    }

    fn answered(&mut self, from: NodeId, nonce: u64, out: &mut Vec<Action>) {
        // Accept the ack only from the probed node: nobody may answer for another.
        if self.relayed.get(&nonce).is_some_and(|relayed| relayed.target == from)
            && let Some(Relayed { asker, nonce, .. }) = self.relayed.remove(&nonce)
        {
            out.push(Action::Send(asker, Probe::Ack { nonce }));
        }
        let Some(asked) = self.asked.get(&nonce) else { return };
        let target = asked.target;
        let found = match () {
            () if target == from => Probed::Direct,
            () if asked.relays.contains(&from) => Probed::Via(from),
            () => return,
        };
        self.asked.remove(&nonce);
        if let Some(watch) = self.watched.get_mut(&target) {
            watch.asking = false;
            watch.wait = self.config.again;
            // It has responded directly since, so the indirect result is outdated.
            if !watch.is_in_doubt && found != Probed::Direct {
                return;
            }
            watch.found = found;
            if found == Probed::Direct {
                watch.is_in_doubt = !watch.linked;
            }
            out.push(Action::Found(target, found));
        }
    }

    /// Sends the probes that are due. `members` are all nodes except this one and those that have
    /// left.
    pub fn tick(
        &mut self,
        now: Time,
        members: &[ProbedMember],
        rng: &mut impl Rng,
        out: &mut Vec<Action>,
    ) {
        self.update_members(now, members, out);
        self.relayed.retain(|_, relayed| now < relayed.until);
        self.expire(now, out);
        self.probe_indirectly(now, rng, out);
        let mut due: Vec<(Time, NodeId)> = self
            .watched
            .iter()
            .filter(|(_, watch)| watch.is_in_doubt && !watch.asking && watch.next <= now)
            .map(|(node, watch)| (watch.next, *node))
            .collect();
        due.sort_unstable();
        due.truncate(self.config.at_once.saturating_sub(self.asked.len()));
        for (_, target) in due {
            let Some(watch) = self.watched.get_mut(&target) else { continue };
            watch.asking = true;
            watch.next = now.plus(watch.wait);

            let nonce = rng.random();
            let linked = watch.linked;
            let health = self.health.or_worse(watch.health);
            let patience = health.stretch(self.config.patience) + watch.round_trip;
            let indirect = if linked { now.plus(patience) } else { now };
            let until = watch.gives_up_at(now, self.health, &self.config);
            let asked = Asked { target, indirect: Some(indirect), relays: Vec::new(), until };
            self.asked.insert(nonce, asked);
            if linked {
                out.push(Action::Send(target, Probe::Ping { nonce }));
            }
        }
        self.probe_indirectly(now, rng, out);
    }

    /// The next time at which [`Prober::tick`] has work, unless the members change or something is
    /// received.
    pub fn wake_at(&self) -> Time {
        let watched = self.watched.values().filter(|watch| watch.is_in_doubt && !watch.asking);
        let watched = watched.map(|watch| watch.next);
        let asked = self.asked.values().map(|asked| asked.indirect.unwrap_or(asked.until));
        let asked = asked.chain(self.asked.values().map(|asked| asked.until));
        let relayed = self.relayed.values().map(|relayed| relayed.until);
        watched.chain(asked).chain(relayed).min().unwrap_or(Time::NEVER)
    }

    fn update_members(&mut self, now: Time, members: &[ProbedMember], out: &mut Vec<Action>) {
        let again = self.config.again;
        let known: BTreeMap<NodeId, &ProbedMember> =
            members.iter().map(|member| (member.node, member)).collect();
        self.watched.retain(|node, _| known.contains_key(node));
        self.asked.retain(|_, asked| known.contains_key(&asked.target));
        for (node, &ProbedMember { linked, is_overdue, round_trip, health, .. }) in known {
            let watch = self.watched.entry(node).or_insert_with(|| Watch {
                linked,
                is_in_doubt: false,
                round_trip,
                health,
                next: now,
                wait: again,
                found: Probed::Direct,
                asking: false,
            });
            (watch.is_in_doubt, watch.round_trip) = (!linked || is_overdue, round_trip);
            watch.health = health;
            if watch.linked != linked {
                (watch.linked, watch.next, watch.wait) = (linked, now, again);
                if linked && watch.found != Probed::Direct {
                    watch.found = Probed::Direct;
                    // An indirect response may have arrived after the connection came up.
                    out.push(Action::Found(node, Probed::Direct));
                }
            }
        }
    }

    fn expire(&mut self, now: Time, out: &mut Vec<Action>) {
        let over = self.asked.extract_if(.., |_, asked| asked.until <= now);
        for (_, Asked { target, .. }) in over {
            let Some(watch) = self.watched.get_mut(&target) else { continue };
            watch.asking = false;
            // It may have responded directly in the meantime.
            if watch.is_in_doubt {
                watch.wait = (watch.wait * 2).min(self.config.slowest);
                watch.next = now.plus(watch.wait);
                watch.found = Probed::Silent;
                out.push(Action::Found(target, Probed::Silent));
            }
        }
    }

    fn probe_indirectly(&mut self, now: Time, rng: &mut impl Rng, out: &mut Vec<Action>) {
        let Self { asked, watched, config, excluded, .. } = self;
        for (nonce, asked) in asked {
            if asked.indirect.is_none_or(|at| now < at) {
                continue;
            }
            asked.indirect = None;
            let target = asked.target;
            let answers = |watch: &Watch| watch.linked && watch.found == Probed::Direct;
            let others = watched
                .iter()
                .filter(|(node, watch)| {
                    **node != target && answers(watch) && !excluded.contains(node)
                })
                .map(|(node, _)| *node);
            asked.relays = others.sample(rng, config.relays);
            let ask =
                |relay: &NodeId| Action::Send(*relay, Probe::PingFor { nonce: *nonce, target });
            out.extend(asked.relays.iter().map(ask));
        }
    }
}

#[cfg(test)]
#[path = "probe_tests.rs"]
mod tests;
