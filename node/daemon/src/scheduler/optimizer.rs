//! Replaces the baseline code of running components with optimized code, one component at a time.

use std::sync::{Arc, Weak};

use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use wattle_contracts::id::ComponentId;
use wattle_contracts::record::ComponentSpec;
use wattle_node_base::running::Running;
use wattle_node_base::state::NodeState;
use wattle_runtime::Actor;

use crate::artifacts::{ArtifactLoader, load_optimized};

pub(super) struct Optimizer {
    state: Arc<NodeState>,
    loader: Arc<ArtifactLoader>,
    running: Arc<Running>,
    turn: Mutex<()>,
}

impl Optimizer {
    pub(super) fn new(
        state: Arc<NodeState>,
        loader: Arc<ArtifactLoader>,
        running: Arc<Running>,
    ) -> Arc<Self> {
        Arc::new(Self { state, loader, running, turn: Mutex::default() })
    }

    /// Queues an actor that has just begun to serve, if it has baseline code.
    pub(super) fn optimize(self: &Arc<Self>, actor: &Arc<Actor>, spec: &ComponentSpec) {
        if !actor.component().is_baseline() {
            return;
        }
        let (optimizer, id, spec) = (Arc::clone(self), actor.id().clone(), spec.clone());
        // The queue must not keep the code of a replaced version in memory.
        let actor = Arc::downgrade(actor);
        tokio::spawn(async move {
            let _turn = optimizer.turn.lock().await;
            let optimizer = Arc::clone(&optimizer);
            // A panic leaves the baseline code in place.
            drop(spawn_blocking(move || optimizer.replace(&id, &spec, &actor)).await);
        });
    }

    /// Blocks.
    fn replace(&self, id: &ComponentId, spec: &ComponentSpec, actor: &Weak<Actor>) {
        let serving = || {
            let now =
                self.running.actor(id).filter(|now| std::ptr::eq(Arc::as_ptr(now), actor.as_ptr()));
            now.filter(|_| !self.state.stopping().is_cancelled())
        };
        if serving().is_none() {
            return;
        }
        let loaded = load_optimized(&self.loader, id, spec, &|| serving().is_some());
        let Some(old) = serving() else { return };
        let failed = |why: &dyn std::fmt::Display| {
            tracing::warn!(component = %id, %why, "can't optimize the component; it keeps its slower code");
        };
        match loaded.map(|component| old.with_code(&component)) {
            Ok(Ok(new)) => {
                if self.running.replace_code(&old, new) {
                    tracing::info!(component = %id, "switched to optimized code");
                }
            }
            Ok(Err(why)) => failed(&why),
            Err(why) => failed(&why),
        }
    }
}
