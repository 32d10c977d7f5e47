//! Decides when peers are sent the known nodes, and which ones.

use std::time::Duration;

use wattle_contracts::control::PeerHint;
use wattle_contracts::id::NodeId;

use crate::time::Time;

/// Maximum number of nodes that are sent or accepted in one message.
pub const MAX_HINTS: usize = 128;

/// Keeps peers informed. All peers get the recent changes, and one peer per round gets the full
/// list, in case a message was lost. Sending everything to everybody would be quadratic in the
/// number of nodes, and most of it is known from gossip.
///
/// A new peer is sent the full list at once, by the node that sees it connect.
#[derive(Debug)]
pub struct PeerExchange {
    every: Duration,
    told: Time,
    last: Option<NodeId>,
}

/// The content of one round of peer exchange.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PeerExchangeRound {
    /// All peers get the nodes about which something was learned at this time or later.
    pub since: Time,
    /// The peer that gets the full list.
    pub whole: Option<NodeId>,
}

impl PeerExchange {
    /// A peer exchange with one round per `every`.
    pub fn new(every: Duration) -> Self {
        Self { every, told: Time::ZERO, last: None }
    }

    /// The time of the next round.
    pub fn wake_at(&self) -> Time {
        self.told.plus(self.every)
    }

    /// The round to send now, if one is due.
    pub fn due(
        &mut self,
        now: Time,
        peers: impl Iterator<Item = NodeId>,
    ) -> Option<PeerExchangeRound> {
        if now < self.wake_at() {
            return None;
        }
        let since = std::mem::replace(&mut self.told, now);
        let (mut next, mut first) = (None::<NodeId>, None::<NodeId>);
        for peer in peers {
            first = Some(first.map_or(peer, |other| other.min(peer)));
            if Some(peer) > self.last {
                next = Some(next.map_or(peer, |other| other.min(peer)));
            }
        }
        self.last = next.or(first);
        Some(PeerExchangeRound { since, whole: self.last })
    }
}

/// The hints to send to `peer`, without itself and without nodes that have no known address.
pub fn hints_for(peer: NodeId, known: impl IntoIterator<Item = PeerHint>) -> Vec<PeerHint> {
    let others = known.into_iter().filter(|hint| hint.node != peer && !hint.addresses.is_empty());
    others.take(MAX_HINTS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(byte: u8) -> NodeId {
        NodeId::from_bytes([byte; 32])
    }

    fn at(seconds: u64) -> Time {
        Time::since_start(Duration::from_secs(seconds))
    }

    #[test]
    fn peers_get_the_full_list_in_turn_and_all_get_new_entries() {
        let mut peer_exchange = PeerExchange::new(Duration::from_secs(30));
        let peers = [node(3), node(1), node(2)];
        let mut whole = Vec::new();
        for round in 1..=4 {
            assert_eq!(peer_exchange.due(at(30 * round - 1), peers.into_iter()), None);
            let sent = peer_exchange.due(at(30 * round), peers.into_iter()).unwrap();
            assert_eq!(sent.since, at(30 * (round - 1)), "nothing falls between two rounds");
            whole.extend(sent.whole);
        }
        assert_eq!(whole, [node(1), node(2), node(3), node(1)]);
    }

    #[test]
    fn a_departed_peer_makes_no_other_lose_its_turn() {
        let mut peer_exchange = PeerExchange::new(Duration::from_secs(30));
        let mut told = |round: u64, peers: &[u8]| {
            let peers: Vec<NodeId> = peers.iter().map(|peer| node(*peer)).collect();
            peer_exchange.due(at(30 * round), peers.into_iter()).unwrap().whole
        };
        assert_eq!(told(1, &[1, 2, 3]), Some(node(1)));
        assert_eq!(told(2, &[1, 3]), Some(node(3)));
        assert_eq!(told(3, &[]), None);
        assert_eq!(told(4, &[5]), Some(node(5)));
    }

    #[test]
    fn a_peer_gets_a_bounded_list_that_excludes_itself() {
        let known = (0..=MAX_HINTS as u64 + 10).map(|number| {
            let mut bytes = [0; 32];
            bytes[..8].copy_from_slice(&number.to_le_bytes());
            let addresses = if number == 1 { vec![] } else { vec![String::from("there")] };
            PeerHint { node: NodeId::from_bytes(bytes), addresses }
        });
        let peer = node(0);
        let told = hints_for(peer, known);
        assert_eq!(told.len(), MAX_HINTS);
        assert!(told.iter().all(|hint| hint.node != peer && !hint.addresses.is_empty()));
    }
}
