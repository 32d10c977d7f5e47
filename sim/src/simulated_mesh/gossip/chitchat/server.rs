//! Runs chitchat's server in a separate runtime that follows the node's clock.

use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use chitchat::{Chitchat, ChitchatConfig, ChitchatHandle, ChitchatMessage};
use tokio::runtime::{Builder, Runtime};

use super::wire::Wire;

/// One node's chitchat, between a start and a stop.
pub(super) struct Server {
    // Before the runtime, so that it is dropped first.
    handle: ChitchatHandle,
    wire: Wire,
    /// Has a paused clock that is advanced manually, and no thread.
    runtime: Runtime,
    /// The time on its clock since it started.
    clock: Duration,
    round: Duration,
    next_round: Duration,
}

/// chitchat has panicked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Stopped;

impl Server {
    /// Starts chitchat with the node's own values.
    pub(super) fn start(
        config: ChitchatConfig,
        own: Vec<(String, String)>,
    ) -> anyhow::Result<Self> {
        let round = config.gossip_interval;
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build()?;
        let wire = Wire::default();
        let handle = runtime.block_on(async {
            let handle = chitchat::spawn_chitchat(config, own, &wire).await?;
            // Before its first round, which comes at once, and after it.
            wire.until(2).await;
            anyhow::Ok(handle)
        })?;
        Ok(Self { handle, wire, runtime, clock: Duration::ZERO, round, next_round: round })
    }

    /// The time of the next round, on its own clock.
    pub(super) fn next_round(&self) -> Duration {
        self.next_round
    }

    /// Runs the round that is due, and returns the messages that chitchat sends.
    pub(super) fn round(&mut self) -> Result<Vec<Vec<u8>>, Stopped> {
        let due = self.next_round;
        self.next_round += self.round;
        self.turn(due, |_, _| ())
    }

    /// Delivers a message at this time, before the next round, and returns chitchat's reply.
    pub(super) fn receive(
        &mut self,
        now: Duration,
        from: SocketAddr,
        message: ChitchatMessage,
    ) -> Result<Vec<Vec<u8>>, Stopped> {
        self.turn(now, |_, wire| wire.deliver(from, message))
    }

    /// Returns chitchat's messages to a new peer at this time, before the next round.
    pub(super) fn greet(
        &mut self,
        now: Duration,
        peer: SocketAddr,
    ) -> Result<Vec<Vec<u8>>, Stopped> {
        self.turn(now, |handle, _| drop(handle.gossip(peer)))
    }

    /// Gives access to chitchat's state.
    pub(super) fn with<T>(&self, look: impl FnOnce(&mut Chitchat) -> T) -> Option<T> {
        // chitchat reads the time from the current runtime.
        let _inside = self.runtime.enter();
        let chitchat = self.handle.chitchat();
        let mut chitchat = chitchat.try_lock().ok()?;
        Some(look(&mut chitchat))
    }

    /// Advances the clock to this time, triggers one event, and waits until chitchat has processed it.
    fn turn(
        &mut self,
        now: Duration,
        cause: impl FnOnce(&ChitchatHandle, &Wire),
    ) -> Result<Vec<Vec<u8>>, Stopped> {
        let step = now.saturating_sub(self.clock);
        self.clock += step;
        let next = self.wire.asked() + 1;
        let is_through = self.runtime.block_on(async {
            tokio::time::advance(step).await;
            cause(&self.handle, &self.wire);
            self.wire.until(next).await
        });
        if is_through { Ok(self.wire.take_sent()) } else { Err(Stopped) }
    }
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server").field("clock", &self.clock).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use wattle_contracts::id::NodeId;
    use wattle_contracts::trust::UnixMillis;
    use wattle_mesh_core::gossip::IDLE_ROUNDS;
    use wattle_mesh_net::gossip::{chitchat_config, synthetic};

    use super::*;

    const ROUND: Duration = Duration::from_millis(500);

    fn node(number: u8) -> NodeId {
        NodeId::from_bytes([number; 32])
    }

    fn server(number: u8) -> Server {
        let config = chitchat_config(node(number), "sim", UnixMillis(1), ROUND / IDLE_ROUNDS);
        let own = vec![("about".into(), format!("node {number}"))];
        Server::start(config, own).unwrap()
    }

    fn read(bytes: &[u8]) -> ChitchatMessage {
        use chitchat::Deserializable as _;
        ChitchatMessage::deserialize(&mut &*bytes).unwrap()
    }

    fn only(sent: Result<Vec<Vec<u8>>, Stopped>) -> ChitchatMessage {
        let sent = sent.unwrap();
        assert_eq!(sent.len(), 1);
        read(&sent[0])
    }

    #[test]
    fn two_that_greet_each_other_know_each_other_and_silence_is_noticed() {
        let (mut a, mut b) = (server(1), server(2));
        let (at_a, at_b) = (synthetic(node(1)), synthetic(node(2)));
        let mut now = Duration::from_millis(10);
        for _ in 0..10 {
            // Run the due rounds of each server first.
            for server in [&mut a, &mut b] {
                while server.next_round() <= now {
                    server.round().unwrap();
                }
            }
            let syn = only(a.greet(now, at_b));
            let syn_ack = only(b.receive(now, at_a, syn));
            let ack = only(a.receive(now, at_b, syn_ack));
            assert!(b.receive(now, at_a, ack).unwrap().is_empty());
            now += ROUND;
        }
        let live = |server: &Server| server.with(|c| c.live_nodes().count()).unwrap();
        assert_eq!((live(&a), live(&b)), (2, 2));
        let value = |server: &Server| {
            server.with(|c| {
                let states = c.node_states().values();
                states.filter_map(|state| state.get("about").map(str::to_owned)).collect::<Vec<_>>()
            })
        };
        assert_eq!(value(&a).unwrap(), value(&b).unwrap());
        // Death takes eight times the usual interval, which is initially assumed to be one round.
        for rounds in 0..20 {
            a.round().unwrap();
            if live(&a) == 1 {
                assert!((6..16).contains(&rounds), "{rounds}");
                return;
            }
        }
        panic!("never noticed");
    }

    #[test]
    fn a_round_comes_when_it_is_due_and_not_before() {
        let mut a = server(7);
        let heart = |server: &Server| {
            let own = server.with(|c| c.self_node_state().heartbeat());
            format!("{own:?}")
        };
        let before = heart(&a);
        assert_eq!(a.next_round(), ROUND);
        a.round().unwrap();
        assert_ne!(heart(&a), before);
        assert_eq!(a.next_round(), ROUND * 2);
    }
}
