//! Turns a call of `wattle:messaging/outbox` into statements on the database of its provider's outbox.

use std::collections::BTreeMap;

use wattle_contracts::id::{
    AppName, CellName, ComponentId, ContractId, LocalName, SiteName, Subject,
};
use wattle_contracts::message::{
    Address, GroupSite, MessageDestination, MessageId, MessageTime, OutboxError, OutboxPlan,
    OutboxRequest, OutboxStep, OutcomeReply,
};
use wattle_contracts::provider::{PublishError, SqlError, SqlReply, SqlStatement};
use wattle_contracts::record::{AccessRequest, Denial};
use wattle_contracts::trust::UnixMillis;

use super::transactional::{message_id, open_on, outbox_of, owner_suffix, sql_links};
use super::{
    MessageOrigin, MessageOutcome, OutboxWriter, PublishedFrom, create_log_tables, later,
    outcome_query, read_outcome,
};
use crate::authorization::egress::{EgressCall, MessageSink};
use crate::desired_state::DesiredState;
use crate::links::Import;

/// Maximum length of a scheduled message's key, in bytes.
const MAX_KEY: usize = 255;

/// The first moment of the year 10000, which every time must precede.
const END_OF_TIME: UnixMillis = UnixMillis(253_402_300_800_000);

/// The circumstances of one call.
#[derive(Clone, Copy)]
pub struct OutboxCall<'a> {
    /// The state of the calling node.
    pub desired: &'a DesiredState,
    /// The calling component.
    pub source: &'a ComponentId,
    /// The databases on which it has transactions open, the newest last.
    pub databases: &'a [String],
    /// The wall clock.
    pub wall: UnixMillis,
}

/// A call that its links grant.
#[derive(Debug)]
pub enum PreparedCall<'r> {
    /// It stores no message, or not yet.
    Plan(OutboxPlan),
    /// It stores a message. The driver charges that to a link, checks its recipients, and then stages it.
    Message(Box<PreparedMessage<'r>>),
}

/// A message that is about to enter a database.
#[derive(Debug)]
pub struct PreparedMessage<'r> {
    /// The function that a link must grant.
    pub function: &'static str,
    /// Its source and its address.
    pub from: PublishedFrom,
    /// Its subject.
    pub subject: Subject,
    /// Its body.
    pub body: &'r [u8],
    /// The key and the due time of a scheduled message.
    later: Option<(&'r str, MessageTime)>,
    provider: ComponentId,
    /// The other providers of its app, which have keys of their own.
    other: Vec<LocalName>,
    /// See [`owner_suffix`].
    suffix: String,
    place: Place,
}

