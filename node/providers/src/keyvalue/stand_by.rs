//! A second server of a key-value store, which follows the first one and answers reads while that is away.
//!
//! How old its data may be is up to who declares the provider. It never takes a write: the first server would not have it
//! when it is back.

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

use super::{KeyPage, Store};
use crate::backends::{Service, Setting, Settings};
use crate::error::{BackendError, InvalidValue, SettingsError};

/// Where the second server is.
pub(super) const STAND_BY: &str = "stand_by";
/// How old its data may be.
const STAND_BY_AGE: &str = "stand_by_age";

pub(super) const AGE_SETTING: Setting =
    Setting { name: STAND_BY_AGE, check: |age| read_age(age).map(drop) };

/// While the first server is away, it is looked for so often.
const PRIMARY_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How long the age of the second server's data is taken for known. It grows meanwhile.
const AGE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Marks where a listing of the second server goes on, for a back end whose servers list in orders of their own.
const ON_STAND_BY: u64 = 1 << 63;

/// A store that can have a stand-by, or be one.
pub(crate) trait Server: Store + 'static {
    /// Whether a listing that one server has begun goes on at another.
    const LISTINGS_GO_ON: bool;

    /// Does what `request` says. Fails only where the server was not reached, or has not answered.
    fn attempt<'a>(
        &'a self,
        request: &'a KeyValueRequest,
    ) -> BoxFuture<'a, Result<KeyValueReply, Away>>;

    /// How old its data are at the most, which follow those of another server.
    fn age(&self) -> BoxFuture<'_, Result<Duration, BackendError>>;
}

/// Why a server has not answered.
#[derive(Debug)]
pub(crate) struct Away {
    pub(crate) why: String,
    /// Whether it may have done what it was asked.
    pub(super) is_perhaps_done: bool,
}

