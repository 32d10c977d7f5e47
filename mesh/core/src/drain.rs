//! Draining: a node that stops on purpose finishes its calls first.
//!
//! It stops from the outside in, within one drain timeout:
//!
//! 1. It accepts no more requests, messages or timers, and finishes those in progress ([`local_work_timeout`]).
//! 2. It asks its peers to make no more calls, and waits until its connections are idle ([`Drain`]).
//! 3. It refuses calls as unprocessed, so that their callers [retry](crate::invoke::retry) them,
//!    says goodbye and closes. A caller that is too busy to get the refusal learns the same from the
//!    [seal](crate::mux::Mux::seal).
//!
//! The draining of a superfluous connection between two running nodes is decided by
//! [`MeshNode`](crate::node::MeshNode).

use std::collections::BTreeSet;
use std::time::Duration;

use crate::time::Time;

/// Interval at which a draining node checks whether its connections are idle.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The least and the most time to wait for calls that were sent before their caller read the drain message.
const CROSSING_TIME: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(6));

/// The bounds of [`handover_patience`]. No transaction lasts longer than the upper one.
const MIN_HANDOVER_PATIENCE: Duration = Duration::from_secs(2);
const MAX_HANDOVER_PATIENCE: Duration = Duration::from_secs(30);

/// Minimum time that a stopping node allows for the election of its successors.
const MIN_ELECTION_TIME: Duration = Duration::from_secs(2);

/// The time for which a node that has said goodbye waits for its peers to close their connections.
pub const GOODBYE_TIMEOUT: Duration = Duration::from_secs(1);

/// The part of the drain `timeout` that requests, messages and timers may take. The rest is
/// reserved for the calls of peers.
pub fn local_work_timeout(timeout: Duration) -> Duration {
    timeout * 9 / 10
}

/// The time for which the leader of a store waits for open transactions and uploads before a planned handover, on a node
/// with this drain `timeout`.
///
/// New requests to the store wait meanwhile, and a stopping node still has to pass on its leadership afterwards.
pub fn handover_patience(timeout: Duration) -> Duration {
    (timeout / 2).clamp(MIN_HANDOVER_PATIENCE, MAX_HANDOVER_PATIENCE)
}

/// The time for which a stopping node waits until other replicas lead its stores: [`handover_patience`], and an election.
pub fn handover_timeout(timeout: Duration) -> Duration {
    let patience = handover_patience(timeout);
    patience + (patience / 2).max(MIN_ELECTION_TIME)
}

/// The next action of a draining node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DrainStep<C> {
    /// Calls may still be in progress or arrive.
    Wait {
        /// The connections whose peers are to be asked now to make no more calls.
        ask: Vec<C>,
        /// The time of the next step.
        until: Time,
    },
    /// No call is in progress, and none is on its way.
    Done,
}

/// The wait for a node's connections to become idle. The driver ends it at the drain timeout.
#[derive(Debug)]
pub struct Drain<C> {
    crossing_time: Duration,
    asked: BTreeSet<C>,
    /// The time until which calls may arrive from the peer that was asked last.
    crossing_until: Time,
}

impl<C: Copy + Ord> Drain<C> {
    /// Begins to drain a node with these `round_trips` to its peers.
    pub fn new(round_trips: impl IntoIterator<Item = Duration>) -> Self {
        let longest = round_trips.into_iter().max().unwrap_or_default();
        let crossing_time = longest.saturating_mul(2).clamp(CROSSING_TIME.0, CROSSING_TIME.1);
        Self { crossing_time, asked: BTreeSet::new(), crossing_until: Time::ZERO }
    }

    /// Decides the next action from the open `connections`, each with whether a call is in progress
    /// on it. There may be several to one peer, and some that have only just come up.
    pub fn next(
        &mut self,
        now: Time,
        connections: impl IntoIterator<Item = (C, bool)>,
    ) -> DrainStep<C> {
        let (mut ask, mut is_any_busy) = (Vec::new(), false);
        for (connection, is_busy) in connections {
            is_any_busy |= is_busy;
            if self.asked.insert(connection) {
                ask.push(connection);
                self.crossing_until = now.plus(self.crossing_time);
            }
        }
        if now >= self.crossing_until && !is_any_busy {
            return DrainStep::Done;
        }
        DrainStep::Wait { ask, until: now.plus(POLL_INTERVAL) }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_handover_waits_for_half_of_the_drain_time_within_its_bounds() {
        let patience = |seconds| handover_patience(Duration::from_secs(seconds)).as_secs();
        assert_eq!([0, 10, 40, 3600].map(patience), [2, 5, 20, 30]);

        let drain = Duration::from_secs(10);
        assert!(handover_patience(drain) < handover_timeout(drain));
        assert!(handover_timeout(drain) < local_work_timeout(drain));
    }

    /// A connection that opens at the first time, and is busy until the second, in milliseconds.
    type Lifetime = (u64, u64);

    /// The time at which the drain is done, and those at which connections were asked, in milliseconds.
    fn run(round_trip: u64, connections: &[Lifetime]) -> (u64, Vec<(usize, u64)>) {
        let mut drain = Drain::new([Duration::from_millis(round_trip)]);
        let (mut now, mut asked) = (Time::ZERO, Vec::new());
        loop {
            let millis = u64::try_from(now.elapsed().as_millis()).unwrap();
            let open = connections.iter().enumerate().filter(|(_, (opens, _))| *opens <= millis);
            match drain.next(now, open.map(|(id, (_, idle))| (id, millis < *idle))) {
                DrainStep::Done => return (millis, asked),
                DrainStep::Wait { ask, until } => {
                    asked.extend(ask.into_iter().map(|id| (id, millis)));
                    now = until;
                }
            }
        }
    }

    #[test]
    fn a_node_without_connections_is_done_at_once() {
        assert_eq!(run(0, &[]), (0, vec![]));
    }

    #[test]
    fn an_idle_node_waits_for_two_round_trips_within_bounds() {
        assert_eq!([1, 300, 9000].map(|round_trip| run(round_trip, &[(0, 0)]).0), [250, 600, 6000]);
    }

    #[test]
    fn a_call_in_progress_and_a_new_connection_extend_the_drain() {
        assert_eq!(run(1, &[(0, 900)]).0, 900);
        assert_eq!(run(1, &[(0, 0), (200, 0)]), (450, vec![(0, 0), (1, 200)]));
    }

    proptest! {
        #[test]
        fn a_drain_ends_only_when_every_connection_was_asked_once_and_is_idle(
            round_trip in 0..1500u64,
            connections in proptest::collection::vec((0..1000u64, 0..3000u64), 0..6),
        ) {
            let (end, asked) = run(round_trip, &connections);
            for (id, (_, idle)) in connections.iter().enumerate().filter(|(_, one)| one.0 <= end) {
                let times: Vec<u64> = asked.iter().filter(|one| one.0 == id).map(|one| one.1).collect();
                prop_assert_eq!(times.len(), 1);
                prop_assert!(end >= *idle && end >= times[0] + (2 * round_trip).clamp(250, 2000));
            }
            prop_assert!(end <= 3010);
        }
    }
}