/// A refused call.
#[derive(Debug, thiserror::Error)]
pub enum OutboxCallError {
    /// No link grants it. The driver logs that.
    #[error("{}", denial.what)]
    Denied {
        /// The function that is not granted.
        function: &'static str,
        /// The target of the closest link.
        target: ComponentId,
        /// The reason.
        denial: Denial,
    },
    /// Any other reason.
    #[error(transparent)]
    Failed(#[from] OutboxError),
}

/// The database in which a call runs.
#[derive(Debug)]
struct Place {
    store: ComponentId,
    database: String,
    transaction: Option<usize>,
}

impl<'a> OutboxCall<'a> {
    /// Checks `request`, and finds its databases.
    pub fn prepare<'r>(
        &self,
        request: &'r OutboxRequest,
    ) -> Result<PreparedCall<'r>, OutboxCallError> {
        let run = |steps| PreparedCall::Plan(OutboxPlan::Run { id: None, steps });
        match request {
            OutboxRequest::Send { to, subject, body } => {
                let mut message = self.message(OutboxRequest::SEND, subject, body)?;
                message.from.to = Some(self.address(to, self.wall)?);
                Ok(PreparedCall::storing(message))
            }
            OutboxRequest::Schedule { key, due, subject, body, to } => {
                let mut message = self.message(OutboxRequest::SCHEDULE, subject, body)?;
                let due_at = checked_time(*due, self.wall)?;
                message.later = Some((checked_key(key)?, *due));
                message.other = self.other_providers(&message.place, &[&message.provider]);
                if let Some(to) = to {
                    // Only `send` lets a component of one site reach another.
                    self.target(OutboxRequest::SEND, &message.subject)?;
                    message.from.to = Some(self.address(to, due_at)?);
                }
                Ok(PreparedCall::storing(message))
            }
            OutboxRequest::Cancel(key) => {
                let key = checked_key(key)?;
                let step = |(place, providers): (Place, Vec<&ComponentId>)| {
                    let other = self.other_providers(&place, &providers);
                    place.step(later::cancel(&other, key))
                };
                Ok(run(self.outboxes(OutboxRequest::CANCEL)?.into_iter().map(step).collect()))
            }
            OutboxRequest::Outcome(id) => {
                let step = |(place, _): (Place, _)| place.step(vec![outcome_query(*id)]);
                Ok(run(self.outboxes(OutboxRequest::OUTCOME)?.into_iter().map(step).collect()))
            }
        }
    }

    fn message<'r>(
        &self,
        function: &'static str,
        subject: &str,
        body: &'r [u8],
    ) -> Result<Box<PreparedMessage<'r>>, OutboxCallError> {
        let bad_subject = |why| OutboxError::from(PublishError::BadSubject(format!("{why}")));
        let subject: Subject = subject.parse().map_err(bad_subject)?;
        let (provider, sink) = self.target(function, &subject)?;
        let place = self.place(provider)?;

        let origin = match sink {
            MessageSink::Broker => MessageOrigin::Component(provider.clone()),
            MessageSink::Mesh | MessageSink::Component => MessageOrigin::Mesh,
        };
        let from = PublishedFrom::of(self.desired, origin, self.source, provider);
        let from = from.map_err(not_allowed)?;
        let provider = provider.clone();
        Ok(Box::new(PreparedMessage {
            function,
            from,
            subject,
            body,
            later: None,
            provider,
            other: Vec::new(),
            suffix: owner_suffix(self.desired, &place.store),
            place,
        }))
    }

    /// The provider that takes a message about `subject` from `function`.
    fn target(
        &self,
        function: &'static str,
        subject: &Subject,
    ) -> Result<(&'a ComponentId, MessageSink), OutboxCallError> {
        let (source, contract, import) = (self.source, &producer(), self.import()?);
        let call =
            EgressCall { source, contract, function, asked: AccessRequest::Publish(subject) };
        let denied = |target: &ComponentId, denial| OutboxCallError::Denied {
            function,
            target: target.clone(),
            denial,
        };
        let first = import.targets().first().map_or(source, |link| &link.to);
        let (target, sink, links) = call
            .publish_target(self.desired, import, subject)
            .map_err(|denial| denied(first, denial))?;
        let fits = links.map(|(_, link)| call.fits(link)).reduce(Result::or);
        fits.unwrap_or(Ok(())).map_err(|denial| denied(target, denial))?;
        Ok((target, sink))
    }

    /// The databases of all linked providers for which `function` is granted, each with those providers.
    fn outboxes(
        &self,
        function: &'static str,
    ) -> Result<Vec<(Place, Vec<&'a ComponentId>)>, OutboxCallError> {
        let mut found = BTreeMap::<ComponentId, (Place, Vec<&ComponentId>)>::new();
        let mut refusal = None;
        for link in self.import()?.targets() {
            match (link.options.grant.allows_function(function), self.place(&link.to)) {
                (Ok(()), Ok(place)) => {
                    let entry = found.entry(place.store.clone()).or_insert((place, Vec::new()));
                    entry.1.push(&link.to);
                }
                // A link with an outbox is the one that the caller means.
                (Err(denial), Ok(_)) => {
                    let target = link.to.clone();
                    refusal = Some(OutboxCallError::Denied { function, target, denial });
                }
                (_, Err(error)) => _ = refusal.get_or_insert(error.into()),
            }
        }
        refusal.filter(|_| found.is_empty()).map_or(Ok(found.into_values().collect()), Err)
    }

    /// The declared providers of the app that has the database `place`, without the `own` ones.
    fn other_providers(&self, place: &Place, own: &[&ComponentId]) -> Vec<LocalName> {
        let app = self.desired.app(&place.store.app);
        let names = app.into_iter().flat_map(|app| app.providers.keys());
        names.filter(|name| own.iter().all(|provider| provider.name != **name)).cloned().collect()
    }

    fn import(&self) -> Result<&'a Import, OutboxError> {
        self.desired.import(self.source, &producer()).map_err(|error| not_allowed(error.message))
    }

    /// The database of `provider`'s outbox: that of the newest transaction on it, or else the one with its link's name.
    fn place(&self, provider: &ComponentId) -> Result<Place, OutboxError> {
        let Self { desired, source, databases, .. } = *self;
        let store = outbox_of(desired, provider).ok_or_else(|| {
            OutboxError::NoOutbox(format!(
                "`{provider}` has no outbox, which messages to one site and scheduled messages need: \
                 use a messaging provider with outbox = \"NAME\", where NAME is a provider of `wattle:sql`"
            ))
        })?;
        if let Some((transaction, database)) = open_on(desired, (source, databases), &store) {
            return Ok(Place { store, database: database.into(), transaction: Some(transaction) });
        }

        let mut links = sql_links(desired, source).into_iter().flat_map(Import::targets);
        let link = links.find(|link| link.to == store).ok_or_else(|| {
            OutboxError::NoOutbox(format!(
                "`{source}` has no link to `{store}`, the outbox of `{provider}`: add `{}` to its `uses`",
                store.name
            ))
        })?;
        Ok(Place { store, database: link.name.to_string(), transaction: None })
    }

    /// The address of a message that is published at `start`.
    fn address(&self, to: &MessageDestination, start: UnixMillis) -> Result<Address, OutboxError> {
        let site = match to.site.split_once('=') {
            Some((label, value)) => GroupSite::new(label, value),
            None => {
                let name = to.site.parse().map_err(|why| OutboxError::Invalid(format!("{why}")))?;
                let id = self.desired.site_titles().find(&name, self.desired.closed_sites());
                GroupSite::new(CellName::LABEL, id.map_err(not_allowed)?.as_str())
            }
        };
        let deadline = to.deadline.map(|time| checked_time(time, start)).transpose()?;
        Ok(Address { site, deadline })
    }
}

