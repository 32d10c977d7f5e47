//! The simulated transport of chitchat: delivers one message at a time, and collects its output.
//!
//! tokio picks randomly among ready branches of chitchat's task. So the task gets one event at a time, and has
//! finished with it when it asks for the next message.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

use chitchat::transport::{Socket, Transport};
use chitchat::{ChitchatMessage, Serializable as _};

/// Number of scheduler turns after which an unresponsive task is assumed to have ended. A working task needs
/// two or three.
const MAX_POLLS: usize = 256;

type Answer<'a, T> = Pin<Box<dyn Future<Output = anyhow::Result<T>> + Send + 'a>>;

/// The channel between one node's chitchat and the simulator.
#[derive(Debug, Clone, Default)]
pub(super) struct Wire(Arc<Mutex<Ends>>);

#[derive(Debug, Default)]
struct Ends {
    /// Number of times that chitchat has asked for a message.
    asked: u64,
    inbox: Option<(SocketAddr, ChitchatMessage)>,
    waker: Option<Waker>,
    sent: Vec<Vec<u8>>,
}

impl Wire {
    fn ends(&self) -> MutexGuard<'_, Ends> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Number of times that chitchat has asked for a message.
    pub(super) fn asked(&self) -> u64 {
        self.ends().asked
    }

    /// Hands chitchat a message.
    pub(super) fn deliver(&self, from: SocketAddr, message: ChitchatMessage) {
        let mut ends = self.ends();
        ends.inbox = Some((from, message));
        if let Some(waker) = ends.waker.take() {
            waker.wake();
        }
    }

    /// Waits until chitchat has asked for a message `asked` times. Returns false if it has stopped.
    pub(super) async fn until(&self, asked: u64) -> bool {
        for _ in 0..MAX_POLLS {
            if self.asked() >= asked {
                return true;
            }
            tokio::task::yield_now().await;
        }
        false
    }

    /// Takes the messages that chitchat has sent, in order and without their recipients.
    pub(super) fn take_sent(&self) -> Vec<Vec<u8>> {
        std::mem::take(&mut self.ends().sent)
    }
}

impl Transport for Wire {
    fn open<'a, 'b>(&'a self, _: SocketAddr) -> Answer<'b, Box<dyn Socket>>
    where
        'a: 'b,
    {
        let socket: Box<dyn Socket> = Box::new(self.clone());
        Box::pin(std::future::ready(Ok(socket)))
    }
}

impl Socket for Wire {
    fn send<'a, 'b>(&'a mut self, _: SocketAddr, message: ChitchatMessage) -> Answer<'b, ()>
    where
        'a: 'b,
    {
        self.ends().sent.push(message.serialize_to_vec());
        Box::pin(std::future::ready(Ok(())))
    }

    // Not an `async fn`, whose body runs only when polled: the call itself must be counted.
    fn recv<'a, 'b>(&'a mut self) -> Answer<'b, (SocketAddr, ChitchatMessage)>
    where
        'a: 'b,
    {
        self.ends().asked += 1;
        let wire = self.clone();
        Box::pin(std::future::poll_fn(move |cx| {
            let mut ends = wire.ends();
            match ends.inbox.take() {
                Some(message) => Poll::Ready(Ok(message)),
                None => {
                    ends.waker = Some(cx.waker().clone());
                    Poll::Pending
                }
            }
        }))
    }
}
