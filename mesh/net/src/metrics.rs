//! The mesh's counters. They start at zero with the process, and never decrease.

use std::sync::atomic::{AtomicU64, Ordering};

use wattle_contracts::call::ErrorKind;

macro_rules! counters {
    ($($(#[doc = $doc:literal])* $name:ident,)*) => {
        /// The counters of a running mesh node.
        #[derive(Debug, Default)]
        pub(super) struct Metrics {
            $(pub(super) $name: Counter,)*
            pub(super) calls_out: Outcomes,
            pub(super) calls_in: Outcomes,
        }

        /// The counters of a mesh node at one moment.
        #[derive(Debug, Clone, PartialEq, Eq, Default)]
        #[non_exhaustive]
        pub struct MetricsSnapshot {
            $($(#[doc = $doc])* pub $name: u64,)*
            /// Completed outgoing calls.
            pub calls_out: OutcomesSnapshot,
            /// Completed incoming calls.
            pub calls_in: OutcomesSnapshot,
        }

        impl MetricsSnapshot {
            /// The name, description and value of each counter that has no label.
            pub fn named(&self) -> impl Iterator<Item = (&'static str, &'static str, u64)> + use<> {
                [$((stringify!($name), concat!($($doc),*), self.$name)),*].into_iter()
            }
        }

        impl Metrics {
            pub(super) fn snapshot(&self) -> MetricsSnapshot {
                MetricsSnapshot {
                    $($name: self.$name.value(),)*
                    calls_out: self.calls_out.snapshot(),
                    calls_in: self.calls_in.snapshot(),
                }
            }
        }
    };
}

counters! {
    /// Peers that this node refused to admit.
    papers_refused,
    /// Admissions in which a peer refused this node.
    refused_by_peers,
    /// Peers evicted because they were revoked or their certificate expired.
    cut_off,
    /// Certificates that this node renewed.
    papers_renewed,
    /// Connections closed by the rate limiter before anything was read.
    turned_away,
    /// Records dropped because their writer turned out not to be authorized.
    records_voided,
    /// Admissions that were interrupted or timed out.
    admissions_failed,
    /// Connections that were admitted.
    connections_opened,
    /// Connections that ended.
    connections_closed,
    /// Streams closed because of malformed input.
    malformed_streams,
    /// Dials started.
    dials,
    /// Dials that failed.
    dials_failed,
    /// Simultaneous dials for hole punching, because neither side can be dialled directly.
    dials_together,
    /// Gossip messages sent to peers.
    gossip_sent,
    /// Gossip exchanges that chitchat proposed and the node skipped.
    gossip_spared,
    /// Gossip messages dropped because the peer was not connected or its queue was full.
    gossip_dropped,
    /// Gossip messages refused because of their content.
    gossip_refused,
    /// Restarts of gossip.
    gossip_restarts,
    /// Signed statements refused as forged or outdated.
    facts_refused,
    /// Control messages dropped because a peer's queue was full.
    control_dropped,
    /// Outgoing calls sent through a relay, because their target is not directly reachable.
    calls_detoured,
    /// Calls that this node relayed for other nodes.
    calls_relayed,
    /// Calls that this node refused to relay, because of a limit or a loop.
    relays_refused,
    /// Relayed calls to this node that were not proven to come from the node that they named.
    calls_forged,
    /// Records accepted from peers.
    records_taken,
    /// Records from peers, and messages about records, that were refused.
    records_refused,
    /// Refused records with a future timestamp, held back until that time.
    records_held_back,
    /// Record messages ignored because the peer had sent too many invalid ones.
    records_ignored,
    /// Writes superseded by a concurrent write, and moved to the history.
    records_lost,
    /// Records on this node's disk that were unreadable or not authentic.
    records_damaged,
    /// Times that this node became a bridge of its cell.
    ambassador_terms,
    /// Summaries of its cell that this node wrote.
    summaries_written,
    /// Cell summaries refused because their writer is not in that cell.
    summaries_refused,
    /// Bytes of control messages sent to other cells: records, leave messages and probes.
    cell_bytes_sent,
    /// Bytes of control messages received from other cells.
    cell_bytes_received,
    /// Artifacts sent to peers.
    artifacts_served,
    /// Artifacts fetched from peers.
    artifacts_fetched,
    /// Artifacts forwarded between two nodes that can't reach each other.
    artifacts_relayed,
}

/// One counter.
#[derive(Debug, Default)]
pub(super) struct Counter(AtomicU64);

impl Counter {
    pub(super) fn add(&self, more: u64) {
        self.0.fetch_add(more, Ordering::Relaxed);
    }

    pub(super) fn one(&self) {
        self.add(1);
    }

    fn value(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Counters of call outcomes.
#[derive(Debug, Default)]
pub(super) struct Outcomes {
    succeeded: Counter,
    failed: [Counter; ErrorKind::ALL.len()],
}

impl Outcomes {
    pub(super) fn count<T>(&self, outcome: Result<T, ErrorKind>) {
        match outcome {
            Ok(_) => self.succeeded.one(),
            Err(kind) => {
                if let Some(at) = ErrorKind::ALL.iter().position(|known| *known == kind) {
                    self.failed.get(at).map(Counter::one).unwrap_or_default();
                }
            }
        }
    }

    fn snapshot(&self) -> OutcomesSnapshot {
        let failed = ErrorKind::ALL.into_iter().zip(self.failed.iter().map(Counter::value));
        OutcomesSnapshot { succeeded: self.succeeded.value(), failed: failed.collect() }
    }
}

/// The number of calls by outcome.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct OutcomesSnapshot {
    /// Successful calls.
    pub succeeded: u64,
    /// Failed calls, by error kind.
    pub failed: Vec<(ErrorKind, u64)>,
}

impl OutcomesSnapshot {
    /// The number of calls that failed with this kind of error.
    pub fn failed_with(&self, kind: ErrorKind) -> u64 {
        self.failed.iter().filter(|(known, _)| *known == kind).map(|(_, count)| count).sum()
    }
}
