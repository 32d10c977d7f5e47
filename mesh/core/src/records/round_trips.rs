//! Keeps a node from repeating a request while the response is still crossing a long line.
//!
//! Bounds: one entry for each connected peer.

use std::collections::BTreeMap;
use std::time::Duration;

use wattle_contracts::id::NodeId;

use super::Records;
use crate::line;
use crate::time::Time;

/// The round trip to each peer, and the time until which a comparison with it may be under way.
#[derive(Debug, Default)]
pub(super) struct RoundTrips(BTreeMap<NodeId, (Duration, Time)>);

impl RoundTrips {
    pub(super) fn forget(&mut self, peer: NodeId) {
        self.0.remove(&peer);
    }

    /// The round trip to a peer; zero if it is not known.
    pub(super) fn of(&self, peer: NodeId) -> Duration {
        self.0.get(&peer).map_or(Duration::ZERO, |(round_trip, _)| *round_trip)
    }

    pub(super) fn timeout(&self, peer: NodeId, base: Duration) -> Duration {
        self.0.get(&peer).map_or(base, |(round_trip, _)| line::timeout(base, *round_trip))
    }

    /// Begins a comparison with a peer, unless the previous one may still send the same records.
    pub(super) fn begin_comparison(&mut self, now: Time, peer: NodeId) -> bool {
        let Some((round_trip, busy_until)) = self.0.get_mut(&peer) else { return true };
        let is_free = *busy_until <= now;
        if is_free {
            *busy_until = now.plus(line::timeout(Duration::ZERO, *round_trip));
        }
        is_free
    }
}

impl Records {
    /// Sets the round trip to a connected peer.
    pub fn set_round_trip(&mut self, peer: NodeId, round_trip: Duration) {
        if self.peers.contains(&peer)
            || self.remote_peers.contains(&peer)
            || self.leaves.peers.contains(&peer)
            || self.metered.contains(peer)
        {
            self.round_trips.0.entry(peer).or_insert((round_trip, Time::ZERO)).0 = round_trip;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_comparison_is_not_repeated_while_its_responses_may_be_under_way() {
        let at = |seconds| Time::since_start(Duration::from_secs(seconds));
        let (far, unknown) = (NodeId::from_bytes([1; 32]), NodeId::from_bytes([2; 32]));
        let mut round_trips = RoundTrips([(far, (Duration::from_secs(5), Time::ZERO))].into());
        for (peer, expected) in [(far, [true, false, true]), (unknown, [true; 3])] {
            assert_eq!(
                [0, 19, 20].map(|now| round_trips.begin_comparison(at(now), peer)),
                expected
            );
        }
    }
}
