//! Probes nodes: directly, and through other nodes if there is no response.
//!
//! The scheme is SWIM's (Das, Gupta, Motivala, 2002, section 3), with one difference: the transport
//! pings every peer continuously, so only a peer that has been silent for longer than that is
//! probed. A node that responds through a third node is alive, whatever happened to the direct
//! path. That distinguishes a partial partition from a dead node within a second or two, long
//! before a connection times out.
//!
//! Nodes without a connection are probed forever, with backoff, since a path through a third node
//! may appear at any time.
//!
//! Bounds: [`Config::at_once`] probes of this node's own, [`MAX_RELAYED`] for other nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::Rng;
use rand::seq::IteratorRandom as _;
use wattle_contracts::control::Probe;
use wattle_contracts::id::NodeId;

use crate::time::Time;

/// Maximum number of probes that this node relays for others at once.
pub const MAX_RELAYED: usize = 1024;

/// Timing and limits of probes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Config {
    /// Silence after which a connected node is probed. It is longer than the transport's ping
    /// interval.
    pub silent_after: Duration,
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
            silent_after: Duration::from_millis(2500),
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
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProbedMember {
    /// The node.
    pub node: NodeId,
    /// Whether there is a connection to it.
    pub linked: bool,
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
    watched: BTreeMap<NodeId, Watch>,
    asked: BTreeMap<u64, Asked>,
    relayed: BTreeMap<u64, Relayed>,
    /// The peers that are not asked to relay probes.
    excluded: BTreeSet<NodeId>,
}

#[derive(Debug)]
struct Watch {
    linked: bool,
    heard: Time,
    /// The earliest time of its next probe.
    next: Time,
    wait: Duration,
    found: Probed,
    asking: bool,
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

    /// Records a direct response from `node`. Merely receiving something from it is not enough,
    /// since that also happens in a one-way partition.
    pub fn heard(&mut self, now: Time, node: NodeId, out: &mut Vec<Action>) {
        let Some(watch) = self.watched.get_mut(&node) else { return };
        watch.heard = now;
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
                let linked = self.watched.get(&target).is_some_and(|watch| watch.linked);
                if linked && target != from && self.relayed.len() < MAX_RELAYED {
                    let until = now.plus(self.config.give_up);
                    let own = rng.random();
                    self.relayed.insert(own, Relayed { asker: from, nonce, target, until });
                    out.push(Action::Send(target, Probe::Ping { nonce: own }));
                }
            }
            Probe::Ack { nonce } => self.answered(now, from, nonce, out),
        }
    }

    fn answered(&mut self, now: Time, from: NodeId, nonce: u64, out: &mut Vec<Action>) {
        // Accept the ack only from the probed node: nobody may answer for another.
        if self.relayed.get(&nonce).is_some_and(|relayed| relayed.target == from)
            && let Some(Relayed { asker, nonce, .. }) = self.relayed.remove(&nonce)
        {
            out.push(Action::Send(asker, Probe::Ack { nonce }));
        }
        let Some(asked) = self.asked.get(&nonce) else { return };
        let (target, until) = (asked.target, asked.until);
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
            let heard = watch.linked && watch.heard.plus(self.config.give_up) > until;
            if heard && found != Probed::Direct {
                return;
            }
            watch.found = found;
            if found == Probed::Direct {
                watch.heard = now;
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
        let silent_after = self.config.silent_after;
        let mut due: Vec<(Time, NodeId, bool)> = self
            .watched
            .iter()
            .filter(|(_, watch)| !watch.asking && watch.next <= now)
            .filter(|(_, watch)| !watch.linked || watch.heard.plus(silent_after) <= now)
            .map(|(node, watch)| (watch.next, *node, watch.linked))
            .collect();
        due.sort_unstable();
        due.truncate(self.config.at_once.saturating_sub(self.asked.len()));
        for (_, target, linked) in due {
            if let Some(watch) = self.watched.get_mut(&target) {
                watch.asking = true;
                watch.next = now.plus(watch.wait);
            }
            let nonce = rng.random();
            let indirect = if linked { now.plus(self.config.patience) } else { now };
            let until = now.plus(self.config.give_up);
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
        let silent_after = self.config.silent_after;
        let watched = self.watched.values().filter(|watch| !watch.asking);
        let watched = watched.map(|watch| {
            if watch.linked { watch.next.max(watch.heard.plus(silent_after)) } else { watch.next }
        });
        let asked = self.asked.values().map(|asked| asked.indirect.unwrap_or(asked.until));
        let asked = asked.chain(self.asked.values().map(|asked| asked.until));
        let relayed = self.relayed.values().map(|relayed| relayed.until);
        watched.chain(asked).chain(relayed).min().unwrap_or(Time::NEVER)
    }

    fn update_members(&mut self, now: Time, members: &[ProbedMember], out: &mut Vec<Action>) {
        let again = self.config.again;
        let known: BTreeMap<NodeId, bool> =
            members.iter().map(|member| (member.node, member.linked)).collect();
        self.watched.retain(|node, _| known.contains_key(node));
        self.asked.retain(|_, asked| known.contains_key(&asked.target));
        for (node, linked) in known {
            let watch = self.watched.entry(node).or_insert_with(|| Watch {
                linked,
                heard: now,
                next: now,
                wait: again,
                found: Probed::Direct,
                asking: false,
            });
            if watch.linked != linked {
                (watch.linked, watch.heard, watch.next, watch.wait) = (linked, now, now, again);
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
            let heard = watch.linked && now < watch.heard.plus(self.config.silent_after);
            if !heard {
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
            asked.relays = others.choose_multiple(rng, config.relays);
            let ask =
                |relay: &NodeId| Action::Send(*relay, Probe::PingFor { nonce: *nonce, target });
            out.extend(asked.relays.iter().map(ask));
        }
    }
}

#[cfg(test)]
#[path = "probe_tests.rs"]
mod tests;
