//! Providers that are processes of their own, on this node: started when they are first asked something, and kept
//! running until nobody declares them, or the node stops.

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
use super::{ContractEntry, Service, Settings};

/// Takes a line for the provider's log: its level, its context, and the line.
pub type Log = Arc<dyn Fn(&str, &str, &str) + Send + Sync>;

/// A program, with all that it is started with.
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
    /// What it reads, secrets included.
    pub settings: Settings,
    /// Receives the output of the process and the events of its supervisor.
    pub log: Log,
}

/// The processes of this node.
pub struct Processes {
    /// Whose programs it starts.
    publishers: Vec<PublisherKey>,
    /// Where they have their files.
    root: PathBuf,
    known: Mutex<BTreeMap<ComponentId, Known>>,
    tasks: TaskTracker,
}

/// What is remembered of a provider.
#[derive(Default)]
struct Known {
    /// Its last program, and who has signed that.
    signed: Option<(Digest, PublisherKey)>,
    /// Held while one is being made ready, so that two calls at once don't start two.
    opening: Arc<AsyncMutex<()>>,
    /// Held while a process of it runs: the next one waits until the last one has ended.
    turn: Arc<AsyncMutex<()>>,
}

/// Whether processes are started as users of their own: only root can do that.
pub fn as_own_users() -> bool {
    geteuid().is_root()
}

impl Processes {
    /// None yet. Without `publishers`, there will be none.
    pub fn new(publishers: Vec<PublisherKey>, root: PathBuf) -> Self {
        Self { publishers, root, known: Mutex::default(), tasks: TaskTracker::new() }
    }

    /// The publishers whose programs may run here.
    pub fn publishers(&self) -> &[PublisherKey] {
        &self.publishers
    }

    /// Waits until no other process of `provider` is being made ready.
    pub async fn opening(&self, provider: &ComponentId) -> OwnedMutexGuard<()> {
        let opening = Arc::clone(&self.known().entry(provider.clone()).or_default().opening);
        opening.lock_owned().await
    }

    /// Starts a program as soon as no other one of the same provider runs. It ends when its service is dropped.
    pub fn start(&self, program: Program) -> Service {
        let turn = {
            let mut known = self.known();
            let known = known.entry(program.provider.clone()).or_default();
            known.signed = Some((program.digest, program.publisher));
            Arc::clone(&known.turn)
        };
        let service = ContractEntry::of_process(program.process.contract).process;
        let (client, supervisor) = Client::new(program, self.root.clone());
        self.tasks.spawn(async move {
            let _turn = turn.lock_owned().await;
            supervisor.run().await;
        });
        service(Arc::new(client))
    }

    /// The program that `provider` was last started with here, and who has signed it.
    pub fn signed(&self, provider: &ComponentId) -> Option<(Digest, PublisherKey)> {
        self.known().get(provider)?.signed
    }

    /// Waits until all have ended whose services are dropped, `patience` at most.
    pub async fn ended(&self, patience: Duration) {
        self.tasks.close();
        if tokio::time::timeout(patience, self.tasks.wait()).await.is_err() {
            tracing::warn!("some providers' processes did not end in time; they are ended now");
        }
    }

    fn known(&self) -> MutexGuard<'_, BTreeMap<ComponentId, Known>> {
        self.known.lock()
    }
}
