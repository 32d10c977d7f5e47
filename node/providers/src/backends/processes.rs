//! Process providers on this node. Each process starts on its first request, and is kept running until its provider is
//! no longer declared or the node stops.

mod backoff;
pub(crate) mod client;
pub(crate) mod connection;
mod files;
mod launch;
mod output;
mod supervisor;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rustix::process::geteuid;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};
use tokio_util::task::TaskTracker;
use wattle_contracts::id::{ComponentId, Digest, PublisherKey};
use wattle_contracts::manifest::Process;

use self::client::Client;
use super::{Service, Settings};

/// Writes a line to the provider's log. The arguments are the level, the context and the line.
pub type Log = Arc<dyn Fn(&str, &str, &str) + Send + Sync>;

/// A provider's program and everything needed to start it.
pub struct Program {
    /// The provider that the program serves.
    pub provider: ComponentId,
    /// The publisher who signed it.
    pub publisher: PublisherKey,
    /// The digest of the signed file.
    pub digest: Digest,
    /// The program itself.
    pub bytes: Vec<u8>,
    /// The contract and the limits that the manifest declares.
    pub process: Process,
    /// The provider's settings, including secrets.
    pub settings: Settings,
    /// Receives the output of the process and the events of its supervisor.
    pub log: Log,
}

/// The processes of this node.
pub struct Processes {
    /// The publishers whose programs may run on this node.
    publishers: Vec<PublisherKey>,
    /// The folder that holds the files of all processes.
    root: PathBuf,
    known: Mutex<BTreeMap<ComponentId, Known>>,
    tasks: TaskTracker,
}

/// The state that is kept for each provider.
#[derive(Default)]
struct Known {
    /// The digest and publisher of its latest program.
    signed: Option<(Digest, PublisherKey)>,
    /// Held while a process is being prepared, so that concurrent calls don't start two.
    opening: Arc<AsyncMutex<()>>,
    /// Held while its process runs, so that the next one waits until the previous one has exited.
    turn: Arc<AsyncMutex<()>>,
}

/// Whether each process runs as a user of its own. This requires root.
pub fn as_own_users() -> bool {
    geteuid().is_root()
}

impl Processes {
    /// Creates an empty set of processes. With no `publishers`, no process can run.
    pub fn new(publishers: Vec<PublisherKey>, root: PathBuf) -> Self {
        Self { publishers, root, known: Mutex::default(), tasks: TaskTracker::new() }
    }

    /// The publishers whose programs may run here.
    pub fn publishers(&self) -> &[PublisherKey] {
        &self.publishers
    }

    /// Waits until no other process of `provider` is being prepared.
    pub async fn opening(&self, provider: &ComponentId) -> OwnedMutexGuard<()> {
        let opening = Arc::clone(&self.known().entry(provider.clone()).or_default().opening);
        opening.lock_owned().await
    }

    /// Starts a program once the provider's previous process has exited. Dropping the service stops the process.
    pub fn start(&self, program: Program) -> Service {
        let turn = {
            let mut known = self.known();
            let known = known.entry(program.provider.clone()).or_default();
            known.signed = Some((program.digest, program.publisher));
            Arc::clone(&known.turn)
        };
        let contract = program.process.contract;
        let (client, supervisor) = Client::new(program, self.root.clone());
        self.tasks.spawn(async move {
            let _turn = turn.lock_owned().await;
            supervisor.run().await;
        });
        Service::of_process(contract, Arc::new(client))
    }

    /// The digest and publisher of the program that was last started here for `provider`.
    pub fn signed(&self, provider: &ComponentId) -> Option<(Digest, PublisherKey)> {
        self.known().get(provider)?.signed
    }

    /// Waits up to `patience` for the processes of dropped services to exit.
    pub async fn ended(&self, patience: Duration) {
        self.tasks.close();
        if tokio::time::timeout(patience, self.tasks.wait()).await.is_err() {
            tracing::warn!("some provider processes did not exit in time; killing them");
        }
    }

    fn known(&self) -> MutexGuard<'_, BTreeMap<ComponentId, Known>> {
        self.known.lock()
    }
}
