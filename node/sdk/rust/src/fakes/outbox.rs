//! An outbox that records the messages to one site, and publishes scheduled ones by the test's clock.

use std::time::{Duration, SystemTime};

use super::messages::accept;
use super::{Service, State, reach, with};
use crate::messages::{Destination, Message, MessageId, NO_MESSAGE, Outcome, Time};
use crate::{Error, ErrorKind, Result};

/// Maximum length of a key, in bytes.
const MAX_KEY: usize = 255;

#[derive(Default)]
pub(crate) struct Outbox {
    pub(crate) committed: Tables,
    /// The tables as the open transaction sees them.
    pub(super) draft: Option<Tables>,
    /// The message that is being handled.
    pub(crate) handling: Option<Handling>,
    pub(crate) origin_app: Option<String>,
}

#[derive(Default, Clone)]
pub(crate) struct Tables {
    pub(crate) sent: Vec<Sent>,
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

impl State {
    /// Publishes the committed messages that are due, and expires those whose deadline has passed.
    pub(crate) fn catch_up(&mut self) {
        if self.outbox.draft.is_some() {
            return;
        }
        let now = self.now;
        let scheduled = &mut self.outbox.committed.scheduled;
        let mut due: Vec<_> = scheduled.extract_if(.., |one| one.due <= now).collect();
        due.sort_by_key(|one| one.due);
        for Scheduled { due, mut message, to, .. } in due {
            message.id = Some(self.broker.next_id());
            match to {
                Some(to) => self.add_sent(to, message, due),
                None => self.broker.published.push(message),
            }
        }

        for sent in &mut self.outbox.committed.sent {
            if sent.outcome == Outcome::Waiting && sent.deadline.is_some_and(|time| time < now) {
                sent.outcome = Outcome::Expired;
            }
        }
    }

    fn tables(&mut self) -> &mut Tables {
        self.outbox.draft.as_mut().unwrap_or(&mut self.outbox.committed)
    }

    fn add_sent(
        &mut self,
        Destination { site, deadline }: Destination,
        message: Message,
        start: Duration,
    ) {
        let deadline = deadline.map(|time| on_test_clock(time, start));
        let sent = Sent { site, message, outcome: Outcome::Waiting, is_taken: false, deadline };
        self.tables().sent.push(sent);
    }
}

pub(crate) fn send(to: Destination, subject: &str, body: &[u8]) -> Result<MessageId> {
    let message = accept(subject, body)?;
    in_outbox(|state| {
        let id = state.broker.next_id();
        state.add_sent(to, Message { id: Some(id.clone()), ..message }, state.now);
        id
    })
}

pub(crate) fn outcome(id: &MessageId) -> Result<Outcome> {
    in_outbox(|state| {
        let found = state.tables().sent.iter().find(|sent| sent.message.id.as_ref() == Some(id));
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
    in_outbox(|state| {
        let due = on_test_clock(due, state.now);
        state.tables().scheduled.push(Scheduled { key: key.into(), due, message, to });
    })
}

pub(crate) fn cancel(key: &str) -> Result<bool> {
    if !(1..=MAX_KEY).contains(&key.len()) {
        return Err(Error::invalid(format!("a key has 1 to {MAX_KEY} bytes")));
    }
    in_outbox(|state| state.tables().scheduled.extract_if(.., |one| one.key == key).count() > 0)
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

fn in_outbox<T>(work: impl FnOnce(&mut State) -> T) -> Result<T> {
    reach(Service::Sql)?;
    with(|state| {
        if !state.broker.has_outbox {
            let why = "the provider has no outbox: call `testing::use_outbox`";
            return Err(Error::new(ErrorKind::NotFound, why));
        }
        let value = work(state);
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
