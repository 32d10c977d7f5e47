//! The traces of queued durable messages.
//!
//! They are kept only in memory, so a message that is still queued after a restart is delivered
//! without its trace. A delivery is one call and has one trace, that of its first message. A traced
//! message therefore always starts a new delivery.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use wattle_contracts::call::TraceContext;

/// Maximum number of traces kept. The oldest are dropped first.
const MAX_TRACES: usize = 4096;

/// Traces by message sequence number.
#[derive(Debug, Default)]
pub(super) struct MessageTraces(Mutex<BTreeMap<u64, TraceContext>>);

impl MessageTraces {
    /// Remembers the trace of a message, if it is being recorded.
    pub(super) fn keep(&self, sequence: u64, trace: TraceContext) {
        if !trace.is_recorded() {
            return;
        }
        let mut traces = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if traces.len() >= MAX_TRACES {
            traces.pop_first();
        }
        traces.insert(sequence, trace);
    }

    /// The trace of the next delivery, and the prefix of `sequences` that goes into it.
    pub(super) fn together<'a>(&self, sequences: &'a [u64]) -> (TraceContext, &'a [u64]) {
        let traces = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if traces.is_empty() {
            return (TraceContext::default(), sequences);
        }
        let first = sequences.first().and_then(|first| traces.get(first));
        let next = sequences.iter().skip(1).position(|sequence| traces.contains_key(sequence));
        let fit = next.and_then(|next| sequences.get(..=next)).unwrap_or(sequences);
        (first.copied().unwrap_or_default(), fit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_with_a_trace_begins_a_delivery() {
        let (traces, trace) =
            (MessageTraces::default(), |id| TraceContext { trace_id: id, parent_span: 1 });
        let none = TraceContext::default();
        traces.keep(5, none);
        assert_eq!(traces.together(&[4, 5, 6]), (none, &[4, 5, 6][..]));
        traces.keep(6, trace(6));
        traces.keep(7, trace(7));
        assert_eq!(traces.together(&[4, 5, 6]), (none, &[4, 5][..]));
        assert_eq!(traces.together(&[6, 7, 8]), (trace(6), &[6][..]));
        assert_eq!(traces.together(&[7, 8, 9]), (trace(7), &[7, 8, 9][..]));
        for sequence in 10..10 + MAX_TRACES as u64 {
            traces.keep(sequence, trace(1));
        }
        assert_eq!(traces.together(&[7, 8, 9]), (none, &[7, 8, 9][..]), "what is kept has a limit");
    }
}
