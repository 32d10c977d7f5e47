//! The standby of a key-value store: a replica that serves reads while the primary is unreachable.
//!
//! The provider's settings limit the age of its data. It never accepts writes, since the primary would lack them when
//! it returns.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::ComponentId;
use wattle_contracts::provider::{KeyValueOperation as Op, KeyValueReply, KeyValueRequest};
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_net::WallClock;
use wattle_node_local::timestamp::rfc3339;
use wattle_node_providers::backends::{Service, Setting, Settings};
use wattle_node_providers::error::{BackendError, InvalidValue, SettingsError};
use wattle_node_providers::keyvalue::{KeyPage, Store};

/// The setting with the standby's URL.
pub(super) const STAND_BY: &str = "stand_by";
/// The setting with the maximum age of the standby's data.
const STAND_BY_AGE: &str = "stand_by_age";

pub(super) const AGE_SETTING: Setting =
    Setting { name: STAND_BY_AGE, check: |age| read_age(age).map(drop) };

/// Interval at which an unreachable primary is probed.
const PRIMARY_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Time for which the age of the standby's data is cached. The cached age grows meanwhile.
const AGE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The bit that marks a cursor of the standby, for a backend whose servers list in different orders.
const ON_STAND_BY: u64 = 1 << 63;

/// A store that can have a standby, or be one.
pub(crate) trait ReplicatedStore: Store + 'static {
    /// Whether a listing that began on one server can continue on another.
    const HAS_PORTABLE_CURSORS: bool;

    /// Executes `request`. Fails only if the server was unreachable or did not respond.
    fn attempt<'a>(
        &'a self,
        request: &'a KeyValueRequest,
    ) -> BoxFuture<'a, Result<KeyValueReply, Away>>;

    /// The maximum age of this replica's data.
    fn age(&self) -> BoxFuture<'_, Result<Duration, BackendError>>;
}

/// The failure of a server that did not respond.
#[derive(Debug)]
pub(crate) struct Away {
    pub(crate) why: String,
    /// Whether it may have executed the request.
    pub(super) is_perhaps_done: bool,
}

impl Away {
    /// Converts the failure to the reply of a store without a standby.
    pub(crate) fn reply(self) -> KeyValueReply {
        KeyValueReply::Failed(BackendError::Unreachable(self.why.into()).for_component())
    }
}

/// Refuses an age without a standby. Only `apply` does so: an app that 0.2 accepted with one keeps running.
pub(crate) fn preflight(settings: &Settings) -> BoxFuture<'_, Result<(), SettingsError>> {
    Box::pin(async move {
        if settings.contains_key(STAND_BY_AGE) && !settings.contains_key(STAND_BY) {
            return Err(SettingsError::Incomplete(format!(
                "`{STAND_BY_AGE}` is set without `{STAND_BY}`: name the standby, or remove the setting"
            )));
        }
        Ok(())
    })
}

/// Opens the store with `open`, and its standby if the settings name one.
pub(crate) fn open<S: ReplicatedStore>(
    provider: &ComponentId,
    settings: &Settings,
    url: &str,
    open: impl Fn(&ComponentId, &Settings) -> Result<S, SettingsError>,
) -> Result<Service, SettingsError> {
    let primary = open(provider, settings)?;
    let Some(stand_by) = settings.get(STAND_BY) else {
        return Ok(Service::KeyValue(Arc::new(primary)));
    };
    let age = settings.get(STAND_BY_AGE).ok_or_else(|| {
        SettingsError::Incomplete(format!(
            "`{provider}` has a standby, but no maximum age for its data: add the setting \
             {STAND_BY_AGE} = \"10min\""
        ))
    })?;
    let mut second = settings.clone();
    second.insert(url.to_owned(), stand_by.clone());
    Ok(Service::KeyValue(Arc::new(WithStandBy {
        primary: Arc::new(primary),
        stand_by: open(provider, &second)?,
        max_age: read_age(age).map_err(|why| SettingsError::Unusable(why.into()))?,
        away: Arc::default(),
        age: Mutex::default(),
    })))
}

fn read_age(text: &str) -> Result<Duration, InvalidValue> {
    wattle_node_local::timestamp::parse_age(text).map_err(InvalidValue::malformed)
}

/// A store with a primary and a standby.
struct WithStandBy<S> {
    primary: Arc<S>,
    stand_by: S,
    max_age: Duration,
    /// Set while the primary is unreachable.
    away: Arc<Mutex<Option<AwaySince>>>,
    /// The last measured age of the standby's data, with the time of the measurement.
    age: Mutex<Option<(Instant, Duration)>>,
}

#[derive(Debug, Clone)]
struct AwaySince {
    since: UnixMillis,
    why: String,
    probed_at: Instant,
}

