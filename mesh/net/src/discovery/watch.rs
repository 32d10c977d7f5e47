//! The tasks that scan the host-local directory and save the known peers. Both do disk I/O, so they
//! run outside the driver.

use std::time::Duration;

use libp2p::Multiaddr;
use tokio::sync::{mpsc, watch};
use wattle_contracts::id::NodeId;
use wattle_mesh_core::redial::HintSource;

use super::{HostFiles, PeersFile};

/// Changes of peers within this time are saved together.
const WRITE_DELAY: Duration = Duration::from_millis(200);

/// Possible addresses of a node, from one discovery source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Hint {
    pub(crate) node: NodeId,
    pub(crate) addresses: Vec<Multiaddr>,
    pub(crate) source: HintSource,
}

/// Maintains this node's file, and reports the other nodes' files as hints. Ends with the driver.
pub(crate) async fn watch_host(
    mut files: HostFiles,
    mut addresses: watch::Receiver<Vec<Multiaddr>>,
    hints: mpsc::Sender<Hint>,
    interval: Duration,
) {
    let mut tick = tokio::time::interval(interval);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        let changed = tokio::select! {
            changed = addresses.changed() => match changed {
                Ok(()) => true,
                Err(_) => return,
            },
            _ = tick.tick() => false,
        };
        let own = addresses.borrow_and_update().clone();
        let looked = tokio::task::spawn_blocking(move || {
            let duplicate = files.duplicate().map(|addresses| (files.node(), addresses));
            if !own.is_empty() && (changed || !files.is_announced()) {
                files.announce(&own).unwrap_or_else(|error| warn_unusable(&error));
            }
            let mut others = files.news().unwrap_or_else(|error| {
                warn_unusable(&error);
                Vec::new()
            });
            others.extend(duplicate);
            (files, others)
        });
        let Ok((back, others)) = looked.await else { return };
        files = back;
        for (node, addresses) in others {
            let hint = Hint { node, addresses, source: HintSource::HostDirectory };
            if hints.send(hint).await.is_err() {
                return;
            }
        }
    }
}

fn warn_unusable(error: &std::io::Error) {
    tracing::warn!(%error, "the host-local directory can't be used");
}

/// Saves the known peers whenever they change. Ends with the driver.
pub(crate) async fn remember(
    mut file: PeersFile,
    mut peers: watch::Receiver<Vec<(NodeId, Vec<Multiaddr>)>>,
) {
    loop {
        let over = peers.changed().await.is_err();
        if !over {
            tokio::time::sleep(WRITE_DELAY).await;
        }
        let known = peers.borrow_and_update().clone();
        let written = tokio::task::spawn_blocking(move || {
            if let Err(error) = file.write(known) {
                tracing::warn!(%error, "failed to save the peers for the next start");
            }
            file
        });
        match written.await {
            Ok(back) if !over => file = back,
            _ => return,
        }
    }
}
