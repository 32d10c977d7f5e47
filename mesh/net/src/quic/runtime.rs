//! quinn's tasks on tokio, with a receiver that keeps up on a busy thread.
//!
//! One task reads the datagrams of all connections, and yields after about 32 of them. If its turns are rare, datagrams
//! queue in the socket, whereas each TCP connection is read in every turn. QUIC would then look blocked to the peers
//! (docs/internals/decisions/0097).

use std::io;
use std::net::UdpSocket;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use futures::future::{BoxFuture, poll_fn};
use futures::task::AtomicWaker;
use quinn::{AsyncTimer, AsyncUdpSocket, Runtime, TokioRuntime};
use tokio::task::coop::unconstrained;

/// The wait for its turn after which the receiver catches up. With quicker turns it yields, so that a large body is
/// acknowledged while it arrives.
const LONG_WAIT: Duration = Duration::from_millis(2);

/// Maximum number of polls in one turn, so that a flood leaves time for the other tasks.
const MAX_POLLS: usize = 32;

/// The runtime of one endpoint.
#[derive(Debug, Default)]
pub(super) struct EndpointRuntime {
    /// The receiver is the first task: the others belong to the connections of its endpoint.
    has_receiver: AtomicBool,
}

impl Runtime for EndpointRuntime {
    fn new_timer(&self, at: Instant) -> Pin<Box<dyn AsyncTimer>> {
        TokioRuntime.new_timer(at)
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        if self.has_receiver.swap(true, Ordering::Relaxed) {
            // Its queue of datagrams has no limit, so it must take all that the receiver has read in a turn.
            tokio::spawn(unconstrained(task));
        } else {
            tokio::spawn(catching_up(task));
        }
    }

    fn wrap_udp_socket(&self, socket: UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        TokioRuntime.wrap_udp_socket(socket)
    }

    fn now(&self) -> Instant {
        TokioRuntime.now()
    }
}

/// A waker that notes since when its task has work.
#[derive(Default)]
struct Turn {
    task: AtomicWaker,
    due_since: Mutex<Option<Instant>>,
}

impl Turn {
    fn due_since(&self) -> MutexGuard<'_, Option<Instant>> {
        self.due_since.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Wake for Turn {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.due_since().get_or_insert_with(Instant::now);
        self.task.wake();
    }
}

/// Runs `task`. After a long wait for its turn, it is polled again for as long as it has work.
async fn catching_up(mut task: BoxFuture<'static, ()>) {
    let turn = Arc::new(Turn::default());
    let waker = Waker::from(turn.clone());
    poll_fn(|cx| {
        let waited = turn.due_since().map_or(Duration::ZERO, |since| since.elapsed());
        let allowed = if waited > LONG_WAIT { MAX_POLLS } else { 1 };
        for polls in 1..=allowed {
            turn.task.register(cx.waker());
            *turn.due_since() = None;
            if task.as_mut().poll(&mut Context::from_waker(&waker)).is_ready() {
                return Poll::Ready(());
            }
            if turn.due_since().is_none() {
                if polls > 2 {
                    tracing::debug!(?waited, polls, "caught up with queued datagrams");
                }
                break;
            }
        }
        Poll::Pending
    })
    .await;
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use libp2p::identity::Keypair;
    use tokio::runtime::Builder;

    use super::*;
    use crate::config::Timing;
    use crate::quic::settings::Settings;

    /// Runs `test` on a thread that polls one other task each time that it yields.
    fn in_turns(test: impl Future<Output = ()>) {
        let runtime = Builder::new_current_thread().event_interval(1).enable_all().build();
        runtime.unwrap().block_on(test);
    }

    async fn long_turn() {
        std::thread::sleep(LONG_WAIT * 2);
        tokio::task::yield_now().await;
    }

    /// The bytes that wait in the socket at this port of the loopback address.
    fn queued(port: u16) -> u64 {
        let local = format!("{:08X}:{port:04X}", u32::from_ne_bytes([127, 0, 0, 1]));
        // The kernel may skip a row while other sockets close.
        let read = |_| {
            let sockets = std::fs::read_to_string("/proc/thread-self/net/udp").unwrap();
            let mut rows = sockets.lines().map(|row| row.split_whitespace().collect::<Vec<_>>());
            let row = rows.find(|row| row[1] == local)?;
            u64::from_str_radix(row[4].split_once(':')?.1, 16).ok()
        };
        (0..100).find_map(read).unwrap()
    }

    #[test]
    fn a_busy_thread_empties_its_socket_in_a_few_turns() {
        in_turns(async {
            let settings = Settings::new(&Keypair::generate_ed25519(), &Timing::default()).unwrap();
            let endpoint = settings.bind("127.0.0.1:0".parse().unwrap(), true).unwrap();
            let address = endpoint.local_addr().unwrap();
            let sender = UdpSocket::bind("127.0.0.1:0").unwrap();
            for _ in 0..400 {
                sender.send_to(&[0], address).unwrap();
            }
            assert!(queued(address.port()) > 0);

            let mut turns = 0;
            while queued(address.port()) > 0 {
                long_turn().await;
                turns += 1;
            }
            assert!(turns <= 4, "{turns} turns");
        });
    }

    #[test]
    fn a_task_with_endless_work_leaves_turns_for_the_others() {
        let polls = Arc::new(AtomicUsize::new(0));
        let counted = polls.clone();
        let endless = poll_fn(move |cx| {
            counted.fetch_add(1, Ordering::Relaxed);
            cx.waker().wake_by_ref();
            Poll::Pending
        });

        in_turns(async {
            tokio::spawn(catching_up(Box::pin(endless)));
            long_turn().await;
            long_turn().await;
        });
        assert_eq!(polls.load(Ordering::Relaxed), 1 + MAX_POLLS);
    }
}
