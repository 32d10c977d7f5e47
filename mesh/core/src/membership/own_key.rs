//! Detects another node with this node's key in a mesh of only those two. No third node's gossip
//! would show it ([`duplicates`](super::duplicates)), and each refuses the other as itself.
//!
//! A node may also reach itself from outside, at an address that its router forwards to it. Then it
//! sees both ends of the connection, whereas it sees only one end of a connection with another
//! node.

use std::collections::VecDeque;
use std::time::Duration;

use crate::time::Time;

/// Maximum time between seeing the two ends of a connection to itself.
const BOTH_ENDS_WITHIN: Duration = Duration::from_secs(2);

/// Number of one-ended connections that indicate a duplicate. With a single one, the other end may
/// have failed for another reason.
const MIN_ONE_ENDED_CONNECTIONS: u32 = 2;

/// Time without evidence after which the other node counts as gone. It is longer than that node
/// waits between two attempts.
const MAX_SILENCE: Duration = Duration::from_secs(60);

/// Maximum number of remembered connections.
const MAX_KEPT: usize = 64;

/// The node behind an address at which this node's own key answered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OwnKeyHolder {
    /// This node.
    Itself(String),
    /// Another node with the same key.
    Another(String),
}

/// The connections that ended at this node's own key.
#[derive(Debug, Default)]
pub struct OwnKey {
    dialled: VecDeque<(Time, String)>,
    accepted: VecDeque<Time>,
    signs: u32,
    last: Time,
}

impl OwnKey {
    /// Records that this node dialled an address at which its own key answered.
    pub fn dialled(&mut self, now: Time, address: String) {
        self.dialled.truncate(MAX_KEPT - 1);
        self.dialled.push_back((now, address));
    }

    /// Records an inbound connection with this node's own key.
    pub fn accepted(&mut self, now: Time) {
        self.accepted.truncate(MAX_KEPT - 1);
        self.accepted.push_back(now);
    }

    /// Records that another node on this machine claims this node's id. It may be about to exit.
    pub fn found(&mut self, now: Time) {
        self.sign(now);
    }

    /// Returns the dialled addresses whose node has been identified by now.
    pub fn tick(&mut self, now: Time) -> Vec<OwnKeyHolder> {
        let mut answered = Vec::new();
        while !self.accepted.is_empty()
            && let Some((_, address)) = self.dialled.pop_front()
        {
            self.accepted.pop_front();
            answered.push(OwnKeyHolder::Itself(address));
        }
        let is_over = |then: Time| now.since(then) >= BOTH_ENDS_WITHIN;
        while let Some((_, address)) = self.dialled.pop_front_if(|(then, _)| is_over(*then)) {
            answered.push(OwnKeyHolder::Another(address));
            self.sign(now);
        }
        while self.accepted.pop_front_if(|then| is_over(*then)).is_some() {
            self.sign(now);
        }
        if now.since(self.last) >= MAX_SILENCE {
            self.signs = 0;
        }
        answered
    }

    /// Whether another node runs with this key.
    pub fn is_used_twice(&self) -> bool {
        self.signs >= MIN_ONE_ENDED_CONNECTIONS
    }

    fn sign(&mut self, now: Time) {
        (self.signs, self.last) = (self.signs.saturating_add(1), now);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn at(millis: u64) -> Time {
        Time::since_start(Duration::from_millis(millis))
    }

    proptest! {
        #[test]
        fn a_node_that_dials_itself_is_not_a_duplicate(
            dials in prop::collection::vec((0u64..5000, 0u64..1000, any::<bool>()), 1..30),
        ) {
            let (mut own, mut now) = (OwnKey::default(), 0);
            for (pause, apart, accepted_first) in dials {
                now += pause;
                let ends = |own: &mut OwnKey, is_accepted, now| if is_accepted {
                    own.accepted(at(now))
                } else {
                    own.dialled(at(now), "here".into())
                };
                ends(&mut own, accepted_first, now);
                let mut answered = own.tick(at(now));
                now += apart;
                ends(&mut own, !accepted_first, now);
                answered.extend(own.tick(at(now)));
                prop_assert_eq!(answered, [OwnKeyHolder::Itself("here".into())]);
                prop_assert!(!own.is_used_twice());
            }
        }
    }

    #[test]
    fn both_holders_of_a_key_detect_the_duplicate_until_one_stops() {
        let [mut one, mut other] = [(); 2].map(|()| OwnKey::default());
        for second in [0, 3, 10, 20] {
            one.dialled(at(second * 1000), "there".into());
            other.accepted(at(second * 1000));
            let later = at(second * 1000 + 2000);
            assert_eq!(one.tick(later), [OwnKeyHolder::Another("there".into())]);
            assert_eq!(other.tick(later), []);
            assert_eq!([&one, &other].map(OwnKey::is_used_twice), [second > 0; 2]);
        }
        for own in [&mut one, &mut other] {
            own.tick(at(60_000));
            assert!(own.is_used_twice());
            own.tick(at(90_000));
            assert!(!own.is_used_twice());
        }
    }
}