impl<'r> PreparedCall<'r> {
    /// The call that stores `message`, or that first begins the transaction in which it is numbered.
    fn storing(message: Box<PreparedMessage<'r>>) -> Self {
        match message.place.transaction {
            Some(_) => Self::Message(message),
            None => Self::Plan(OutboxPlan::Begin(message.place.database)),
        }
    }
}

impl PreparedMessage<'_> {
    /// The statements that store the message.
    pub fn stage(self, writer: &OutboxWriter) -> OutboxPlan {
        let Self { from, subject, body, later, provider, other, suffix, place, .. } = self;
        let (id, statements) = match later {
            Some(when) => {
                let number = writer.number_scheduled(&place.store, &place.database, &suffix);
                let id = message_id(&place.store.app, &number.0, number.1);
                (id, later::schedule((&provider, &other), when, number, &from, &subject, body))
            }
            None => {
                let database = (&place.store, place.database.as_str(), suffix.as_str());
                let (id, insert) = writer.insert(database, &provider, &from, &subject, body);
                // The query for its outcome needs the log's tables, before the log has written anything.
                (id, create_log_tables().chain(insert).collect())
            }
        };
        OutboxPlan::Run { id: Some(id), steps: vec![place.step(statements)] }
    }
}

impl Place {
    fn step(self, statements: Vec<SqlStatement>) -> OutboxStep {
        let Self { store, database, transaction } = self;
        OutboxStep { database, app: store.app, transaction, statements }
    }
}

/// The state of the message `id` of `app`, from the `result` of its query.
pub fn outcome_reply(
    app: &AppName,
    id: MessageId,
    result: Result<SqlReply, SqlError>,
) -> Result<OutcomeReply, SqlError> {
    Ok(match read_outcome(app, id, result)? {
        MessageOutcome::Waiting => OutcomeReply::Waiting,
        MessageOutcome::Handled => OutcomeReply::Handled,
        MessageOutcome::Parked(why) => OutcomeReply::Parked(why),
        MessageOutcome::Expired => OutcomeReply::Expired,
        MessageOutcome::Dropped => OutcomeReply::Dropped,
        MessageOutcome::Unknown => OutcomeReply::Unknown,
    })
}

/// The text that addresses the site with this `id`. That is the id, unless another site has taken it as its name.
pub fn reply_address(desired: &DesiredState, id: String) -> String {
    let find = |name: SiteName| desired.site_titles().find(&name, desired.closed_sites()).ok();
    match id.parse().ok().and_then(find) {
        Some(found) if found.as_str() == id => id,
        _ => format!("{}={id}", CellName::LABEL),
    }
}

/// The contract under which links grant the outbox.
fn producer() -> ContractId {
    ContractId::fixed("wattle", "messaging", "producer")
}

fn not_allowed(why: impl ToString) -> OutboxError {
    PublishError::NotAllowed(why.to_string()).into()
}

fn checked_key(key: &str) -> Result<&str, OutboxError> {
    if (1..=MAX_KEY).contains(&key.len()) {
        return Ok(key);
    }
    let why = format!("the key has {} bytes, where 1 to {MAX_KEY} are allowed", key.len());
    Err(OutboxError::Invalid(why))
}

fn checked_time(time: MessageTime, start: UnixMillis) -> Result<UnixMillis, OutboxError> {
    let why = "the time is after the year 9999: times and delays are in milliseconds";
    let time = Some(time.counted_from(start)).filter(|time| *time < END_OF_TIME);
    time.ok_or_else(|| OutboxError::Invalid(why.into()))
}
