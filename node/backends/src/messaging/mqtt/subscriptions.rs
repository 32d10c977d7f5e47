//! Keeps the filters of the broker's session equal to those that the manifest needs.
//!
//! MQTT cannot list the filters of a session. Those of known earlier manifests are removed at each connection. An older
//! one shows itself by a message that nobody subscribes to or that arrives twice, and then every other filter that could
//! have brought that message is removed.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::sleep;
use wattle_contracts::id::SubjectPattern;
use wattle_node_providers::messaging::SessionReporter;

use super::client::{Client, Request, Response};
use super::error::{Error, Reason};
use super::topic;

/// The delay before a refused subscription is requested again.
const RETRY_DELAY: Duration = Duration::from_secs(3);
/// The deepest topic for which unknown filters are removed. It is matched by 767 filters.
const MAX_SWEPT_LEVELS: usize = 8;
/// The number of filters after which one connection stops removing unknown ones.
const MAX_SWEPT_FILTERS: usize = 2048;

pub(super) struct Subscriptions<'a> {
    pub(super) client: &'a Client,
    pub(super) patterns: &'a BTreeSet<SubjectPattern>,
    pub(super) former: &'a BTreeSet<SubjectPattern>,
    pub(super) report: &'a SessionReporter,
}

impl Subscriptions<'_> {
    /// Subscribes, calls `connected`, and maintains the filters until the connection ends. `strays` has the topics of
    /// messages that an unknown filter may have brought.
    pub(super) async fn maintain(
        &self,
        connected: impl FnOnce(),
        mut strays: mpsc::Receiver<String>,
    ) -> Result<Infallible, Arc<Error>> {
        let wanted = topic::without_overlaps(self.patterns);
        let filters: BTreeSet<String> = wanted.iter().map(topic::filter).collect();
        let known = self.former.iter().chain(self.patterns);
        let known =
            known.flat_map(|pattern| [topic::filter(pattern), topic::unescaped_filter(pattern)]);
        let stale: BTreeSet<String> = known.filter(|filter| !filters.contains(filter)).collect();

        // Subscribing first leaves no gap, and sending both at once leaves almost no time in which old and new overlap.
        let (mut refused, ()) =
            futures::try_join!(self.subscribe(wanted), self.unsubscribe(&stale))?;
        if refused.is_empty() {
            self.report.set_problem(None);
            connected();
        } else {
            // The user may be allowed the patterns as written, though not a filter that merges them.
            let parts = self.patterns.iter().filter(|part| {
                refused.iter().any(|(merged, _)| *merged != **part && covers(merged, part))
            });
            let parts = parts.cloned().collect();
            self.subscribe(parts).await?;
            self.report.set_problem(Some(self.describe(&refused)));
            connected();
            while !refused.is_empty() {
                sleep(RETRY_DELAY).await;
                refused = self
                    .subscribe(refused.into_iter().map(|(pattern, _)| pattern).collect())
                    .await?;
                if refused.is_empty() {
                    self.unsubscribe(&stale).await?;
                }
                self.report.set_problem((!refused.is_empty()).then(|| self.describe(&refused)));
            }
        }

        let mut settled = &filters | &stale;
        let limit = settled.len() + MAX_SWEPT_FILTERS;
        while let Some(stray) = strays.recv().await {
            if settled.len() < limit && stray.split('/').count() <= MAX_SWEPT_LEVELS {
                let mut unknown = topic::matching_filters(&stray);
                unknown.retain(|filter| settled.insert(filter.clone()));
                self.unsubscribe(&unknown.into_iter().collect()).await?;
            }
        }
        Err(Arc::new(Error::Stopped))
    }

    /// Returns the patterns that the broker refused.
    async fn subscribe(
        &self,
        patterns: BTreeSet<SubjectPattern>,
    ) -> Result<Vec<(SubjectPattern, Reason)>, Arc<Error>> {
        let (mut refused, mut responses) = (Vec::new(), Vec::new());
        for pattern in patterns {
            let filter = topic::filter(&pattern);
            // A shared subscription would take messages from other programs, under topics that the pattern does not match.
            if filter.is_empty() || filter.starts_with("$share/") {
                refused.push((pattern, Reason::FILTER_INVALID));
            } else {
                responses.push((
                    pattern,
                    self.client.request(|reply| Request::Subscribe(filter, reply)),
                ));
            }
        }
        for (pattern, response) in responses {
            let reason = response.wait().await?;
            if !reason.is_success() {
                refused.push((pattern, reason));
            } else if reason == Reason::GRANTED_QOS_0 {
                let broker = &*self.client.at;
                tracing::warn!(broker, %pattern, "the broker grants only QoS 0: all these messages are live");
            }
        }
        Ok(refused)
    }

    async fn unsubscribe(&self, filters: &BTreeSet<String>) -> Result<(), Arc<Error>> {
        let mut responses: Vec<(&String, Response)> = Vec::new();
        for filter in
            filters.iter().filter(|filter| !filter.is_empty() && !filter.starts_with("$share/"))
        {
            responses.push((
                filter,
                self.client.request(|reply| Request::Unsubscribe(filter.clone(), reply)),
            ));
        }
        let mut refused = None;
        for (filter, response) in responses {
            let reason = response.wait().await?;
            if !reason.is_success() {
                refused = Some((filter, reason));
            }
        }
        // Most of these filters do not exist, so a refusal is no proof of a fault.
        if let Some((filter, reason)) = refused {
            let broker = &*self.client.at;
            tracing::warn!(broker, filter, %reason, "the broker refused to remove a filter that may be left over");
        }
        Ok(())
    }

    fn describe(&self, refused: &[(SubjectPattern, Reason)]) -> String {
        let describe = |(pattern, reason): &(SubjectPattern, Reason)| {
            let note = if self.patterns.contains(pattern) {
                ""
            } else {
                ", which replaces overlapping patterns so that no message arrives twice"
            };
            format!("`{pattern}` (filter `{}`: {reason}){note}", topic::filter(pattern))
        };
        let refused = refused.iter().map(describe).collect::<Vec<_>>().join(", ");
        format!(
            "{} refused the subscription to {refused}; allow it on the broker, or change `subjects`",
            self.client.at
        )
    }
}

fn covers(merged: &SubjectPattern, part: &SubjectPattern) -> bool {
    topic::without_overlaps(&[merged.clone(), part.clone()].into()).iter().eq([merged])
}
