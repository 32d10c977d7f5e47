//! Decides when a replica talks to which other one. Replicas that are equal exchange nothing.
//!
//! A replica *greets* its links with its [`Summary`] whenever that has changed, and learns theirs from the response. One that
//! lacks writes *pulls* them. If it can't store them, it is *stalled*: its summary says that it does not serve, and its links
//! take the [detours](Layout::detours) around it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use wattle_contracts::id::NodeId;

use super::{Layout, Vector};
use crate::time::Time;

/// Minimum time between two exchanges on one link, so that a stream of writes travels in batches.
const PAUSE: Duration = Duration::from_millis(10);

/// The pause after a failure. It doubles up to [`MAX_RETRY`].
const FIRST_RETRY: Duration = Duration::from_millis(50);
const MAX_RETRY: Duration = Duration::from_secs(2);

/// Maximum number of concurrent pulls.
const MAX_PULLS: usize = 8;

/// Maximum number of replicas that are remembered without being linked.
const MAX_GUESTS: usize = 64;

/// The state of a replica, as it tells others.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// The writes that it has seen.
    pub vector: Vector,
    /// Its checksum; `None` unless it is [settled](super::Head::is_settled).
    pub checksum: Option<u64>,
    /// Whether it serves the store, and is neither damaged nor [stalled](Peers::is_stalled).
    pub serves: bool,
}

/// A call to another replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exchange {
    /// Send the summary, and report the response to [`Peers::heard`].
    Greet,
    /// Fetch and merge a difference. It has failed if it brings fewer writes than the summary announced.
    Pull,
}

/// The links of one replica.
#[derive(Debug, Default)]
pub struct Peers {
    own: Summary,
    is_stalled: bool,
    peers: BTreeMap<NodeId, Peer>,
    /// The [`Layout::barred`] nodes. They are greeted, but nothing is pulled from them.
    barred: BTreeSet<NodeId>,
}

#[derive(Debug, Default)]
struct Peer {
    /// False for a guest, which has greeted this replica and is forgotten once it has nothing new.
    is_linked: bool,
    summary: Option<Summary>,
    /// Whether it last said that it does not serve. Unlike the summary, this outlasts a failed exchange.
    needs_detour: bool,
    /// Whether it was sent the current summary.
    is_told: bool,
    exchange: Option<Exchange>,
    last: Option<Exchange>,
    not_before: Option<Time>,
    failures: u32,
}

impl Peer {
    /// Its vector, if it has data that a replica with `own` lacks.
    fn news(&self, own: &Summary) -> Option<&Vector> {
        let theirs = self.summary.as_ref().filter(|theirs| theirs.checksum.is_some())?;
        (own.checksum.is_none() || !own.vector.includes(&theirs.vector)).then_some(&theirs.vector)
    }
}

impl Peers {
    /// The links of `layout`, and the detours that are needed now.
    pub fn wanted_links(&self, layout: &Layout) -> BTreeSet<NodeId> {
        let bypassed = self.peers.iter().filter(|(_, peer)| peer.needs_detour);
        let detours = bypassed.filter_map(|(node, _)| layout.detours.get(node)).flatten();
        layout.links.iter().chain(detours).copied().collect()
    }

    /// Sets the nodes from which it must not pull. Those for which that changes are greeted again.
    pub fn bar(&mut self, barred: &BTreeSet<NodeId>) {
        for (node, peer) in &mut self.peers {
            if barred.contains(node) != self.barred.contains(node) {
                peer.summary = None;
                peer.is_told = false;
            }
        }
        self.barred.clone_from(barred);
    }

    /// Records that this replica could not store the writes of another one.
    pub fn write_failed(&mut self) {
        self.is_stalled = true;
    }

    /// Whether a write has failed. That ends when a pull succeeds, or nothing is left to pull.
    pub fn is_stalled(&self) -> bool {
        self.is_stalled
    }

