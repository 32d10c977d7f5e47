//! Reconciles this node's broker sessions with the declared apps.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use wattle_contracts::id::{ComponentId, SubjectPattern};
use wattle_contracts::message::GroupSite;
use wattle_mesh_core::desired_state::DesiredState;
use wattle_mesh_net::{Mesh, Messenger};
use wattle_node_base::pace::Pace;
use wattle_node_providers::messaging::patterns::subscribed_for;

use super::history::History;
use super::removal;
use super::session::{Keeper, Purpose, session_name};
use crate::providers::{ProviderHost, without_home};

/// Interval between checks for changes that are not records: this node's labels, and its turn in an update.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// A running [`Keeper`].
struct Running {
    purpose: Purpose,
    remembered: BTreeSet<SubjectPattern>,
    end: CancellationToken,
    task: AbortOnDropHandle<()>,
}

struct Sessions {
    providers: Arc<ProviderHost>,
    mesh: Mesh,
    messenger: Messenger,
    running: BTreeMap<ComponentId, Running>,
    /// The removed providers whose subscriptions are being deleted.
    removals: BTreeMap<ComponentId, AbortOnDropHandle<()>>,
}

/// Keeps this node connected to the brokers that it serves, until `stop`.
pub(crate) async fn run(
    providers: Arc<ProviderHost>,
    mesh: Mesh,
    messenger: Messenger,
    stop: CancellationToken,
) {
    let mut records = mesh.watch_records();
    let mut sessions = Sessions {
        providers,
        mesh,
        messenger,
        running: BTreeMap::new(),
        removals: BTreeMap::new(),
    };
    let mut pace = Pace::new();
    loop {
        records.mark_unchanged();
        let look = || {
            let desired = sessions.providers.refresher.fresh_desired_state();
            (sessions.wanted(&desired), desired)
        };
        let (wanted, desired) = pace.run_throttled(look).await;
        sessions.reconcile(wanted, &desired).await;
        drop(desired);
        tokio::select! {
            () = stop.cancelled() => return,
            changed = records.changed() => if changed.is_err() { return },
            () = sleep(CHECK_INTERVAL) => {}
        }
    }
}

impl Sessions {
    /// The brokers that this node connects to, or stands by for.
    fn wanted(&self, desired: &DesiredState) -> BTreeMap<ComponentId, Purpose> {
        let mut wanted = BTreeMap::new();
        for app in desired.apps() {
            let brokers = app.providers.iter().filter(|(_, spec)| spec.kind.is_broker());
            for (name, spec) in
                brokers.filter(|(_, spec)| self.providers.serves_call(without_home(spec)))
            {
                let provider = ComponentId::new(app.name.clone(), name.clone());
                let Some(backend) = removal::backend(app, &provider).cloned() else { continue };
                // Unlike `app` during an update, these are the same on all nodes, which share the subscriptions.
                let patterns = self.messenger.asked_of(&provider);
                let site =
                    spec.per.as_ref().and_then(|label| GroupSite::of(label, desired.labels()));
                wanted.insert(provider, Purpose { backend, on: spec.on.clone(), site, patterns });
            }
        }
        wanted
    }

    async fn reconcile(&mut self, wanted: BTreeMap<ComponentId, Purpose>, desired: &DesiredState) {
        self.removals
            .retain(|provider, task| !task.is_finished() && !wanted.contains_key(provider));
        let is_over = |provider: &ComponentId, running: &mut Running| {
            wanted.get(provider) != Some(&running.purpose)
        };
        let ended = self.running.extract_if(.., is_over).map(|(provider, running)| {
            let broker = self.providers.brokers.connected(&provider);
            running.end.cancel();
            (provider, running, broker)
        });
        let mut inherited = BTreeMap::new();
        for (provider, running, broker) in ended.collect::<Vec<_>>() {
            // Before the next session of the same provider begins.
            _ = running.task.await;
            let Some(broker) = broker else {
                inherited.insert(provider, running.remembered);
                continue;
            };
            // The session has removed all but its own subscriptions.
            let mut former = subscribed_for(&running.purpose.patterns);
            let app = desired.app(&provider.app);
            if app.is_some_and(|app| removal::backend(app, &provider).is_some()) {
                inherited.insert(provider, former);
            } else if !former.is_empty() {
                former.extend(History::of(&self.mesh.records(), &provider).patterns);
                let name = session_name(&self.mesh, &provider, running.purpose.site.as_ref());
                let task =
                    tokio::spawn(removal::unsubscribe(provider.clone(), broker, name, former));
                self.removals.insert(provider, AbortOnDropHandle::new(task));
            }
        }
        self.providers.brokers.retain(|provider| wanted.contains_key(provider));
        for (provider, purpose) in wanted {
            if !self.running.contains_key(&provider) {
                let inherited = inherited.remove(&provider).unwrap_or_default();
                self.start(provider, purpose, inherited);
            }
        }
    }

    fn start(
        &mut self,
        provider: ComponentId,
        purpose: Purpose,
        mut remembered: BTreeSet<SubjectPattern>,
    ) {
        remembered.extend(subscribed_for(&purpose.patterns));
        let end = CancellationToken::new();
        let keeper = Keeper {
            providers: Arc::clone(&self.providers),
            mesh: self.mesh.clone(),
            messenger: self.messenger.clone(),
            provider: provider.clone(),
            purpose: purpose.clone(),
            remembered: remembered.clone(),
            end: end.clone(),
        };
        let task = AbortOnDropHandle::new(tokio::spawn(keeper.run()));
        self.running.insert(provider, Running { purpose, remembered, end, task });
    }
}
