//! Tells other nodes how many durable messages wait in this node's outbox.

use std::time::Instant;

use wattle_mesh_core::backlog::{BacklogAnnouncer, SAMPLE_INTERVAL};
use wattle_mesh_core::time::Time;

use super::mesh::Mesh;
use super::messages::Messenger;

/// Minimum ratio of the pause between two samples to the time that one takes. It locks the outbox,
/// which may be large.
const MIN_PAUSE_FACTOR: u32 = 100;

/// Announces the backlog of `messenger` for as long as the future is polled.
pub async fn announce_backlog(mesh: &Mesh, messenger: &Messenger) {
    let (mut announcer, started) = (BacklogAnnouncer::default(), Instant::now());
    loop {
        let begun = Instant::now();
        let status = messenger.status();
        let pause = SAMPLE_INTERVAL.max(begun.elapsed() * MIN_PAUSE_FACTOR);
        if let Some(backlogs) = announcer.handle(Time::since_start(started.elapsed()), &status) {
            mesh.say_backlog(backlogs.clone()).await;
        }
        tokio::time::sleep(pause).await;
    }
}
