//! Removed providers: their subscriptions on the broker are deleted, and the operator learns what stays.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};
use wattle_contracts::id::{AppName, ComponentId, SubjectPattern};
use wattle_contracts::manifest::Process;
use wattle_contracts::record::{App, Backend, ProviderKind};
use wattle_mesh_core::outbox::Subscriptions;
use wattle_node_providers::messaging::{Broker, MAX_INCOMING, Session, SessionReporter};

use super::session::session_name;
use crate::providers::ProviderHost;

/// Time limit for deleting the subscriptions of a removed provider.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// The settings that choose a broker, or a separate namespace on it.
const ADDRESS_SETTINGS: [&str; 2] = ["url", "vhost"];

/// Deletes the subscriptions of the session `name`, by a last session without patterns.
pub(super) async fn unsubscribe(
    provider: ComponentId,
    broker: Arc<dyn Broker>,
    name: String,
    former: BTreeSet<SubjectPattern>,
) {
    let mut why = "the broker did not respond".to_owned();
    let attempts = async {
        loop {
            let (incoming, _received) = mpsc::channel(MAX_INCOMING);
            let (done, is_done) = oneshot::channel();
            let session = Session {
                name: name.clone(),
                patterns: BTreeSet::new(),
                former: former.clone(),
                incoming,
                connected: Box::new(move || _ = done.send(())),
                report: SessionReporter::default(),
            };
            tokio::select! {
                Ok(()) = is_done => return,
                ended = broker.serve(session) => why = ended.to_string(),
            }
            sleep(RETRY_DELAY).await;
        }
    };
    if timeout(REMOVAL_TIMEOUT, attempts).await.is_ok() {
        tracing::info!(%provider, "deleted the subscriptions of a removed provider");
    } else {
        tracing::warn!(%provider, name, why, "failed to delete the subscriptions of a removed provider");
    }
}

impl ProviderHost {
    /// Notes about the subscriptions that are deleted or left on brokers if `next` replaces `app`, or `app` is removed.
    pub(crate) fn left_at_brokers(&self, app: &AppName, next: Option<&App>) -> Vec<String> {
        let desired = self.state.desired();
        let (Some(before), Some(mesh)) = (desired.app(app), self.state.mesh()) else {
            return Vec::new();
        };
        let (asked, view) = (Subscriptions::new([before]), mesh.view());
        let note = |provider: ComponentId| {
            let old =
                backend(before, &provider).filter(|_| !asked.asked_of(&provider).is_empty())?;
            let new = next.and_then(|next| backend(next, &provider));
            let has_moved = new.is_some_and(|new| {
                let differs = |name: &&str| new.settings.get(*name) != old.settings.get(*name);
                new.name != old.name || ADDRESS_SETTINGS.iter().any(differs)
            });
            let is_connected =
                view.alive().any(|node| node.runs.components.contains_key(&provider));
            let name = match asked.per(&provider) {
                Some(_) => "one session for each site".into(),
                None => format!("`{}`", session_name(mesh, &provider, None)),
            };
            let kept = format!("its subscriptions and waiting messages ({name})");
            let fate = if has_moved {
                format!(
                    "has another address; if that is another broker, {kept} stay on the previous one until they expire"
                )
            } else if !Subscriptions::new(next).asked_of(&provider).is_empty() {
                return None;
            } else if !is_connected && new.is_none() {
                format!(
                    "is not known to be connected, so {kept} may stay on the broker until they expire"
                )
            } else if old.name == Process::BACKEND {
                format!(
                    "has no subscriber any more; its program decides whether {kept} are deleted"
                )
            } else {
                format!("has no subscriber any more, so {kept} are deleted from the broker")
            };
            Some(format!("provider `{}` {fate}", provider.name))
        };
        let providers = before.providers.keys();
        providers.filter_map(|name| note(ComponentId::new(app.clone(), name.clone()))).collect()
    }
}

/// The backend of `provider` in `app`, if it is a broker.
pub(super) fn backend<'a>(app: &'a App, provider: &ComponentId) -> Option<&'a Backend> {
    match &app.providers.get(&provider.name)?.kind {
        kind @ ProviderKind::Backend(backend) if kind.is_broker() => Some(backend),
        _ => None,
    }
}
