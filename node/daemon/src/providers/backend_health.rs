//! Periodic health checks of backends, so that `apps` shows an outage without waiting for a request to fail.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use wattle_contracts::id::{ComponentId, LocalName};
use wattle_contracts::record::{App, Backend, ProviderKind, ProviderSpec};
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::routing::ProviderCall;
use wattle_mesh_core::routing::carries;
use wattle_mesh_net::{Mesh, WallClock};
use wattle_node_base::pace::Pace;
use wattle_node_providers::backends::BackendSource as _;
use wattle_node_providers::error::BackendError;

use super::ProviderHost;
use super::outage::Outage;

/// Pause between two health checks of a backend.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The backends whose last health check failed, by provider.
#[derive(Default)]
pub(crate) struct BackendHealth {
    outages: Mutex<BTreeMap<ComponentId, Outage>>,
}

impl BackendHealth {
    /// The failing providers, each with the start and the reason of its outage.
    pub(crate) fn away(&self) -> Vec<(ComponentId, String)> {
        self.locked().iter().map(|(id, outage)| (id.clone(), outage.to_string())).collect()
    }

    /// Records the outcome of a check that started at `now`. Returns whether the status has changed.
    fn note(
        &self,
        provider: &ComponentId,
        now: UnixMillis,
        outcome: Result<(), BackendError>,
    ) -> bool {
        let mut outages = self.locked();
        let known = outages.remove(provider);
        let Err(why) = outcome.map_err(|error| error.to_string()) else {
            if known.is_some() {
                tracing::info!(%provider, "its backend is healthy again");
            }
            return known.is_some();
        };
        if known.is_none() {
            tracing::warn!(%provider, why, "its backend fails the health check");
        }
        let outage = Outage::after(known.as_ref(), now, why);
        let has_changed = known.as_ref() != Some(&outage);
        outages.insert(provider.clone(), outage);
        has_changed
    }

    /// Forgets a provider that is no longer checked. Returns whether the status has changed.
    fn forget(&self, provider: &ComponentId) -> bool {
        self.locked().remove(provider).is_some()
    }