impl Away {
    /// For a store without a stand-by.
    pub(crate) fn reply(self) -> KeyValueReply {
        KeyValueReply::Failed(self.why)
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

/// The store that `open` makes of settings, with the stand-by that these name.
pub(crate) fn open<S: Server>(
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
            "`{provider}` has a stand-by, and does not say how old its data may be: add the \
             setting {STAND_BY_AGE} = \"10min\""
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

/// A store on two servers.
struct WithStandBy<S> {
    primary: Arc<S>,
    stand_by: S,
    max_age: Duration,
    /// Of the first server, while it does not answer.
    away: Arc<Mutex<Option<AwaySince>>>,
    /// How old the second server's data were, and when.
    age: Mutex<Option<(Instant, Duration)>>,
}

#[derive(Debug, Clone)]
struct AwaySince {
    since: UnixMillis,
    why: String,
    looked_for: Instant,
}

impl<S: Server> WithStandBy<S> {
    async fn answer(&self, request: &KeyValueRequest) -> KeyValueReply {
        if let Op::ListKeys(Some(cursor)) = request.operation
            && !S::LISTINGS_GO_ON
        {
            return self.go_on_listing(request, cursor).await;
        }
        if is_read(&request.operation) && self.is_away() {
            return self.read(request).await;
        }
        match self.ask_primary(request).await {
            Ok(reply) => reply,
            Err(_) if is_read(&request.operation) => self.read(request).await,
            Err(away) => {
                let kind = match away.is_perhaps_done {
                    true => ErrorKind::Deadline,
                    false => ErrorKind::Unreachable,
                };
                self.failed(kind, "its stand-by takes no writes")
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

    /// Whether the first server did not answer a moment ago. No read waits for it then: it is looked for beside them.
    fn is_away(&self) -> bool {
        let mut away = self.away.lock();
        let Some(state) = away.as_mut() else { return false };
        if state.looked_for.elapsed() >= PRIMARY_CHECK_INTERVAL {
            state.looked_for = Instant::now();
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

    /// Reads from the second server, if its data are not too old.
    async fn read(&self, request: &KeyValueRequest) -> KeyValueReply {
        let unreachable = |why: &str| self.failed(ErrorKind::Unreachable, why);
        match self.age().await {
            Ok(age) if age <= self.max_age => {}
            Ok(age) => {
                let (age, most) = (shown(age), shown(self.max_age));
                return unreachable(&format!(
                    "the data of its stand-by may be {age} old, and the setting {STAND_BY_AGE} allows {most}"
                ));
            }
            Err(why) => return unreachable(&format!("its stand-by can't be used: {why}")),
        }
        match self.stand_by.attempt(request).await {
            Ok(KeyValueReply::Keys(keys, next)) if !S::LISTINGS_GO_ON => {
                KeyValueReply::Keys(keys, next.map(|next| next | ON_STAND_BY))
            }
            Ok(reply) => reply,
            Err(away) => unreachable(&format!("its stand-by is, too: {}", away.why)),
        }
    }

    /// The next page of a listing, from the server that has begun it: another one would leave keys out.
    async fn go_on_listing(&self, request: &KeyValueRequest, cursor: u64) -> KeyValueReply {
        if cursor & ON_STAND_BY != 0 {
            let operation = Op::ListKeys(Some(cursor & !ON_STAND_BY));
            let request = KeyValueRequest { bucket: request.bucket.clone(), operation };
            return self.read(&request).await;
        }
        let outcome = self.ask_primary(request).await;
        outcome.unwrap_or_else(|_| {
            self.failed(
                ErrorKind::Unreachable,
                "begin the listing again, for its stand-by to answer",
            )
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

    /// That the first server is away, since when, and what that means for an operation.
    fn failed(&self, kind: ErrorKind, what: &str) -> KeyValueReply {
        let state = self.away.lock().clone();
        let away = state.map_or_else(
            || "it was away".to_owned(),
            |AwaySince { since, why, .. }| format!("away since {}: {why}", rfc3339(since.0)),
        );
        KeyValueReply::Failed(CallError::new(kind, format!("{away}; {what}")).to_string())
    }
}

pub(crate) fn is_read(operation: &Op) -> bool {
    matches!(operation, Op::Open | Op::Get(_) | Op::Exists(_) | Op::ListKeys(_) | Op::GetMany(_))
}

fn note_back(away: &Mutex<Option<AwaySince>>) {
    if let Some(AwaySince { since, .. }) = away.lock().take() {
        tracing::info!(since = rfc3339(since.0), "a key-value store that was away answers again");
    }
}

fn note_away(away: &Mutex<Option<AwaySince>>, now: UnixMillis, why: &str) {
    let mut away = away.lock();
    let since = away.as_ref().map_or(now, |state| state.since);
    if away.is_none() {
        tracing::warn!(why, "a key-value store is away; its stand-by answers reads");
    }
    *away = Some(AwaySince { since, why: why.to_owned(), looked_for: Instant::now() });
}

/// In whole seconds, which is all that servers tell.
fn shown(age: Duration) -> String {
    match age.as_secs() {
        0 => format!("{age:?}"),
        seconds => humantime::format_duration(Duration::from_secs(seconds)).to_string(),
    }
}

impl<S: Server> Store for WithStandBy<S> {
    fn handle(&self, request: KeyValueRequest) -> BoxFuture<'_, KeyValueReply> {
        Box::pin(async move {
            match request.check() {
                Ok(()) => self.answer(&request).await,
                Err(why) => KeyValueReply::Failed(why.to_string()),
            }
        })
    }

    /// Who copies a whole store wants what is there now.
    fn keys(&self, from: Option<String>) -> BoxFuture<'_, Result<KeyPage, BackendError>> {
        self.primary.keys(from)
    }

    fn check(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        Box::pin(async move {
            self.primary.check().await?;
            let age = self.stand_by.age().await;
            age.map(drop).map_err(|error| error.context("its stand-by can't be used"))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    /// Answers each read with its own name, as long as it is there.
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

    impl Server for Named {
        const LISTINGS_GO_ON: bool = false;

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
    async fn a_stand_by_answers_reads_as_long_as_its_data_are_young_enough() {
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
            "gone; its stand-by takes no writes",
        );
        failed(ask(&old, get()).await, "may be 1m 30s old, and the setting stand_by_age allows 1m");
        // A listing goes on where it was begun.
        failed(ask(&young, Op::ListKeys(Some(1))).await, "begin the listing again");
        let KeyValueReply::Keys(_, next) = ask(&young, Op::ListKeys(None)).await else { panic!() };
        is_there.store(true, Ordering::Relaxed);
        let next = ask(&young, Op::ListKeys(next)).await;
        assert_eq!(next, KeyValueReply::Keys(vec!["second".into()], Some(2 | ON_STAND_BY)));
        // A write finds out that it is back.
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
