//! Runs the long call of each service on a thread of its own. The reconciler decides when.
//!
//! Only the polling happens there. The tasks, timers and sockets of its host calls belong to the worker pool, since some
//! of them outlive the service, such as the connections of a provider.

mod throttle;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use wattle_contracts::call::TraceContext;
use wattle_contracts::id::ComponentId;
use wattle_mesh_core::error_texts::see_log;
use wattle_node_base::state::NodeState;
use wattle_runtime::{Actor, HostServices as _, LogLevel, Service, ServiceEnd};

use self::throttle::Throttle;
use crate::calls::NodeHostServices;

/// The threads of this node's services.
pub(super) struct ServiceThreads {
    host: ServiceHost,
    /// The latest thread of each service. A stopped one stays until it has finished, for its successor to wait for.
    threads: BTreeMap<ComponentId, ServiceThread>,
    /// For each thread: its service, its stop signal, and the reason for its end.
    ends: JoinSet<(ComponentId, CancellationToken, String)>,
}

struct ServiceThread {
    stop: CancellationToken,
    handle: JoinHandle<()>,
}

/// The parts of the node that a service's thread uses.
#[derive(Clone)]
struct ServiceHost {
    state: Arc<NodeState>,
    services: NodeHostServices,
    work: Handle,
    throttle: Arc<Throttle>,
}

impl ServiceThreads {
    pub(super) fn new(state: Arc<NodeState>, services: NodeHostServices, work: Handle) -> Self {
        let host = ServiceHost { state, services, work, throttle: Arc::new(Throttle::new()) };
        Self { host, threads: BTreeMap::new(), ends: JoinSet::new() }
    }

    /// Begins the service of `actor`, once its predecessor has closed its sockets. It runs until the node begins to stop.
    pub(super) fn run(&mut self, actor: Arc<Actor>) {
        let id = actor.id().clone();
        self.stop(&id);
        let previous = self.threads.remove(&id);
        let (host, stop) = (self.host.clone(), self.host.state.stopping().child_token());
        let (stopped, (ended, end)) = (stop.clone(), oneshot::channel());
        let spawned = thread::Builder::new().name("service".into()).spawn(move || {
            // Its panic has been reported as its end.
            let _ = previous.map(|previous| previous.handle.join());
            if let Some(why) = host.work.block_on(stopped.run_until_cancelled(host.run(actor))) {
                let _ = ended.send(why);
            }
        });

        let lost = match spawned {
            Ok(handle) => {
                self.threads.insert(id.clone(), ServiceThread { stop: stop.clone(), handle });
                "internal error on this node: its thread has panicked".into()
            }
            Err(error) => format!("this node can't start a thread for it: {error}"),
        };
        self.ends.spawn(async move { (id, stop, end.await.unwrap_or(lost)) });
    }

    /// Stops the service of `id`, if it runs. That is not reported as an end.
    pub(super) fn stop(&self, id: &ComponentId) {
        if let Some(thread) = self.threads.get(id) {
            thread.stop.cancel();
        }
    }

    /// Stops the services of all components that no longer serve.
    pub(super) fn retain(&mut self, serves: impl Fn(&ComponentId) -> bool) {
        self.threads.retain(|id, thread| {
            if serves(id) {
                return true;
            }
            thread.stop.cancel();
            !thread.handle.is_finished()
        });
    }

    /// The next service that has ended by itself, with the reason; `None` if none runs. Cancel safe.
    pub(super) async fn next_end(&mut self) -> Option<(ComponentId, String)> {
        loop {
            if let Ok((id, stop, why)) = self.ends.join_next().await?
                && !stop.is_cancelled()
            {
                return Some((id, why));
            }
        }
    }
}

impl Drop for ServiceThreads {
    fn drop(&mut self) {
        self.threads.values().for_each(|thread| thread.stop.cancel());
    }
}

impl ServiceHost {
    /// Runs a service to its end, logs that, and returns the reason for this node's reports.
    async fn run(&self, actor: Arc<Actor>) -> String {
        let id = actor.id().clone();
        let log = |level, message: &str| {
            self.services.log(&id, TraceContext::default(), level, "wattle", message);
        };
        let mut desired = self.state.watch_desired();
        let Service { run, connections } = actor.service();
        let revoked = async {
            while desired.changed().await.is_ok() {
                connections.check()?;
            }
            Ok(())
        };
        let end: ServiceEnd = tokio::select! {
            end = self.throttle.limit(run, |warning| log(LogLevel::Warn, warning)) => end,
            Err(end) = revoked => end,
        };

        log(LogLevel::Error, &format!("the service has ended: {end}"));
        match end {
            ServiceEnd::Failed(_) if self.state.withholds_errors() => see_log(&id.app),
            ServiceEnd::Exited(_) => format!("{end}; {}", see_log(&id.app)),
            end => end.to_string(),
        }
    }
}
