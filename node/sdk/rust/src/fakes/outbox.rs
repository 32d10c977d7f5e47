//! An outbox that records the messages to one site, and publishes scheduled ones by the test's clock.

#[cfg(feature = "sql")]
mod transactions;

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use super::messages::accept;
use super::{Service, State, reach, with};
use crate::messages::{Destination, Message, MessageId, NO_MESSAGE, Outcome, Time};
use crate::{Error, ErrorKind, Result};

/// Maximum length of a key, in bytes.
const MAX_KEY: usize = 255;

#[derive(Default)]
pub(crate) struct Outbox {
    /// The tables of each database.
    committed: BTreeMap<String, Tables>,
    /// The open transactions. A message joins the last, which is the newest.
    drafts: Vec<Draft>,
    /// The message that is being handled.
    pub(crate) handling: Option<Handling>,
    pub(crate) origin_app: Option<String>,
}

/// An open transaction.
#[cfg_attr(not(feature = "sql"), expect(dead_code, reason = "only SQL begins one"))]
struct Draft {
    id: u64,
    database: String,
    /// The tables as it sees them. `None` once an error has rolled it back.
    tables: Option<Tables>,
    savepoints: Vec<(String, Tables)>,
}

#[derive(Default, Clone)]
struct Tables {
    /// The durable messages that are published at the commit.
    staged: Vec<Message>,
    sent: Vec<Sent>,
    /// In the order of their scheduling.
    scheduled: Vec<Scheduled>,
}

#[derive(Clone)]
pub(crate) struct Sent {
    pub(crate) site: String,
    pub(crate) message: Message,
    pub(crate) outcome: Outcome,
    /// Whether the test has taken it.
    pub(crate) is_taken: bool,
    deadline: Option<Duration>,
}

#[derive(Clone)]
struct Scheduled {
    key: String,
    due: Duration,
    message: Message,
    to: Option<Destination>,
}

pub(crate) struct Handling {
    pub(crate) origin: String,
    pub(crate) rejection: Option<String>,
}

impl Outbox {
    /// The committed messages to one site.
    pub(crate) fn sent(&mut self) -> impl Iterator<Item = &mut Sent> {
        self.committed.values_mut().flat_map(|tables| &mut tables.sent)
    }

    /// The tables of the newest transaction, or else of the database `default`.
    fn tables(&mut self) -> Result<&mut Tables> {
        let Some(draft) = self.drafts.last_mut() else {
            return Ok(self.committed.entry("default".into()).or_default());
        };
        let why = "the outbox's transaction was rolled back by an earlier error";
        draft.tables.as_mut().ok_or_else(|| Error::other(why))
    }
}

impl Tables {
    fn add_sent(
        &mut self,
        Destination { site, deadline }: Destination,
        message: Message,
        start: Duration,
    ) {
        let deadline = deadline.map(|time| on_test_clock(time, start));
        self.sent.push(Sent {
            site,
            message,
            outcome: Outcome::Waiting,
            is_taken: false,
            deadline,
        });
    }
}

impl State {
    /// Publishes the committed messages that are due, and expires those whose deadline has passed.
    pub(crate) fn catch_up(&mut self) {
        let now = self.now;
        for (database, tables) in &mut self.outbox.committed {
            if self.outbox.drafts.iter().any(|draft| draft.database == *database) {
                continue;
            }
            self.broker.published.append(&mut tables.staged);
            let mut due: Vec<_> = tables.scheduled.extract_if(.., |one| one.due <= now).collect();
            due.sort_by_key(|one| one.due);
            for Scheduled { due, mut message, to, .. } in due {
                message.id = Some(self.broker.next_id());
                match to {
                    Some(to) => tables.add_sent(to, message, due),
                    None => self.broker.published.push(message),
                }
            }

            for sent in &mut tables.sent {
                if sent.outcome == Outcome::Waiting && sent.deadline.is_some_and(|time| time < now)
                {
                    sent.outcome = Outcome::Expired;
                }
            }
        }
    }
}

/// Publishes a durable message, with the open transaction if there is an outbox.
pub(super) fn stage(message: Message) -> Result<()> {
    with(|state| {
        if state.broker.has_outbox && !state.outbox.drafts.is_empty() {
            state.outbox.tables()?.staged.push(message);
        } else {
            state.broker.published.push(message);
        }
        Ok(())
    })
}

pub(crate) fn send(to: Destination, subject: &str, body: &[u8]) -> Result<MessageId> {
    let message = accept(subject, body)?;
    let id = with(|state| state.broker.next_id());
    in_outbox(|tables, now| tables.add_sent(to, Message { id: Some(id.clone()), ..message }, now))?;
    Ok(id)
}

pub(crate) fn outcome(id: &MessageId) -> Result<Outcome> {
    in_outbox(|tables, _| {
        let found = tables.sent.iter().find(|sent| sent.message.id.as_ref() == Some(id));
        found.map_or(Outcome::Unknown, |sent| sent.outcome.clone())
    })
}

pub(crate) fn schedule(
    key: &str,
    due: Time,
    subject: &str,
    body: &[u8],
    to: Option<Destination>,
) -> Result<()> {
    let message = accept(subject, body)?;
    cancel(key)?;
    in_outbox(|tables, now| {
        let due = on_test_clock(due, now);
        tables.scheduled.push(Scheduled { key: key.into(), due, message, to });
    })
}

pub(crate) fn cancel(key: &str) -> Result<bool> {
    if !(1..=MAX_KEY).contains(&key.len()) {
        return Err(Error::invalid(format!("a key has 1 to {MAX_KEY} bytes")));
    }
    in_outbox(|tables, _| tables.scheduled.extract_if(.., |one| one.key == key).count() > 0)
}

pub(crate) fn origin() -> Option<String> {
    with(|state| Some(state.outbox.handling.as_ref()?.origin.clone()))
}

pub(crate) fn origin_app() -> Option<String> {
    with(|state| state.outbox.handling.as_ref().and(state.outbox.origin_app.clone()))
}

pub(crate) fn reject(reason: &str) -> Result<()> {
    with(|state| {
        let handling = state.outbox.handling.as_mut().ok_or_else(|| Error::invalid(NO_MESSAGE))?;
        handling.rejection.get_or_insert_with(|| reason.into());
        Ok(())
    })
}

/// Passes the current tables and the time to `work`.
fn in_outbox<T>(work: impl FnOnce(&mut Tables, Duration) -> T) -> Result<T> {
    reach(Service::Sql)?;
    with(|state| {
        if !state.broker.has_outbox {
            let why = "the provider has no outbox: call `testing::use_outbox`";
            return Err(Error::new(ErrorKind::NotFound, why));
        }
        let value = work(state.outbox.tables()?, state.now);
        state.catch_up();
        Ok(value)
    })
}

/// The time on the test's clock, which shows the real time until it is advanced. A delay counts from `start`.
fn on_test_clock(time: Time, start: Duration) -> Duration {
    match time {
        Time::At(time) => time.duration_since(SystemTime::now()).unwrap_or_default(),
        Time::After(delay) => start.saturating_add(delay),
    }
}
