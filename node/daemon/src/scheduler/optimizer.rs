//! Replaces the baseline code of running components with optimized code, one component at a time.

use std::sync::{Arc, Weak};

use anyhow::Result;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use wattle_contracts::call::Source;
use wattle_contracts::id::ComponentId;
use wattle_contracts::record::ComponentSpec;
use wattle_mesh_core::rollout::StartupProbe;
use wattle_node_base::running::Running;
use wattle_node_base::state::NodeState;
use wattle_runtime::{Actor, ActorConfig, CallContext};

use super::isolated::IsolatedHost;
use crate::apps::ComponentConfig;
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
    pub(super) fn optimize(
        self: &Arc<Self>,
        actor: &Arc<Actor>,
        spec: &ComponentSpec,
        config: &ComponentConfig,
    ) {
        if !actor.component().is_baseline() {
            return;
        }
        let (optimizer, id, spec) = (Arc::clone(self), actor.id().clone(), spec.clone());
        let config = config.clone();
        // The queue must not keep the code of a replaced version in memory.
        let actor = Arc::downgrade(actor);
        tokio::spawn(async move {
            let _turn = optimizer.turn.lock().await;
            if let Err(why) = optimizer.replace(&id, spec, config, actor).await {
                tracing::warn!(component = %id, %why, "can't optimize the component; it keeps its slower code");
            }
        });
    }

    async fn replace(
        self: &Arc<Self>,
        id: &ComponentId,
        spec: ComponentSpec,
        config: ComponentConfig,
        actor: Weak<Actor>,
    ) -> Result<()> {
        let optimizer = Arc::clone(self);
        let compiled = id.clone();
        let bound = spawn_blocking(move || optimizer.bind_optimized(&compiled, &spec, &actor));
        let Some((old, new)) = bound.await?? else { return Ok(()) };

        // The optimized code runs on another engine, with other limits. The start has had the effects of an initialization.
        let host = IsolatedHost::default();
        let config = ActorConfig { id: id.clone(), config, limits: new.limits().clone() };
        let isolated = Actor::new(new.component(), config, Arc::new(host.clone()))?;
        let context = CallContext::untimed(Source::Gateway);
        let made = StartupProbe::judge_instance(isolated.instantiate(context).await);
        if !host.was_called() {
            made?;
        }

        if self.running.replace_code(&old, new) {
            tracing::info!(component = %id, "switched to optimized code");
        }
        Ok(())
    }

    /// `actor`, and the same with optimized code; `None` once it no longer serves. Blocks.
    fn bind_optimized(
        &self,
        id: &ComponentId,
        spec: &ComponentSpec,
        actor: &Weak<Actor>,
    ) -> Result<Option<(Arc<Actor>, Arc<Actor>)>> {
        let serving = || {
            let now =
                self.running.actor(id).filter(|now| std::ptr::eq(Arc::as_ptr(now), actor.as_ptr()));
            now.filter(|_| !self.state.stopping().is_cancelled())
        };
        if serving().is_none() {
            return Ok(None);
        }
        let loaded = load_optimized(&self.loader, id, spec, &|| serving().is_some());
        let Some(old) = serving() else { return Ok(None) };
        let new = old.with_code(&loaded?)?;
        Ok(Some((old, new)))
    }
}
