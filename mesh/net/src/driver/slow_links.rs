//! Reports the nodes of this cell that are behind a slow link.

use wattle_mesh_core::slow_links::{REMEDY, SAMPLE_INTERVAL, SYMPTOM, Sample, SlowLinks};
use wattle_mesh_core::time::Time;

use super::Driver;
use crate::line::TrafficKind;

/// The state of the watch for slow links.
#[derive(Debug, Default)]
pub(super) struct SlowLinkWatch {
    pub(super) links: SlowLinks,
    next_sample: Time,
    is_logged: bool,
}

impl Driver {
    pub(super) fn update_slow_links(&mut self, now: Time) {
        let (watch, machine, connections) =
            (&mut self.slow_links, &self.machine, &self.connections);
        if now < watch.next_sample {
            return;
        }
        watch.next_sample = now.plus(SAMPLE_INTERVAL);
        let sample = |node| {
            let line = &connections.get(&machine.connection(node)?)?.line;
            let files = line.traffic().of(TrafficKind::Files);
            let sample = Sample {
                round_trip: machine.round_trip(node)?,
                loaded_round_trip: line.read().round_trip,
                file_bytes: files.sent + files.received,
            };
            Some((node, sample))
        };
        self.is_view_stale |= watch.links.handle(now, machine.near_peers().filter_map(sample));
        if let Some(node) = watch.links.slow().next()
            && !std::mem::replace(&mut watch.is_logged, true)
        {
            tracing::warn!(
                %node,
                "the link to a node of this site is slow: {SYMPTOM}; {REMEDY}"
            );
        }
    }
}
