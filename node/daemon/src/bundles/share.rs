//! The time and the room that the sources of one site may take in a bundle.

use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::{BundleError, STALL_TIMEOUT};

/// Minimum size with which a frame counts, in bytes, so that empty ones use up a share too.
const MIN_FRAME_BYTES: u64 = 4096;

/// The rest of a site's share. Each shop has its own: one that stalls would use up a common one, and keep the others' data out.
#[derive(Debug, Clone, Copy)]
pub(super) struct Share {
    time: Duration,
    bytes: u64,
}

impl Share {
    /// The share of the site that packs, and of those that it trusts.
    pub(super) const UNLIMITED: Self = Self { time: Duration::MAX, bytes: u64::MAX };

    /// The share of a shop in the bundle of another site. A line of 100 kbit/s carries a frame of 1 MiB in that time.
    pub(super) const OF_SHOP: Self = Self { time: Duration::from_secs(120), bytes: 256 << 20 };

    /// Waits for a `response` of a source, and deducts the time.
    pub(super) async fn wait<T>(
        &mut self,
        response: impl Future<Output = T>,
    ) -> Result<T, BundleError> {
        if self.time.is_zero() || self.bytes == 0 {
            return Err(BundleError::ShareUsedUp);
        }

        let begun = Instant::now();
        let result = timeout(self.time.min(STALL_TIMEOUT), response).await;
        self.time = self.time.saturating_sub(begun.elapsed());
        result.map_err(|_| {
            if self.time.is_zero() { BundleError::ShareUsedUp } else { BundleError::SourceStalled }
        })
    }

    /// Deducts a frame of this size.
    pub(super) fn deduct(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_sub(MIN_FRAME_BYTES.max(bytes as u64));
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_shop_that_trickles_or_stalls_in_many_sections_costs_its_share_once() {
        let begun = Instant::now();
        let mut share = Share::OF_SHOP;
        for _ in 0..10 {
            share.wait(sleep(Duration::from_secs(10))).await.unwrap();
        }
        for _ in 0..10 {
            assert!(matches!(share.wait(pending::<()>()).await, Err(BundleError::ShareUsedUp)));
        }
        assert_eq!(begun.elapsed().as_secs(), Share::OF_SHOP.time.as_secs());
    }

    #[tokio::test(start_paused = true)]
    async fn empty_frames_use_up_only_the_share_of_a_shop() {
        for (mut share, goes_on) in [(Share::OF_SHOP, false), (Share::UNLIMITED, true)] {
            (0..100_000).for_each(|_| share.deduct(0));
            assert_eq!(share.wait(ready(())).await.is_ok(), goes_on);
        }
    }
}