impl<S: ReplicatedStore> WithStandBy<S> {
    async fn answer(&self, request: &KeyValueRequest) -> KeyValueReply {
        if let Op::ListKeys(Some(cursor)) = request.operation
            && !S::HAS_PORTABLE_CURSORS
        {
            return self.continue_listing(request, cursor).await;
        }
        if !request.operation.is_write() && self.is_away() {
            return self.read(request).await;
        }
        match self.ask_primary(request).await {
            Ok(reply) => reply,
            Err(_) if !request.operation.is_write() => self.read(request).await,
            Err(away) => {
                let kind =
                    if away.is_perhaps_done { ErrorKind::Deadline } else { ErrorKind::Unreachable };
                self.failed(kind, "its standby accepts no writes")
            }
        }
    }

    async fn ask_primary(&self, request: &KeyValueRequest) -> Result<KeyValueReply, Away> {
        let outcome = self.primary.attempt(request).await;
        match &outcome {
            Ok(_) => note_back(&self.away),
            Err(away) => note_away(&self.away, WallClock::default().now(), &away.why),
        }
        outcome
    }

    /// Whether the primary was unreachable a moment ago. Reads then skip it, and it is probed in the background.
    fn is_away(&self) -> bool {
        let mut away = self.away.lock();
        let Some(state) = away.as_mut() else { return false };
        if state.probed_at.elapsed() >= PRIMARY_CHECK_INTERVAL {
            state.probed_at = Instant::now();
            let (primary, away) = (Arc::clone(&self.primary), Arc::clone(&self.away));
            tokio::spawn(async move {
                // Not the health check: a server that refuses writes still has the newest data.
                let operation = Op::Exists(String::new());
                let read = KeyValueRequest { bucket: String::new(), operation };
                if primary.attempt(&read).await.is_ok() {
                    note_back(&away);
                }
            });
        }
        true
    }

    /// Reads from the standby, unless its data is too old.
    async fn read(&self, request: &KeyValueRequest) -> KeyValueReply {
        let unreachable = |why: &str| self.failed(ErrorKind::Unreachable, why);
        match self.age().await {
            Ok(age) if age <= self.max_age => {}
            Ok(age) => {
                let (age, most) = (shown(age), shown(self.max_age));
                return unreachable(&format!(
                    "the data of its standby may be {age} old, but the setting {STAND_BY_AGE} \
                     allows {most}"
                ));
            }
            Err(why) => return unreachable(&format!("its standby can't be used: {why}")),
        }
        match self.stand_by.attempt(request).await {
            Ok(KeyValueReply::Keys(keys, next)) if !S::HAS_PORTABLE_CURSORS => {
                KeyValueReply::Keys(keys, next.map(|next| next | ON_STAND_BY))
            }
            Ok(reply) => reply,
            Err(away) => unreachable(&format!("its standby is unreachable too: {}", away.why)),
        }
    }

    /// Continues a listing on the server that began it. The other one would omit keys.
    async fn continue_listing(&self, request: &KeyValueRequest, cursor: u64) -> KeyValueReply {
        if cursor & ON_STAND_BY != 0 {
            let operation = Op::ListKeys(Some(cursor & !ON_STAND_BY));
            let request = KeyValueRequest { bucket: request.bucket.clone(), operation };
            return self.read(&request).await;
        }
        let outcome = self.ask_primary(request).await;
        outcome.unwrap_or_else(|_| {
            self.failed(ErrorKind::Unreachable, "begin the listing again, to read from its standby")
        })
    }

    async fn age(&self) -> Result<Duration, BackendError> {
        let known = *self.age.lock();
        if let Some((at, age)) = known.filter(|(at, _)| at.elapsed() < AGE_CHECK_INTERVAL) {
            return Ok(age + at.elapsed());
        }
        let at = Instant::now();
        let age = self.stand_by.age().await?;
        *self.age.lock() = Some((at, age));
        Ok(age + at.elapsed())
    }

    /// Builds the failed reply for an outage of the primary: its start, its cause, and the consequence `what`.
    fn failed(&self, kind: ErrorKind, what: &str) -> KeyValueReply {
        let state = self.away.lock().clone();
        let away = state.map_or_else(
            || "it was unreachable".to_owned(),
            |AwaySince { since, why, .. }| format!("away since {}: {why}", rfc3339(since.0)),
        );
        KeyValueReply::Failed(CallError::new(kind, format!("{away}; {what}")).to_string())
    }
}

fn note_back(away: &Mutex<Option<AwaySince>>) {
    if let Some(AwaySince { since, .. }) = away.lock().take() {
        tracing::info!(since = rfc3339(since.0), "a key-value store is reachable again");
    }
}

fn note_away(away: &Mutex<Option<AwaySince>>, now: UnixMillis, why: &str) {
    let mut away = away.lock();
    let since = away.as_ref().map_or(now, |state| state.since);
    if away.is_none() {
        tracing::warn!(why, "a key-value store is unreachable; its standby serves reads");
    }
    *away = Some(AwaySince { since, why: why.to_owned(), probed_at: Instant::now() });
}

/// Formats an age in whole seconds, which is the precision that servers report.
fn shown(age: Duration) -> String {
    match age.as_secs() {
        0 => format!("{age:?}"),
        seconds => humantime::format_duration(Duration::from_secs(seconds)).to_string(),
    }
}

