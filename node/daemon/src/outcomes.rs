//! Collects the outcomes of the components that run here, and announces the handlers that fail.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use tokio_util::sync::CancellationToken;
use wattle_contracts::id::AppName;
use wattle_contracts::record::{ComponentHandlers, Handler};
use wattle_mesh_core::desired_state::DesiredState;
use wattle_mesh_core::outcomes::{FailingHandlers, Outcomes, SAMPLE_INTERVAL, Tally};
use wattle_mesh_net::Mesh;
use wattle_node_base::running::Running;
use wattle_node_base::state::NodeState;
use wattle_node_base::updates::Updates;
use wattle_runtime::HandlerCalls;

/// The outcomes of this node's handlers.
pub(crate) struct OutcomeSampler {
    state: Arc<NodeState>,
    running: Arc<Running>,
    samples: Mutex<Samples>,
}

#[derive(Default)]
struct Samples {
    outcomes: Outcomes,
    /// The desired state and the changes of the running components for which the actors know their handlers.
    named: (Weak<DesiredState>, u64),
}

impl OutcomeSampler {
    pub(crate) fn new(state: Arc<NodeState>, running: Arc<Running>) -> Self {
        Self { state, running, samples: Mutex::default() }
    }

    /// Takes a sample, and calls `read` with the outcomes.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&Outcomes) -> T) -> T {
        let mut samples = self.lock();
        self.sample(&mut samples);
        read(&samples.outcomes)
    }

    /// Forgets the failures of a handler whose work another node has taken over.
    pub(crate) fn relieve(&self, app: &AppName, handler: &Handler) {
        self.lock().outcomes.relieve(app, handler);
    }

    /// Takes samples until `stop`.
    pub(crate) async fn run(
        self: Arc<Self>,
        updates: Arc<Updates>,
        mesh: Mesh,
        stop: CancellationToken,
    ) {
        let mut announced = FailingHandlers::new();
        while stop.run_until_cancelled(tokio::time::sleep(SAMPLE_INTERVAL)).await.is_some() {
            let (called, failing) = {
                let mut samples = self.lock();
                (self.sample(&mut samples), samples.outcomes.failing(self.state.now()))
            };

            if called.iter().any(|app| updates.with(|rollouts| rollouts.needs_outcomes(app))) {
                updates.wake();
            }
            if failing != announced {
                mesh.say_failing_handlers(failing.clone()).await;
                announced = failing;
            }
        }
    }

    /// Returns the apps that have had calls, or whose replicas may have changed.
    fn sample(&self, samples: &mut Samples) -> BTreeSet<AppName> {
        let desired = self.state.published();
        let changes = self.running.changes();
        let mut called = BTreeSet::new();
        if !std::ptr::eq(samples.named.0.as_ptr(), Arc::as_ptr(&desired))
            || samples.named.1 != changes
        {
            self.name_handlers(&desired, &mut samples.outcomes);
            samples.named = (Arc::downgrade(&desired), changes);
            called.extend(desired.updates().map(|update| update.declared.name.clone()));
        }

        let now = self.state.now();
        for actor in self.running.actors() {
            let app = &actor.id().app;
            for HandlerCalls { handler, successes, failures, repeats } in actor.take_outcomes() {
                samples.outcomes.add(now, app, &handler, Tally { successes, failures, repeats });
                called.insert(app.clone());
            }
        }
        called
    }

    fn name_handlers(&self, desired: &DesiredState, outcomes: &mut Outcomes) {
        let actors = self.running.actors();
        for actor in &actors {
            let id = actor.id();
            let Some(app) = desired.app(&id.app) else { continue };
            actor.set_handlers(ComponentHandlers::of(app, &id.name));
        }
        outcomes.retain(desired, actors.iter().map(|actor| actor.id()));
    }

    fn lock(&self) -> MutexGuard<'_, Samples> {
        self.samples.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
