//! Reports the nodes of this cell that are behind a slow link.

use wattle_mesh_core::slow_links::{REMEDY, SAMPLE_INTERVAL, SLOW_ROUND_TRIP, SlowLinks};
use wattle_mesh_core::time::Time;

use super::Driver;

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
        let round_trip = |node| {
            Some((node, connections.get(&machine.connection(node)?)?.line.read().round_trip))
        };
        self.is_view_stale |= watch.links.handle(now, machine.near_peers().filter_map(round_trip));
        if let Some(node) = watch.links.slow().next()
            && !std::mem::replace(&mut watch.is_logged, true)
        {
            tracing::warn!(
                %node,
                "the round trip to a node of this cell stays above {SLOW_ROUND_TRIP:?}; {REMEDY}"
            );
        }
    }
}
