//! Chooses among duplicate connections to one peer.

use std::cmp::Reverse;
use std::time::Duration;

use wattle_contracts::id::NodeId;

use crate::line::Transport;
use crate::time::Time;

/// Delay between choosing the connection that stays and closing the others. The peer makes the same
/// choice a moment later.
const CLOSE_DELAY: Duration = Duration::from_secs(1);

/// One of several connections between the same two nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DuplicateConnection<C> {
    /// The driver's id of the connection.
    pub id: C,
    /// The node that dialled it.
    pub dialler: NodeId,
    /// Its transport.
    pub transport: Transport,
    /// When it came up, by this node's clock.
    pub since: Time,
    /// When anything was last heard on it.
    pub heard: Time,
    /// Whether a response on it is overdue.
    pub is_stalled: bool,
    /// Whether it is over QUIC, and has stayed silent while the peer responded over TCP.
    pub is_blocked: bool,
    /// Whether one of the two nodes has asked the other to make no more calls on it. That can't be
    /// undone.
    pub is_drained: bool,
}

/// The connection to a peer that stays, and the time at which that was settled: `grace` after the
/// newest came up, to see which ones respond.
///
/// Both sides make the same choice without communicating. They prefer QUIC unless it is blocked or drained, then a
/// connection that responds, then one that is not drained, then one that the lower node id dialled, then the newest. A node
/// that was killed and restarted dials again while its old connection still looks alive, so a
/// connection only counts as responding if something arrived on it since the newest came up.
pub fn which_stays<C: Copy + Ord>(
    connections: &[DuplicateConnection<C>],
    now: Time,
    grace: Duration,
) -> Option<(C, Time)> {
    let newest = connections.iter().map(|one| one.since).max()?;
    let since = newest.plus(grace);
    let best = best_transport(connections);
    let rank = |one: &&DuplicateConnection<C>| {
        let answers = one.heard >= newest && !one.is_stalled;
        let is_second_best = one.transport != best;
        (is_second_best, Reverse(answers), one.is_drained, one.dialler, Reverse(one.since), one.id)
    };
    let stays = connections.iter().min_by_key(rank)?;
    (now >= since).then_some((stays.id, since))
}

/// The connections in order of preference for new traffic. First is the one that stays. Until that
/// is settled, or if it is unusable, the newest is preferred, because it has just proven that it
/// works, but TCP only if QUIC is blocked.
pub fn by_preference<C: Copy + Ord>(
    connections: &[DuplicateConnection<C>],
    now: Time,
    grace: Duration,
) -> Vec<C> {
    let stays = which_stays(connections, now, grace).map(|(stays, _)| stays);
    let mut all: Vec<&DuplicateConnection<C>> = connections.iter().collect();
    let best = best_transport(connections);
    all.sort_by_key(|one| {
        (Some(one.id) != stays, one.transport != best, Reverse(one.since), Reverse(one.id))
    });
    all.into_iter().map(|one| one.id).collect()
}

/// The connections that are to be drained and closed: all but the one that stays.
pub fn superfluous<C: Copy + Ord>(
    connections: &[DuplicateConnection<C>],
    now: Time,
    grace: Duration,
) -> Vec<C> {
    let stays = which_stays(connections, now, grace);
    let Some((stays, _)) = stays.filter(|(_, since)| now >= since.plus(CLOSE_DELAY)) else {
        return Vec::new();
    };
    // Draining can't be undone, and this one may yet turn out to be blocked or dead.
    if connections.iter().any(|one| one.id == stays && one.is_stalled) {
        return Vec::new();
    }
    connections.iter().map(|one| one.id).filter(|id| *id != stays).collect()
}

