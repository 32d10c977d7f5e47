//! Message brokers, on the nodes that may reach them: the choice of the connected node for a provider, and outgoing
//! and incoming messages.

mod history;
mod intake;
mod lane;
mod live;
mod outlets;
mod removal;
mod session;
mod sessions;
mod turns;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use wattle_contracts::id::ComponentId;
use wattle_contracts::trust::UnixMillis;
use wattle_node_providers::messaging::{Broker, DropReason, SessionReporter};

pub(crate) use self::sessions::run;
use super::outage::Outage;

/// The state of this node's broker connections, by provider.
#[derive(Default)]
pub(crate) struct Brokers {
    states: Mutex<BTreeMap<ComponentId, State>>,
    /// These outlast sessions, so that their counters only grow.
    reports: Mutex<BTreeMap<ComponentId, SessionReporter>>,
}

enum State {
    Connected(Arc<dyn Broker>),
    Away(Outage),
}

impl Brokers {
    /// The broker of `provider`, if this node is connected to it.
    pub(super) fn connected(&self, provider: &ComponentId) -> Option<Arc<dyn Broker>> {
        match self.locked().get(provider)? {
            State::Connected(broker) => Some(Arc::clone(broker)),
            State::Away(_) => None,
        }
    }

    /// The failing providers with the reason: their broker is not connected, or their session has a problem.
    pub(crate) fn away(&self) -> Vec<(ComponentId, String)> {
        let states = self.locked();
        let away = states.iter().filter_map(|(provider, state)| {
            let why = match state {
                State::Connected(_) => self.reports().get(provider)?.failure()?,
                State::Away(outage) => outage.to_string(),
            };
            Some((provider.clone(), why))
        });
        away.collect()
    }

    /// The number of dropped messages, by provider and reason.
    pub(crate) fn dropped(&self) -> Vec<(ComponentId, &'static str, u64)> {
        let reports = self.reports();
        let counts = reports.iter().flat_map(|(provider, report)| {
            DropReason::ALL.map(|reason| (provider.clone(), reason.label(), report.count(reason)))
        });
        counts.collect()
    }

    /// Whether this node is connected for `provider`.
    pub(crate) fn is_connected(&self, provider: &ComponentId) -> bool {
        self.connected(provider).is_some()
    }

    fn report(&self, provider: &ComponentId) -> SessionReporter {
        let new = || SessionReporter::new(provider.to_string());
        self.reports().entry(provider.clone()).or_insert_with(new).clone()
    }

    fn note_connected(&self, provider: &ComponentId, broker: Arc<dyn Broker>) {
        self.locked().insert(provider.clone(), State::Connected(broker));
    }

    /// Records that there is no connection. Returns whether that, or its reason, has changed.
    fn note_away(&self, provider: &ComponentId, now: UnixMillis, why: String) -> bool {
        let mut states = self.locked();
        let known = match states.get(provider) {
            Some(State::Away(outage)) => Some(outage),
            Some(State::Connected(_)) | None => None,
        };
        let outage = Outage::after(known, now, why);
        let is_news = known != Some(&outage);
        states.insert(provider.clone(), State::Away(outage));
        is_news
    }

    /// Forgets the state of a provider whose session is over, or belongs to another node. Returns whether there was anything to forget.
    fn forget(&self, provider: &ComponentId) -> bool {
        self.locked().remove(provider).is_some()
    }

    /// Forgets the providers that this node is not to be connected for.
    fn retain(&self, is_wanted: impl Fn(&ComponentId) -> bool) {
        self.locked().retain(|provider, _| is_wanted(provider));
        self.reports().retain(|provider, _| is_wanted(provider));
    }

    fn reports(&self) -> MutexGuard<'_, BTreeMap<ComponentId, SessionReporter>> {
        self.reports.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn locked(&self) -> MutexGuard<'_, BTreeMap<ComponentId, State>> {
        self.states.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_outage_keeps_its_start_time_when_the_reason_changes() {
        let (brokers, provider) = (Brokers::default(), "shop/news".parse().unwrap());
        assert!(brokers.note_away(&provider, UnixMillis(0), "refused".into()));
        assert!(!brokers.note_away(&provider, UnixMillis(5_000), "refused".into()));
        assert!(brokers.note_away(&provider, UnixMillis(9_000), "timed out".into()));
        let expected = "away since 1970-01-01T00:00:00Z: timed out".to_owned();
        assert_eq!(brokers.away(), [(provider.clone(), expected)]);
        assert!(!brokers.is_connected(&provider));
        assert!(brokers.forget(&provider) && !brokers.forget(&provider));
        assert!(brokers.away().is_empty());
    }
}
