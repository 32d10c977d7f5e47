//! Three replicas of a store in `majority` mode, behind a log in this process.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use wattle_node_providers::backends::Service;
use wattle_node_providers::replication::{Machine, Request, Tenure};

/// The size of a piece, in bytes.
const PIECE: usize = 1 << 20;

/// A leader and a follower that get each effect, and a third replica that gets a copy at the end.
pub(crate) struct Majority {
    replicas: [Arc<dyn Machine>; 3],
    stop: oneshot::Sender<()>,
    log: JoinHandle<()>,
}

impl Majority {
    /// Creates each replica from its name, and returns the leader's service.
    pub(crate) async fn start(replica: impl Fn(&str) -> Arc<dyn Machine>) -> (Self, Service) {
        let replicas = ["leader", "follower", "copy"].map(replica);
        for machine in &replicas {
            machine.open(true).await.unwrap();
        }
        let ((tenure, requests), (stop, stopped)) = (Tenure::new(0), oneshot::channel());
        let service = replicas[0].lead(tenure).await.unwrap();
        let log = tokio::spawn(commit(replicas[..2].to_vec(), requests, stopped));
        (Self { replicas, stop, log }, service)
    }

    /// Ends the tenure, and asserts that all replicas have the same data.
    pub(crate) async fn agrees(self) {
        drop(self.stop);
        self.log.await.unwrap();
        let [leader, follower, copy] = &self.replicas;
        leader.follow().await.unwrap();
        let expected = pieces(&**leader).await;
        for effect in expected.iter().filter(|effect| !effect.is_empty()) {
            copy.apply(vec![(0, effect.clone())]).await.unwrap();
        }
        copy.caught_up().await.unwrap();
        assert!(pieces(&**follower).await == expected, "the follower differs");
        assert!(pieces(&**copy).await == expected, "the copy differs");
    }
}

/// Commits the requests in batches. As on a node, a reply may leave before its effect is applied.
async fn commit(
    replicas: Vec<Arc<dyn Machine>>,
    mut requests: UnboundedReceiver<Request>,
    mut stopped: oneshot::Receiver<()>,
) {
    let mut index = 0;
    loop {
        let (mut batch, mut effects) = (Vec::new(), Vec::new());
        tokio::select! {
            _ = &mut stopped => return,
            1.. = requests.recv_many(&mut batch, usize::MAX) => {}
        }
        for Request { effect, done } in batch {
            if let Some(effect) = effect {
                index += 1;
                effects.push((index, effect));
            }
            _ = done.send(());
        }
        for machine in replicas.iter().filter(|_| !effects.is_empty()) {
            machine.apply(effects.clone()).await.unwrap();
        }
    }
}

async fn pieces(machine: &dyn Machine) -> Vec<Bytes> {
    assert_eq!(machine.flush().await.unwrap(), None);
    let (mut all, mut cursor) = (Vec::new(), Some(Vec::new()));
    while let Some(from) = cursor {
        let piece = machine.read(from, PIECE).await.unwrap();
        all.push(piece.effect);
        cursor = piece.next;
    }
    all
}
