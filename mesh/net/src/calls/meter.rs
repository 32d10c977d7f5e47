//! Counts the payloads and bodies of the calls that carry messages or the data of stores, or that leave the cell.

use std::sync::Arc;

use bytes::Bytes;
use futures::TryStreamExt as _;
use wattle_contracts::call::CallRoute;

use crate::body::BodyStream;
use crate::line::{Line, TrafficKind};

/// Counts the bytes of one call. Does nothing for other calls, which their stream counts.
pub(super) struct Meter<'a> {
    line: &'a Arc<Line>,
    kind: Option<TrafficKind>,
    /// Set if the call leaves the cell, which its target pays for.
    route: Option<Arc<CallRoute>>,
}

impl<'a> Meter<'a> {
    pub(super) fn new(line: &'a Arc<Line>, route: &Arc<CallRoute>) -> Self {
        let kind = TrafficKind::of_call(route);
        Self { line, kind, route: line.charges().map(|_| Arc::clone(route)) }
    }

    pub(super) fn sent(&self, payload: &Bytes, body: Option<BodyStream>) -> Option<BodyStream> {
        self.count(payload, body, |line, kind, bytes| line.count(kind, bytes, 0))
    }

    pub(super) fn received(&self, payload: &Bytes, body: Option<BodyStream>) -> Option<BodyStream> {
        self.count(payload, body, |line, kind, bytes| line.count(kind, 0, bytes))
    }

    fn count(
        &self,
        payload: &Bytes,
        body: Option<BodyStream>,
        add: fn(&Line, TrafficKind, usize),
    ) -> Option<BodyStream> {
        if self.kind.is_none() && self.route.is_none() {
            return body;
        }
        let kind = self.kind;
        let count = move |line: &Line, route: Option<&CallRoute>, bytes: usize| {
            if let Some(kind) = kind {
                add(line, kind, bytes);
            }
            if let Some((charges, route)) = line.charges().zip(route) {
                charges.add(&route.target, bytes as u64);
            }
        };
        count(self.line, self.route.as_deref(), payload.len());

        let body = body?;
        let line = Arc::clone(self.line);
        let route = self.route.clone();
        Some(BodyStream::new(
            body.inspect_ok(move |part| count(&line, route.as_deref(), part.len())),
        ))
    }
}