    /// Sets the summary of this replica and its links.
    pub fn update(&mut self, own: Summary, links: &BTreeSet<NodeId>) {
        links.iter().for_each(|node| _ = self.peers.entry(*node).or_default());
        let is_changed = own != self.own;
        self.peers.retain(|node, peer| {
            peer.is_linked = links.contains(node);
            peer.is_told &= peer.is_linked && !is_changed;
            peer.is_linked || peer.exchange.is_some() || peer.news(&own).is_some()
        });
        self.own = own;
    }

    /// Records the summary of `node`.
    pub fn heard(&mut self, node: NodeId, mut summary: Summary) {
        if self.barred.contains(&node) {
            // Like a replica that is not settled, it has nothing to offer.
            summary.checksum = None;
        }

        let guests = self.peers.values().filter(|peer| !peer.is_linked).count();
        if guests < MAX_GUESTS || self.peers.contains_key(&node) {
            let peer = self.peers.entry(node).or_default();
            let needs_detour = !summary.serves;
            // Summaries can arrive out of order, so another greeting confirms a change.
            peer.is_told &= peer.needs_detour == needs_detour;
            peer.needs_detour = needs_detour;
            let known = &mut peer.summary;
            // A response can be overtaken by a later greeting. If the replica did go back, the next pull fails.
            let is_newer = |known: &mut Summary| {
                known.checksum.is_some()
                    && known.vector.lacks(&summary.vector) == 0
                    && !self.own.vector.includes(&known.vector)
            };
            if let Some(newer) = known.take_if(is_newer) {
                summary = newer;
            }
            *known = Some(summary);
        }
        let may_have_news = |peer: &Peer| peer.summary.is_none() || peer.news(&self.own).is_some();
        self.is_stalled = self.is_stalled && self.peers.values().any(may_have_news);
    }

