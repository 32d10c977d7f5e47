//! Runs the long call of each service on a thread of its own. The reconciler decides when.
//!
//! Only the polling happens there. The tasks, timers and sockets of its host calls belong to the worker pool, since some
//! of them outlive the service, such as the connections of a provider.

mod http_grants;
mod throttle;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use wattle_contracts::call::TraceContext;
use wattle_contracts::id::ComponentId;
use wattle_mesh_core::error_texts::see_log;
use wattle_node_base::state::NodeState;
use wattle_runtime::{
    Actor, Computation, HostServices as _, LogLevel, Service, ServiceConnections, ServiceEnd,
};

use self::http_grants::HttpGrants;
use self::throttle::Throttle;
use crate::calls::NodeHostServices;

/// The threads of this node's services.
pub(super) struct ServiceThreads {
    host: ServiceHost,
    /// The latest thread of each service. A stopped one stays until it has finished, for its successor to wait for.
    threads: BTreeMap<ComponentId, ServiceThread>,
    /// For each thread: its service, its stop signal, and its end.
    ends: JoinSet<(ComponentId, CancellationToken, EndedRun)>,
}

/// The report on a service that has ended by itself.
pub(super) struct EndedRun {
    /// The reason, for this node's reports.
    pub(super) why: String,
    /// The part of the run that does not count as stable.
    pub(super) lost: Duration,
}

struct ServiceThread {
    stop: CancellationToken,
    computation: Computation,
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

    /// Begins the service of `actor`, once its predecessor has closed its sockets. It runs until the node leaves the mesh.
    pub(super) fn run(&mut self, actor: Arc<Actor>) {
        let id = actor.id().clone();
        self.stop(&id);
        let previous = self.threads.remove(&id);
        let (host, stop) = (self.host.clone(), self.host.state.leaving().child_token());
        let (stopped, (ended, end)) = (stop.clone(), oneshot::channel());
        let computation = Computation::default();
        let observed = computation.clone();
        let spawned = thread::Builder::new().name("service".into()).spawn(move || {
            // Its panic has been reported as its end.
            let _ = previous.map(|previous| previous.handle.join());
            let run = stopped.run_until_cancelled(host.run(actor, observed));
            if let Some(run) = host.work.block_on(run) {
                let _ = ended.send(run);
            }
        });

        let why = match spawned {
            Ok(handle) => {
                let thread = ServiceThread { stop: stop.clone(), computation, handle };
                self.threads.insert(id.clone(), thread);
                "internal error on this node: its thread has panicked".into()
            }
            Err(error) => format!("this node can't start a thread for it: {error}"),
        };
        let broken = EndedRun { why, lost: Duration::ZERO };
        self.ends.spawn(async move { (id, stop, end.await.unwrap_or(broken)) });
    }

    /// Stops the service of `id`, if it runs. That is not reported as an end.
    pub(super) fn stop(&self, id: &ComponentId) {
        if let Some(thread) = self.threads.get(id) {
            thread.stop.cancel();
        }
    }

    /// The time since the service of `id` last waited.
    pub(super) fn computing_time(&self, id: &ComponentId) -> Duration {
        self.threads.get(id).map_or(Duration::ZERO, |thread| thread.computation.time())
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

    /// The next service that has ended by itself; `None` if none runs. Cancel safe.
    pub(super) async fn next_end(&mut self) -> Option<(ComponentId, EndedRun)> {
        loop {
            if let Ok((id, stop, end)) = self.ends.join_next().await?
                && !stop.is_cancelled()
            {
                return Some((id, end));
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
    /// Runs a service to its end, and logs that.
    async fn run(&self, actor: Arc<Actor>, computation: Computation) -> EndedRun {
        let id = actor.id();
        let log = |level, message: &str| {
            self.services.log(id, TraceContext::default(), level, "wattle", message);
        };
        let (end, lost) = loop {
            let Service { run, connections } = Arc::clone(&actor).service(computation.clone());
            let run = self.throttle.limit(&id.app, run, |warning| log(LogLevel::Warn, warning));
            let end = tokio::select! {
                // The grants are read before the service can use them.
                biased;
                withdrawn = self.withdrawal(id, &connections) => withdrawn.err(),
                end = run => Some(end),
            };
            match end {
                Some(end) => break (end, connections.lost_time()),
                // No failure, since it may still have all that it needs.
                None => log(LogLevel::Warn, "restarting the service: its HTTP links have changed"),
            }
        };

        log(LogLevel::Error, &format!("the service has ended: {end}"));
        let why = match end {
            ServiceEnd::Failed(_) if self.state.withholds_errors() => see_log(&id.app),
            ServiceEnd::Exited(_) => format!("{end}; {}", see_log(&id.app)),
            end => end.to_string(),
        };
        EndedRun { why, lost }
    }

    /// Waits until an HTTP link of `id` is removed or changed. Fails once one of its connections is no longer granted.
    async fn withdrawal(
        &self,
        id: &ComponentId,
        connections: &ServiceConnections,
    ) -> Result<(), ServiceEnd> {
        let mut changes = self.state.watch_desired();
        let mut grants = HttpGrants::of(&self.state.desired(), id);
        while changes.changed().await.is_ok() {
            connections.check()?;
            let next = HttpGrants::of(&self.state.desired(), id);
            if !grants.are_kept_by(&next) {
                return Ok(());
            }
            grants = next;
        }
        std::future::pending().await
    }
}