impl<S: ReplicatedStore> Store for WithStandBy<S> {
    fn handle(&self, request: KeyValueRequest) -> BoxFuture<'_, KeyValueReply> {
        Box::pin(async move {
            match request.check() {
                Ok(()) => self.answer(&request).await,
                Err(why) => KeyValueReply::Failed(why.to_string()),
            }
        })
    }

    /// Uses only the primary, since copying a whole store needs current data.
    fn keys(&self, from: Option<String>) -> BoxFuture<'_, Result<KeyPage, BackendError>> {
        self.primary.keys(from)
    }

    fn check(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        Box::pin(async move {
            self.primary.check().await?;
            let age = self.stand_by.age().await;
            age.map(drop).map_err(|error| error.context("its standby can't be used"))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    /// A server that responds to each read with its own name, while it is up.
    struct Named(&'static str, Arc<AtomicBool>, Duration);

    impl Store for Named {
        fn handle(&self, _: KeyValueRequest) -> BoxFuture<'_, KeyValueReply> {
            Box::pin(async { KeyValueReply::Done })
        }

        fn keys(&self, _: Option<String>) -> BoxFuture<'_, Result<KeyPage, BackendError>> {
            Box::pin(async { Ok(KeyPage::default()) })
        }

        fn check(&self) -> BoxFuture<'_, Result<(), BackendError>> {
            let is_there = self.1.load(Ordering::Relaxed);
            Box::pin(async move {
                is_there.then_some(()).ok_or_else(|| BackendError::Unreachable("gone".into()))
            })
        }
    }

    impl ReplicatedStore for Named {
        const HAS_PORTABLE_CURSORS: bool = false;

        fn attempt<'a>(
            &'a self,
            request: &'a KeyValueRequest,
        ) -> BoxFuture<'a, Result<KeyValueReply, Away>> {
            Box::pin(async move {
                self.check()
                    .await
                    .map_err(|why| Away { why: why.to_string(), is_perhaps_done: false })?;
                Ok(match &request.operation {
                    Op::ListKeys(from) => {
                        KeyValueReply::Keys(vec![self.0.into()], Some(from.unwrap_or_default() + 1))
                    }
                    _ => KeyValueReply::Value(Some(self.0.into())),
                })
            })
        }

        fn age(&self) -> BoxFuture<'_, Result<Duration, BackendError>> {
            Box::pin(async { Ok(self.2) })
        }
    }

    #[tokio::test]
    async fn a_standby_serves_reads_while_its_data_is_fresh_enough() {
        let is_there = Arc::new(AtomicBool::new(true));
        let store = |age: u64| WithStandBy {
            primary: Arc::new(Named("first", Arc::clone(&is_there), Duration::ZERO)),
            stand_by: Named("second", Arc::new(AtomicBool::new(true)), Duration::from_secs(age)),
            max_age: Duration::from_secs(60),
            away: Arc::default(),
            age: Mutex::default(),
        };
        let (young, old) = (store(5), store(90));
        let ask = async |store: &WithStandBy<Named>, operation| {
            store.handle(KeyValueRequest { bucket: "b".into(), operation }).await
        };
        let get = || Op::Get("k".into());
        let failed = |reply: KeyValueReply, part: &str| {
            let KeyValueReply::Failed(why) = reply else { panic!("{reply:?}") };
            assert!(why.starts_with("unreachable: away since 2") && why.contains(part), "{why}");
        };
        assert_eq!(ask(&young, get()).await, KeyValueReply::Value(Some("first".into())));
        let begun = ask(&young, Op::ListKeys(None)).await;
        assert_eq!(begun, KeyValueReply::Keys(vec!["first".into()], Some(1)));

        is_there.store(false, Ordering::Relaxed);
        assert_eq!(ask(&young, get()).await, KeyValueReply::Value(Some("second".into())));
        failed(
            ask(&young, Op::Set("k".into(), vec![1])).await,
            "gone; its standby accepts no writes",
        );
        failed(ask(&old, get()).await, "may be 1m 30s old, but the setting stand_by_age allows 1m");
        // A listing continues on the server that began it.
        failed(ask(&young, Op::ListKeys(Some(1))).await, "begin the listing again");
        let KeyValueReply::Keys(_, next) = ask(&young, Op::ListKeys(None)).await else { panic!() };
        is_there.store(true, Ordering::Relaxed);
        let next = ask(&young, Op::ListKeys(next)).await;
        assert_eq!(next, KeyValueReply::Keys(vec!["second".into()], Some(2 | ON_STAND_BY)));
        // A write detects that the primary is back.
        let written = ask(&young, Op::Set("k".into(), vec![1])).await;
        assert_eq!(written, KeyValueReply::Value(Some("first".into())));
        assert_eq!(ask(&young, get()).await, KeyValueReply::Value(Some("first".into())));
    }

    #[tokio::test]
    async fn an_age_without_a_standby_is_refused_before_it_is_declared() {
        let mut settings = Settings::from([(STAND_BY_AGE.into(), "1m".into())]);
        assert!(preflight(&settings).await.unwrap_err().to_string().contains("without `stand_by`"));
        settings.insert(STAND_BY.into(), "redis://replica.example".into());
        preflight(&settings).await.unwrap();
    }
}