fn best_transport<C>(connections: &[DuplicateConnection<C>]) -> Transport {
    let open = connections.iter().filter(|one| !one.is_blocked && !one.is_drained);
    open.map(|one| one.transport).min().unwrap_or(Transport::Quic)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::*;

    use super::*;

    const GRACE: Duration = Duration::from_secs(5);

    fn at(second: u64) -> Time {
        Time::since_start(Duration::from_secs(second))
    }

    fn connection(id: u8, dialler: u8, second: u64, answers: bool) -> DuplicateConnection<u8> {
        let since = at(second);
        let heard = if answers { since.plus(GRACE * 100) } else { since };
        DuplicateConnection {
            id,
            dialler: NodeId::from_bytes([dialler; 32]),
            transport: Transport::Quic,
            since,
            heard,
            is_stalled: false,
            is_blocked: false,
            is_drained: false,
        }
    }

    fn stays(connections: &[DuplicateConnection<u8>]) -> Option<u8> {
        which_stays(connections, at(1000), GRACE).map(|(stays, _)| stays)
    }

    #[test]
    fn the_connection_dialled_by_the_lower_id_is_kept() {
        let both = [connection(1, 9, 1, true), connection(2, 4, 2, true)];
        assert_eq!(stays(&both), Some(2));
        assert_eq!(stays(&[]), None);
        assert_eq!(which_stays(&both, at(6), GRACE), None);
        assert_eq!(which_stays(&both, at(7), GRACE), Some((2, at(7))));
    }

    #[test]
    fn a_connection_to_an_earlier_run_of_a_node_is_dropped() {
        let both = [connection(1, 4, 1, false), connection(2, 9, 5, true)];
        assert_eq!(stays(&both), Some(2));
        let same_dialler = [connection(1, 4, 1, true), connection(2, 4, 5, true)];
        assert_eq!(stays(&same_dialler), Some(2));
    }

    #[test]
    fn the_newest_connection_is_used_until_one_is_chosen_and_the_rest_are_redundant() {
        let all = [connection(1, 4, 1, true), connection(2, 9, 3, true), connection(3, 9, 2, true)];
        assert_eq!(by_preference(&all, at(7), GRACE), [2, 3, 1]);
        assert_eq!(by_preference(&all, at(8), GRACE), [1, 2, 3]);
        let close = |second| superfluous(&all, at(second), GRACE);
        assert_eq!((close(8), close(9)), (vec![], vec![2, 3]));
    }

    #[test]
    fn tcp_is_used_and_kept_only_while_quic_is_blocked() {
        let tcp = DuplicateConnection { transport: Transport::Tcp, ..connection(2, 4, 3, true) };
        let quic = connection(1, 9, 1, true);
        let stalled = DuplicateConnection { is_stalled: true, ..quic };
        let blocked = DuplicateConnection { is_blocked: true, ..stalled };
        assert_eq!(superfluous(&[stalled, tcp], at(1000), GRACE), [0; 0]);
        assert_eq!(superfluous(&[blocked, tcp], at(1000), GRACE), [1]);
        for (quic, best) in [(quic, 1), (stalled, 1), (blocked, 2)] {
            assert_eq!(by_preference(&[quic, tcp], at(3), GRACE)[0], best);
            assert_eq!(stays(&[quic, tcp]), Some(best));
        }
    }

    proptest! {
        #[test]
        fn both_sides_keep_the_same_connection(
            mut list in prop::collection::vec((0u8..2, 0u64..9), 1..6),
            order in any::<prop::sample::Index>(),
        ) {
            // Each side names the connections in its own order and measures by its own clock,
            // which runs alike but started earlier.
            list.dedup_by_key(|(_, second)| *second);
            let ours: Vec<_> =
                list.iter().zip(0..).map(|((d, s), id)| connection(id, *d, *s, true)).collect();
            let later = Duration::from_secs(77);
            let shifted = |c: &DuplicateConnection<u8>| {
                DuplicateConnection { since: c.since.plus(later), heard: c.heard.plus(later), ..*c }
            };
            let mut theirs: Vec<_> = ours.iter().map(shifted).collect();
            let cut = order.index(theirs.len());
            theirs.rotate_left(cut);
            prop_assert_eq!(stays(&ours), stays(&theirs));
        }
    }
}
