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

#[derive(Clone, Copy)]
pub(super) enum Direction {
    Sent,
    Received,
}

impl<'a> Meter<'a> {
    pub(super) fn new(line: &'a Arc<Line>, route: &Arc<CallRoute>) -> Self {
        let kind = TrafficKind::of_call(route);
        Self { line, kind, route: line.charges().map(|_| Arc::clone(route)) }
    }

    /// Whether the call carries messages or the data of a store to another cell.
    pub(super) fn is_far_data(&self) -> bool {
        self.kind.is_some() && self.route.is_some()
    }

    /// Counts a payload. That of a call may be compressed, so it counts when its frame is written or read.
    pub(super) fn count(&self, direction: Direction, bytes: usize) {
        add(self.line, self.kind, self.route.as_deref(), direction, bytes);
    }

    /// Counts the parts of `body` while they pass.
    pub(super) fn body(
        &self,
        direction: Direction,
        body: Option<BodyStream>,
    ) -> Option<BodyStream> {
        if self.kind.is_none() && self.route.is_none() {
            return body;
        }
        let body = body?;
        let line = Arc::clone(self.line);
        let kind = self.kind;
        let route = self.route.clone();
        let count = move |part: &Bytes| add(&line, kind, route.as_deref(), direction, part.len());
        Some(BodyStream::new(body.inspect_ok(count)))
    }
}

fn add(
    line: &Line,
    kind: Option<TrafficKind>,
    route: Option<&CallRoute>,
    direction: Direction,
    bytes: usize,
) {
    match (kind, direction) {
        (Some(kind), Direction::Sent) => line.count(kind, bytes, 0),
        (Some(kind), Direction::Received) => line.count(kind, 0, bytes),
        (None, _) => {}
    }
    if let Some((charges, route)) = line.charges().zip(route) {
        charges.add(&route.target, bytes as u64);
    }
}