    fn locked(&self) -> MutexGuard<'_, BTreeMap<ComponentId, Outage>> {
        self.outages.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Runs one task for each backend that this node checks, until `stop`. A check that hangs delays no other.
pub(crate) async fn check_backends(
    providers: Arc<ProviderHost>,
    mesh: Mesh,
    stop: CancellationToken,
) {
    let mut records = mesh.watch_records();
    let mut checks: BTreeMap<ComponentId, (Backend, AbortOnDropHandle<()>)> = BTreeMap::new();
    let mut pace = Pace::new();
    loop {
        records.mark_unchanged();
        let wanted = pace.run_throttled(|| backends_to_check(&providers, &mesh)).await;
        let is_obsolete = |provider: &ComponentId, (backend, _): &mut (Backend, _)| {
            wanted.get(provider) != Some(&*backend)
        };
        for (provider, (_, task)) in checks.extract_if(.., is_obsolete).collect::<Vec<_>>() {
            task.abort();
            _ = task.await;
            if providers.backend_health.forget(&provider) {
                providers.state.wake_scheduler();
            }
        }
        for (provider, backend) in wanted {
            checks.entry(provider).or_insert_with_key(|provider| {
                let task = keep_checking(Arc::clone(&providers), provider.clone(), backend.clone());
                (backend, AbortOnDropHandle::new(tokio::spawn(task)))
            });
        }
        tokio::select! {
            () = stop.cancelled() => return,
            changed = records.changed() => if changed.is_err() { return },
            () = sleep(CHECK_INTERVAL) => {}
        }
    }
}

/// The backends that this node has open, and those that it has to watch before their first request. A broker's
/// session reports its own state.
fn backends_to_check(providers: &ProviderHost, mesh: &Mesh) -> BTreeMap<ComponentId, Backend> {
    let mut wanted = BTreeMap::new();
    for app in providers.refresher.fresh_desired_state().apps() {
        for (name, spec) in &app.providers {
            let ProviderKind::Backend(backend) = &spec.kind else { continue };
            if spec.kind.is_messaging()
                || spec.replication.is_some()
                || !providers.serves_call(ProviderCall::to(spec))
            {
                continue;
            }
            let provider = ComponentId::new(app.name.clone(), name.clone());
            let is_open = providers.backends.service(&provider).is_some();
            // Opening an embedded store would create it.
            if is_open || (!backend.is_embedded() && watches(providers, mesh, app, name, spec)) {
                wanted.insert(provider, (**backend).clone());
            }
        }
    }
    wanted
}

/// Whether this node, which serves the provider `name`, checks it before any request: it runs a component that is linked
/// to it, or no serving node does and this one has the lowest id. If all of them checked, a database would get a
/// connection from every node of the mesh.
pub(super) fn watches(
    providers: &ProviderHost,
    mesh: &Mesh,
    app: &App,
    name: &LocalName,
    spec: &ProviderSpec,
) -> bool {
    let links = app.links.iter().filter(|link| link.to == *name);
    let users: Vec<_> =
        links.map(|link| ComponentId::new(app.name.clone(), link.from.clone())).collect();
    if users.iter().any(|user| providers.running.actor(user).is_some()) {
        return true;
    }
    // A node that is alone for a moment, as after a reboot, would keep a program or model that it never needs.
    let is_loaded = matches!(&spec.kind, ProviderKind::Backend(backend) if backend.runs_on_node());
    if is_loaded && spec.on.is_empty() {
        return false;
    }
    let view = mesh.view();
    let mut others =
        view.alive().filter(|other| !other.is_self && carries(&other.about.labels, &spec.on));
    others.all(|other| {
        other.id > providers.state.id()
            && !users.iter().any(|user| other.runs.components.contains_key(user))
    })
}

async fn keep_checking(providers: Arc<ProviderHost>, provider: ComponentId, backend: Backend) {
    let mut has_started = false;
    loop {
        let now = WallClock::default().now();
        let outcome = if backend.is_embedded() {
            match providers.backends.service(&provider) {
                Some(service) => service.check_in_time().await,
                None => Ok(()),
            }
        } else if !is_declared(&providers, &provider, &backend) {
            // Opening it would start a replaced program again.
            Ok(())
        } else if backend.runs_on_node() && !has_started {
            // Fetching a program or loading a model may take longer than a check.
            let started =
                async { providers.open_backend(&provider, &backend).await?.check().await };
            started.await.inspect(|()| has_started = true)
        } else {
            // Opening picks up a rotated secret, and reports a missing one.
            providers.check_backend(&provider, &backend).await
        };
        if providers.backend_health.note(&provider, now, outcome) {
            providers.state.wake_scheduler();
        }
        sleep(CHECK_INTERVAL).await;
    }
}

fn is_declared(providers: &ProviderHost, provider: &ComponentId, backend: &Backend) -> bool {
    let desired = providers.refresher.fresh_desired_state();
    let spec = desired.app(&provider.app).and_then(|app| app.providers.get(&provider.name));
    spec.is_some_and(|spec| matches!(&spec.kind, ProviderKind::Backend(now) if **now == *backend))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backend_is_failing_from_its_first_failed_check_until_it_passes_or_is_closed() {
        let (health, provider) =
            (BackendHealth::default(), "shop/carts".parse::<ComponentId>().unwrap());
        let note = |millis, outcome: Result<(), &str>| {
            health.note(&provider, UnixMillis(millis), outcome.map_err(BackendError::other))
        };
        assert!(!note(0, Ok(())));
        assert!(note(5_000, Err("refused")));
        assert!(!note(10_000, Err("refused")));
        assert!(note(15_000, Err("timed out")));
        let expected = "away since 1970-01-01T00:00:05Z: timed out".to_owned();
        assert_eq!(health.away(), [(provider.clone(), expected)]);
        assert!(note(20_000, Ok(())) && health.away().is_empty());
        assert!(note(25_000, Err("refused")));
        assert!(health.forget(&provider) && health.away().is_empty());
    }
}
