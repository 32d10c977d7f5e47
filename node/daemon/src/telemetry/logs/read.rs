//! Reading the kept lines, and those to come.

use std::sync::{Arc, PoisonError};

use futures::Stream;
use wattle_contracts::id::ComponentId;
use wattle_node_api::{LogLine, LogQuery};

use super::{Kept, Logs};

/// The position of a reader.
struct Reader<F> {
    kept: Kept,
    wanted: F,
    /// The number of the last line that it has seen, wanted or not.
    seen: u64,
}

impl Logs {
    /// Streams the lines of the `wanted` components in batches. A follower reads from the buffer, so it only misses
    /// lines if all lines of an app were replaced in the meantime.
    pub(crate) fn read<F>(
        &self,
        query: &LogQuery,
        wanted: F,
    ) -> impl Stream<Item = Vec<Arc<LogLine>>> + Send + use<F>
    where
        F: Fn(&ComponentId) -> bool + Send + 'static,
    {
        // Subscribe before the first read, so that no line is missed.
        let news = query.follow.then(|| self.last.subscribe());
        let mut reader = Reader { kept: Arc::clone(&self.kept), wanted, seen: 0 };
        let first = match query.after {
            Some(after) => {
                reader.seen = after;
                reader.next()
            }
            None => {
                let mut all = reader.next();
                all.split_off(all.len().saturating_sub(query.lines))
            }
        };
        futures::stream::unfold((reader, news, first), async |(mut reader, mut news, mut lines)| {
            while lines.is_empty() {
                // An error means that the node has stopped.
                news.as_mut()?.changed().await.ok()?;
                lines = reader.next();
            }
            Some((lines, (reader, news, Vec::new())))
        })
    }
}

impl<F: Fn(&ComponentId) -> bool> Reader<F> {
    /// The wanted lines after the last one seen.
    fn next(&mut self) -> Vec<Arc<LogLine>> {
        let kept = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        let lines = kept.after(self.seen, &self.wanted);
        self.seen = self.seen.max(kept.last());
        lines
    }
}
