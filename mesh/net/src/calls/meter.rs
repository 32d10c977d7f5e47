//! Counts the payloads and bodies of the calls that carry messages or the data of stores.

use std::sync::Arc;

use bytes::Bytes;
use futures::TryStreamExt as _;
use wattle_contracts::call::CallRoute;

use crate::body::BodyStream;
use crate::line::{Line, TrafficKind};

/// Counts the bytes of one call. Does nothing for other calls, which their stream counts.
pub(super) struct Meter<'a>(Option<(&'a Arc<Line>, TrafficKind)>);

impl<'a> Meter<'a> {
    pub(super) fn new(line: &'a Arc<Line>, route: &CallRoute) -> Self {
        Self(TrafficKind::of_call(route).map(|kind| (line, kind)))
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
        let Some((line, kind)) = self.0 else { return body };
        add(line, kind, payload.len());
        let (body, line) = (body?, Arc::clone(line));
        Some(BodyStream::new(body.inspect_ok(move |part| add(&line, kind, part.len()))))
    }
}