    /// Records the end of an exchange.
    pub fn ended(&mut self, now: Time, node: NodeId, is_success: bool) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        peer.last = peer.exchange.take();
        if is_success && peer.last == Some(Exchange::Pull) {
            self.is_stalled = false;
        }
        peer.failures = if is_success { 0 } else { peer.failures.saturating_add(1) };
        let retry = FIRST_RETRY.saturating_mul(1 << peer.failures.min(16)) / 2;
        // Each attempt downloads the changes again, and the greeting before it resets `failures`.
        let retry = if self.is_stalled { MAX_RETRY } else { retry };
        peer.not_before = Some(now.plus(if is_success { PAUSE } else { retry.min(MAX_RETRY) }));
        if !is_success {
            (peer.summary, peer.is_told) = (None, false);
        }
    }

    /// Begins the exchanges that are due. Returns them, and the time of the next one unless something happens before.
    pub fn advance(&mut self, now: Time) -> (Vec<(NodeId, Exchange)>, Option<Time>) {
        // The writes that the pulls in flight will bring are not pulled from a second replica.
        let (mut expected, mut pulls) = (self.own.clone(), 0);
        let expect = |expected: &mut Summary, vector: &Vector| {
            expected.vector.join(vector);
            expected.checksum = Some(0);
        };
        for peer in self.peers.values().filter(|peer| peer.exchange == Some(Exchange::Pull)) {
            peer.summary.iter().for_each(|theirs| expect(&mut expected, &theirs.vector));
            pulls += 1;
        }
        // The longest wait comes first, so that busy peers starve no other.
        let mut idle: Vec<_> =
            self.peers.iter_mut().filter(|(_, peer)| peer.exchange.is_none()).collect();
        idle.sort_by_key(|(_, peer)| peer.not_before);
        let (mut begun, mut next) = (Vec::new(), None::<Time>);
        for (node, peer) in idle {
            let news = peer.news(&expected).filter(|_| pulls < MAX_PULLS);
            let must_greet = peer.is_linked && !peer.is_told;
            let exchange = match news {
                Some(_) if !must_greet || peer.last != Some(Exchange::Pull) => Exchange::Pull,
                _ if must_greet => Exchange::Greet,
                _ => continue,
            };
            if let Some(due) = peer.not_before.filter(|due| *due > now) {
                next = Some(next.map_or(due, |next| next.min(due)));
                continue;
            }
            match news.filter(|_| exchange == Exchange::Pull) {
                Some(vector) => {
                    expect(&mut expected, vector);
                    pulls += 1;
                }
                None => peer.is_told = true,
            }
            peer.exchange = Some(exchange);
            begun.push((*node, exchange));
        }
        (begun, next)
    }

    /// The last summary of `node`.
    pub fn summary(&self, node: NodeId) -> Option<&Summary> {
        self.peers.get(&node)?.summary.as_ref()
    }

    /// The linked replicas, each with its last summary.
    pub fn links(&self) -> impl Iterator<Item = (NodeId, Option<&Summary>)> {
        let linked = self.peers.iter().filter(|(_, peer)| peer.is_linked);
        linked.map(|(node, peer)| (*node, peer.summary.as_ref()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::merge::Dot;

    fn summary(number: u64) -> Summary {
        let mut vector = Vector::default();
        vector.add(Dot { writer: 1, number });
        Summary { vector, checksum: Some(number), serves: true }
    }

    #[test]
    fn writes_are_pulled_once_and_equal_replicas_are_silent() {
        let [a, b] = [1, 2].map(|byte| NodeId::from_bytes([byte; 32]));
        let (mut peers, links, mut now) = (Peers::default(), BTreeSet::from([a, b]), Time::ZERO);
        let mut round = |peers: &mut Peers, own: u64, is_success: bool| {
            peers.update(summary(own), &links);
            now = now.plus(MAX_RETRY);
            let (begun, _) = peers.advance(now);
            for (node, _) in &begun {
                peers.heard(*node, summary(5));
                peers.ended(now, *node, is_success);
            }
            begun
        };
        let greetings = [(a, Exchange::Greet), (b, Exchange::Greet)];
        assert_eq!(round(&mut peers, 1, false), greetings);
        assert_eq!(round(&mut peers, 1, true), greetings);
        assert_eq!(round(&mut peers, 1, true), [(a, Exchange::Pull)]);
        assert_eq!(round(&mut peers, 5, true).len(), 2);
        assert_eq!(round(&mut peers, 5, true), []);
        assert_eq!(peers.advance(Time::NEVER), (Vec::new(), None));
    }

    #[test]
    fn a_detour_is_linked_only_while_a_replica_does_not_serve() {
        let [till, office] = [1, 2].map(|byte| NodeId::from_bytes([byte; 32]));
        let (links, detours) = (BTreeSet::from([till]), BTreeMap::from([(till, vec![office])]));
        let (mut peers, layout) =
            (Peers::default(), Layout { links, detours, ..Layout::default() });
        peers.update(summary(1), &layout.links);
        assert_eq!(peers.wanted_links(&layout), layout.links);
        peers.heard(till, summary(2));
        peers.heard(till, Summary { serves: false, ..summary(2) });
        peers.ended(Time::ZERO, till, false);
        assert_eq!(peers.wanted_links(&layout), BTreeSet::from([till, office]));
        peers.heard(till, summary(2));
        assert_eq!(peers.wanted_links(&layout), layout.links);
    }

    #[test]
    fn a_replica_is_stalled_until_a_pull_succeeds_or_nothing_is_left_to_pull() {
        let (mut peers, office) = (Peers::default(), NodeId::from_bytes([1; 32]));
        peers.update(summary(1), &BTreeSet::from([office]));
        peers.write_failed();
        peers.heard(office, summary(1));
        assert!(!peers.is_stalled());
        peers.write_failed();
        peers.heard(office, summary(2));
        assert!(peers.is_stalled());
        assert_eq!(peers.advance(Time::ZERO).0, [(office, Exchange::Pull)]);
        peers.ended(Time::ZERO, office, true);
        assert!(!peers.is_stalled());
    }
}
