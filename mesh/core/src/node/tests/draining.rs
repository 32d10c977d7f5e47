//! Two nodes with two connections between them, of which they may see different ones as superfluous.

use std::cell::RefCell;

use super::*;

/// By the side that can't begin a call, and the connection.
type Stopped = RefCell<BTreeSet<(usize, u64)>>;

/// The calls that a node has in flight.
#[derive(Clone, Copy)]
enum Calls {
    None,
    /// One wherever it can begin one.
    Short,
    /// One that never ends, on this connection.
    Endless(u64),
}

/// One node's driver.
struct Side<'a> {
    side: usize,
    calls: Calls,
    stopped: &'a Stopped,
}

impl Host<u64> for Side<'_> {
    fn is_idle(&self, connection: u64) -> bool {
        match self.calls {
            Calls::None => true,
            Calls::Short => !self.accepts_calls(connection),
            Calls::Endless(on) => on != connection,
        }
    }

    fn accepts_calls(&self, connection: u64) -> bool {
        !self.stopped.borrow().contains(&(self.side, connection))
    }

    fn ask_to_drain(&self, connection: u64) {
        self.stopped.borrow_mut().insert((1 - self.side, connection));
    }

    fn stop_calls(&self, connection: u64) {
        self.stopped.borrow_mut().insert((self.side, connection));
    }

    fn close_if_idle(&self, connection: u64) -> bool {
        let is_idle = self.is_idle(connection);
        if is_idle {
            self.stop_calls(connection);
        }
        is_idle
    }

    fn is_member(&self, _: NodeId) -> bool {
        true
    }

    fn may_write_records(&self) -> bool {
        true
    }
}

fn at(millis: u64) -> Time {
    Time::since_start(Duration::from_millis(millis))
}

/// The connections that are open after `seconds`, each with whether both nodes can call on it. The
/// second node has dialled both; each node sees them come up in its own order. `lost` names one
/// that breaks, and when.
fn left(
    orders: [[u64; 2]; 2],
    calls: Calls,
    lost: Option<(u64, u64)>,
    seconds: u64,
) -> Vec<(u64, bool)> {
    let (stopped, mut rng) = (Stopped::default(), SmallRng::seed_from_u64(1));
    let sides = [0, 1].map(|side| Side { side, calls, stopped: &stopped });
    let (mut nodes, peers, cell) = ([node(1), node(2)], [2, 1], CellName::default());
    for (side, node) in nodes.iter_mut().enumerate() {
        for (millis, connection) in (0..).zip(orders[side]) {
            let remote = address(peers[side]);
            let dialled = (side == 1).then_some(Dialled { target: None, address: &remote });
            node.handle_connected(
                at(millis),
                connection,
                (id(peers[side]), &cell, remote.clone()),
                dialled,
            );
            node.handle_usable(at(millis), connection, &sides[side]);
        }
    }
    let mut open = BTreeSet::from([1, 2]);
    for millis in (100..=seconds * 1000).step_by(100) {
        let mut closed: Vec<u64> =
            lost.filter(|(_, when)| *when == millis).map(|(id, _)| id).into_iter().collect();
        for (node, side) in nodes.iter_mut().zip(&sides) {
            open.iter().for_each(|one| node.handle_received(at(millis), *one, 60, Duration::ZERO));
            node.close_superfluous(at(millis), side);
            closed.extend(outputs(node).into_iter().filter_map(|output| match output {
                Output::Close(connection) => Some(connection),
                _ => None,
            }));
        }
        for connection in closed {
            open.remove(&connection);
            for (node, side) in nodes.iter_mut().zip(&sides) {
                node.handle_disconnected(at(millis), connection, &mut rng, side);
            }
        }
    }
    open.into_iter().map(|one| (one, sides.iter().all(|side| side.accepts_calls(one)))).collect()
}

#[test]
fn nodes_that_see_different_connections_as_the_newest_keep_one_on_which_both_can_call() {
    for calls in [Calls::None, Calls::Short] {
        for orders in [[[1, 2], [1, 2]], [[1, 2], [2, 1]]] {
            assert_eq!(left(orders, calls, None, 10), [(2, true)], "{orders:?}");
        }
    }
}

#[test]
fn a_drained_connection_does_not_stay_where_the_other_one_is_lost() {
    for calls in [Calls::None, Calls::Short] {
        for when in (5_000..9_000).step_by(100) {
            let left = left([[1, 2], [1, 2]], calls, Some((2, when)), 12);
            // If none is left, a new one is dialled.
            assert!(left.iter().all(|(_, both_call)| *both_call), "lost at {when} ms: {left:?}");
        }
    }
}

#[test]
fn a_leftover_connection_is_closed_when_idle_or_after_a_timeout() {
    let after = |calls, seconds| left([[1, 2], [1, 2]], calls, None, seconds);
    assert_eq!(after(Calls::None, 6), [(1, true), (2, true)]);
    assert_eq!(after(Calls::None, 8), [(2, true)]);
    assert_eq!(after(Calls::Endless(1), 36), [(1, false), (2, true)]);
    assert_eq!(after(Calls::Endless(1), 37), [(2, true)]);
}
