//! Notices that a call has failed because a dependency was unavailable, or had no room for its data.
//!
//! A component reports its failures as free text, so the host watches the calls that it makes instead.

use std::cell::RefCell;
use std::fmt::Display;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::time::Instant;
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::provider::{SqlError, SqlErrorKind};
use wattle_contracts::wire::reasons::Reason;

use super::{CallContext, HttpOutError};

/// Maximum number of unused watches that a thread keeps.
const MAX_SPARE: usize = 256;

/// Maximum length of the description of an outage, in characters.
const MAX_DESCRIPTION: usize = 512;

/// A failure this close to a call's deadline is its own timeout, which the input may have caused.
const DEADLINE_MARGIN: Duration = Duration::from_millis(20);

thread_local! {
    /// Reused, so that watching a call allocates nothing.
    static SPARE: RefCell<Vec<OutageWatch>> = const { RefCell::new(Vec::new()) };
}

/// The first outage that a call, or any call that it makes, has met.
#[derive(Debug, Clone)]
pub struct OutageWatch(Arc<OnceLock<String>>);

impl OutageWatch {
    /// Begins to watch the call with this context.
    pub fn begin(context: &mut CallContext) -> Self {
        let watch = SPARE.with_borrow_mut(Vec::pop).unwrap_or_else(|| Self(Arc::default()));
        context.outage = Some(watch.clone());
        watch
    }

    /// Ends the watch, and returns the description of the outage if there was one.
    pub fn end(self) -> Option<String> {
        let outage = self.0.get().cloned();
        if outage.is_none() && Arc::strong_count(&self.0) == 1 {
            SPARE.with_borrow_mut(|spare| spare.extend((spare.len() < MAX_SPARE).then_some(self)));
        }
        outage
    }

    /// The error of a component that has failed with `error` after the `outage`.
    pub fn explain(outage: &str, error: CallError) -> CallError {
        if Reason::Outage.matches(&error.message) {
            return error;
        }
        let is_named = error.message.contains(outage);
        let detail = if is_named { error.message } else { format!("{outage}; {}", error.message) };
        CallError::new(error.kind, Reason::Outage.with(detail))
    }

    /// Whether the text of a [`CallError`], as contracts with textual errors have it, reports an outage.
    pub fn is_outage(text: &str) -> bool {
        let Some((kind, message)) = text.split_once(": ") else { return false };
        [ErrorKind::Unreachable.name(), ErrorKind::Overloaded.name()].contains(&kind)
            || Reason::Outage.matches(message)
    }
}

impl CallContext {
    /// Records that a dependency of this call is unreachable or overloaded.
    pub fn note_outage(&self, why: impl Display) {
        if let Some(watch) = &self.outage
            && Instant::now() + DEADLINE_MARGIN < self.deadline
        {
            watch.0.get_or_init(|| why.to_string().chars().take(MAX_DESCRIPTION).collect());
        }
    }

    /// Records a failure of a dependency, if its text reports an outage.
    pub fn note_failure(&self, why: impl Display) {
        let why = self.outage.as_ref().map(|_| why.to_string());
        if let Some(why) = why.filter(|why| OutageWatch::is_outage(why)) {
            self.note_outage(why);
        }
    }

    /// Like [`Self::note_failure`] for a key-value or blob store, whose lack of room is an outage too.
    pub(crate) fn note_store_failure(&self, why: impl Display) {
        let why = self.outage.as_ref().map(|_| why.to_string());
        if let Some(why) = why.filter(|why| OutageWatch::is_outage(why) || is_full(why)) {
            self.note_outage(why);
        }
    }

    /// Records the outcome of an HTTP request to `host`, if it shows that the host is unavailable.
    pub fn note_http(&self, host: &str, outcome: Result<http::StatusCode, &HttpOutError>) {
        use HttpOutError::{ConnectTimeout, Dns, Overloaded, Refused, Unavailable};
        match outcome {
            Ok(status) if matches!(status.as_u16(), 429 | 502 | 503) => {
                self.note_outage(format_args!("{host} responds with {status}"));
            }
            Err(error @ (Dns(_) | Unavailable | Refused | ConnectTimeout | Overloaded)) => {
                self.note_outage(format_args!("{host}: {error}"));
            }
            _ => {}
        }
    }

    pub(crate) fn note_sql(&self, error: &SqlError) {
        if error.is_temporary() || (error.kind == SqlErrorKind::Other && is_full(&error.why)) {
            self.note_outage(&error.why);
        }
    }
}

/// Whether a store's error says that it has no room. A value that is too large gets another error.
fn is_full(text: &str) -> bool {
    Reason::DiskFull.matches(text) || Reason::BackendFull.matches(text)
}

#[cfg(test)]
mod tests {
    use wattle_contracts::call::Source;

    use super::*;

    /// The outage of a call with `seconds` left, in whose nested call `fail` runs.
    fn noticed(seconds: u64, fail: impl Fn(&CallContext)) -> Option<String> {
        let deadline = Instant::now() + Duration::from_secs(seconds);
        let mut context = CallContext::new(Source::Messages, deadline);
        let watch = OutageWatch::begin(&mut context);
        fail(&CallContext { depth: 1, ..context });
        watch.end()
    }

    #[test]
    fn only_an_unavailable_dependency_is_an_outage() {
        for kind in ErrorKind::ALL {
            let is_outage = matches!(kind, ErrorKind::Unreachable | ErrorKind::Overloaded);
            let outage = noticed(600, |context| context.note_failure(CallError::new(kind, "no")));
            assert_eq!(outage.is_some(), is_outage, "{kind}");
        }
        let nested = OutageWatch::explain("away", CallError::new(ErrorKind::Trapped, "panicked"));
        assert!(noticed(600, |context| context.note_failure(&nested)).unwrap().contains("away"));
        let sql = |kind| move |context: &CallContext| context.note_sql(&SqlError::new(kind, "no"));
        assert!(noticed(600, sql(SqlErrorKind::Unavailable)).is_some());
        assert_eq!(noticed(600, sql(SqlErrorKind::Constraint)), None);
        assert_eq!(noticed(0, sql(SqlErrorKind::Unavailable)), None, "its own timeout");
    }

    #[test]
    fn a_rollback_is_an_outage_only_if_the_leader_has_changed() {
        let of = |error: SqlError| noticed(600, |context| context.note_sql(&error));
        let changed = |kind| SqlError::new(kind, Reason::LeaderChanged.to_string());
        assert!(of(changed(SqlErrorKind::RolledBack)).is_some());
        assert_eq!(of(changed(SqlErrorKind::Constraint)), None, "a trigger may raise any text");
        assert_eq!(of(SqlError::transaction_over()), None);
    }

    #[test]
    fn a_full_store_is_an_outage_unless_it_is_only_quoted() {
        let no_space = std::io::Error::from_raw_os_error(28);
        for full in [
            Reason::DiskFull.with("0 MiB are free"),
            Reason::BackendFull.with("OOM"),
            format!("can't write to the database: {no_space}"),
        ] {
            let of_store = |why: String| noticed(600, |context| context.note_store_failure(&why));
            assert_eq!(of_store(full.clone()), Some(full.clone()));
            assert_eq!(of_store(format!("there is no object `{full}`")), None);

            let of_sql =
                |kind| noticed(600, |context| context.note_sql(&SqlError::new(kind, &*full)));
            assert!(of_sql(SqlErrorKind::Other).is_some());
            assert_eq!(of_sql(SqlErrorKind::Constraint), None, "a trigger may raise any text");
            assert_eq!(of_sql(SqlErrorKind::TooLarge), None);
        }
    }
}
