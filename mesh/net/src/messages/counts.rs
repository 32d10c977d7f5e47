//! Message counters.

use std::sync::atomic::{AtomicU64, Ordering};

use super::Messenger;

macro_rules! counters {
    ($($(#[doc = $doc:literal])* $name:ident,)*) => {
        #[derive(Debug, Default)]
        pub(super) struct Counters {
            $(pub(super) $name: AtomicU64,)*
        }

        /// The message counters since the node started.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
        #[non_exhaustive]
        pub struct MessageCounts {
            $($(#[doc = $doc])* pub $name: u64,)*
        }

        impl Messenger {
            /// The counters.
            pub fn counts(&self) -> MessageCounts {
                let counters = &self.inner.counters;
                MessageCounts { $($name: counters.$name.load(Ordering::Relaxed),)* }
            }
        }

        impl MessageCounts {
            /// The name, description and value of each counter.
            pub fn named(&self) -> impl Iterator<Item = (&'static str, &'static str, u64)> + use<> {
                [$((stringify!($name), concat!($($doc),*), self.$name)),*].into_iter()
            }
        }
    };
}

counters! {
    /// Durable messages accepted from publishers.
    published,
    /// Messages refused because a queue was full.
    refused_full,
    /// Durable messages of this node that a group acknowledged.
    acknowledged,
    /// Durable messages of this node that expired for a group.
    expired,
    /// Durable messages of this node that were parked.
    parked,
    /// Durable messages that components of this node handled.
    handled,
    /// Durable messages that were redelivered after they were handled.
    repeated,
    /// Durable messages that components of this node failed to handle.
    failed,
    /// Deliveries and receipts that were not from the node that they named.
    forged,
    /// Live messages accepted from publishers.
    live_published,
    /// Live messages that could not be delivered, or whose handler failed.
    live_lost,
}

pub(super) fn one_more(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}
