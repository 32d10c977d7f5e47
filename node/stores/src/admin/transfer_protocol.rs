//! The protocol between two nodes for moving a store, or copying into one.
//!
//! A node of version 0.1 has no link for such a call, and refuses it.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::provider::{KeyValueReply, KeyValueRequest};
use wattle_contracts::record::{HomeRole, Record, RecordKey, StoreInstance, StoreSite, Version};
use wattle_contracts::store_identity::Incarnation;
use wattle_contracts::wire::reasons::Reason;
use wattle_contracts::wire::{self, WireError};
use wattle_mesh_core::authorization::senders::StoreSenders;
use wattle_mesh_net::{BodyStream, Reply};
use wattle_node_base::rpc::{self, Protocol};
use wattle_node_base::state::NodeState;
use wattle_node_local::store_report::StoreSize;
use wattle_node_providers::backends::StoreFile;
use wattle_node_providers::keyvalue::{self, KeyPage};
use wattle_node_storage::state::{FilePiece, FileProbe, Handoff, KeyOf, Row, RowRange, Sender};

use super::StoreAdmin;

/// Timeout of one request, which carries a part of a store or a control message.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);

/// Maximum connection outage that a request survives, unless it is a parcel.
const MAX_OUTAGE: Duration = Duration::from_secs(5);

/// The refusal of a store from a node that is not its home in this node's records.
const NOT_THE_HOME: &str = "the sender is not the store's home, as far as the receiver knows: try again, or see in \
     the receiver's log why it stores no records";

/// Limits the parts of stores that are received at once. Each may hold a value of the largest size.
static PARTS: Semaphore = Semaphore::const_new(4);

/// The refusal of a node that no operator has named for a copy.
#[derive(Debug, thiserror::Error)]
#[error("no copy into `{0}` is in progress")]
struct NoSession(ComponentId);

/// A request of the transfer protocol.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Transfer {
    /// Prepare for a copy, given the record that will make the receiver the home.
    Prepare { attempt: u64, record: Box<Record>, size: StoreSize },
    /// Write a part of the copy.
    Rows { attempt: u64, rows: Vec<Row> },
    /// Record that the copy is complete.
    Finish { attempt: u64 },
    /// Return the store to the requester.
    GiveBack { attempt: u64 },
    /// Whether the receiver owns the store: it serves it, or did until its app was removed.
    Serves,
    /// Whether the receiver is sending the store to the requester.
    Sends { attempt: u64 },
    /// The store's home, as far as the receiver knows.
    Home,
    /// Whether the receiver can be the home of an empty store that an operator has requested.
    StartEmpty,
    /// The provider that the store was switched to.
    SwitchedTo,
    /// Execute an operation in the destination store of a copy.
    Operate { session: u64, request: KeyValueRequest },
    /// List one page of the keys in all buckets of the destination store.
    Keys { session: u64, from: Option<String> },
    /// Be the witness of a candidate. The request is JSON, in which labels can have several values. This and the
    /// following requests need Wattle 0.3.
    Introduce { request: String, record: Box<Record> },
    /// Prepare for a copy of an elected store, from its home at that site.
    PrepareElected { attempt: u64, site: Option<StoreSite>, size: StoreSize },
    /// Whether the receiver claims to be the home of an elected store.
    Holds,
    /// Whether the receiver has any data of the store.
    HasData,
    /// Write a part of the copy's files.
    Files { attempt: u64, pieces: Vec<FilePiece> },
    /// Write a part of the copy, with the deadline of each row.
    ExpiringRows { attempt: u64, rows: Vec<(Option<u64>, Row)> },
    /// Execute the request that was uploaded as this parcel. A preparation then resumes a kept copy, if there is one,
    /// and answers `Is(true)`.
    Parcel { id: u64 },
    /// Keep the incomplete copy if the move is interrupted.
    Keep { attempt: u64 },
    /// Keep those ranges of a resumed copy's rows that are equal, and delete the others.
    KeepRows { attempt: u64, after: Option<KeyOf>, ranges: Vec<RowRange> },
    /// Keep those pieces of a resumed copy's files that are equal.
    KeepFiles { attempt: u64, probes: Vec<FileProbe> },
    /// Whether the receiver's data of the store has this incarnation. It needs Wattle 0.4.
    IsAt { site: Option<StoreSite>, incarnation: Incarnation },
    /// Whether the receiver was restored, and has synced only with other restored nodes. It needs Wattle 0.4.
    IsRestored,
    /// Whether the receiver has these versions of records, or later ones. It needs Wattle 0.4.
    HasRecords { versions: Vec<(RecordKey, Version)> },
    /// The site of the receiver's replica, declared or not. Without one, it answers `Is(false)`. It needs Wattle 0.4.
    Replica,
}

impl Transfer {
    fn senders(&self) -> StoreSenders {
        match self {
            // A preparation must also come from the home, and each further step from the node that has prepared.
            Self::Prepare { .. }
            | Self::PrepareElected { .. }
            | Self::Rows { .. }
            | Self::ExpiringRows { .. }
            | Self::Files { .. }
            | Self::Keep { .. }
            | Self::KeepRows { .. }
            | Self::KeepFiles { .. }
            | Self::Finish { .. }
            | Self::GiveBack { .. } => StoreSenders::Holders,
            // The content of a parcel has its own rule.
            Self::Operate { .. } | Self::Keys { .. } | Self::Parcel { .. } => StoreSenders::Named,
            // An introduction only exchanges signed records, which have their own rules.
            Self::Introduce { .. }
            | Self::Serves
            | Self::Sends { .. }
            | Self::Home
            | Self::StartEmpty
            | Self::SwitchedTo
            | Self::Holds
            | Self::HasData
            | Self::IsAt { .. }
            | Self::IsRestored
            | Self::HasRecords { .. }
            | Self::Replica => StoreSenders::Members,
        }
    }
}

impl rpc::Request for Transfer {
    const PROTOCOL: Protocol = Protocol::Stores;
    type Response = Answer;

    fn decode(response: Bytes) -> Result<Answer, WireError> {
        wire::decode_large(&response)
    }
}

/// A response of the transfer protocol.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Answer {
    Done,
    Is(bool),
    Home(Option<NodeId>),
    SwitchedTo(Option<ComponentId>),
    Reply(KeyValueReply),
    Keys(KeyPage),
    Records(Vec<Record>),
    Kept(Vec<bool>),
    Site(Option<StoreSite>),
}

impl StoreAdmin {
    /// Sends a request, and retries if it can't have been delivered.
    pub(super) async fn ask_node_again(
        &self,
        to: NodeId,
        store: &ComponentId,
        what: &Transfer,
    ) -> anyhow::Result<Answer> {
        let begun = Instant::now();
        loop {
            match ask_node(&self.state, to, store, what).await {
                Ok(answer) => return Ok(answer),
                Err(error) if error.is_unprocessed() && begun.elapsed() < MAX_OUTAGE => {
                    sleep(Duration::from_millis(100)).await;
                }
                Err(error) => anyhow::bail!(Reason::NodeFailed(to).with(error.message)),
            }
        }
    }

    /// Serves a transfer request from `from`.
    pub async fn serve_transfer(
        &self,
        from: NodeId,
        store: &ComponentId,
        payload: Bytes,
        body: Option<BodyStream>,
    ) -> Result<Reply, CallError> {
        let internal = |error: String| CallError::new(ErrorKind::Internal, error);
        let place = if body.is_some() { Some(PARTS.acquire().await) } else { None };
        let payload = keyvalue::whole(payload, body).await?;
        let decode = |message: Bytes| {
            let what = wire::decode_large::<Transfer>(&message)
                .map_err(|error| internal(error.to_string()))?;
            self.refresher.fresh_desired_state();
            self.state.check_sender_here(what.senders(), from, store).map(|()| what)
        };
        let answer = match decode(payload)? {
            Transfer::Parcel { id } => {
                drop(place);
                let _place = PARTS.acquire().await;
                let (message, _mark) = self.state.parcels().take(from, id).await?;
                self.answer_transfer(from, store, decode(message)?, true).await
            }
            what => self.answer_transfer(from, store, what, false).await,
        };
        let answer = answer.map_err(|error| {
            let kind =
                if error.is::<NoSession>() { ErrorKind::NotAllowed } else { ErrorKind::Internal };
            CallError::new(kind, format!("{error:#}"))
        })?;
        let answer = wire::encode(&answer).map_err(|error| internal(error.to_string()))?;
        let (payload, body) = keyvalue::in_parts(answer);
        Ok(Reply { payload, body })
    }

    async fn answer_transfer(
        &self,
        from: NodeId,
        store: &ComponentId,
        what: Transfer,
        may_resume: bool,
    ) -> anyhow::Result<Answer> {
        let (tables, name) = (&self.keyvalue, store.to_string());
        let sender = |attempt| Sender { node: from, attempt };
        // The other node may delete its own data once this one has taken or serves the store.
        if matches!(
            what,
            Transfer::Prepare { .. }
                | Transfer::PrepareElected { .. }
                | Transfer::Serves
                | Transfer::IsAt { .. }
        ) {
            self.state.released(store).await?;
        }
        let desired = self.refresher.fresh_desired_state();
        let home = self.home_of(&desired, store);
        match what {
            Transfer::Prepare { attempt, record, size } => {
                self.check_sender(from, home, store, &record)?;
                let is_home = home == Some(self.state.id());
                if may_resume && tables.resume(&name, sender(attempt), is_home).await? {
                    return Ok(Answer::Is(true));
                }
                tables.receive(&name, sender(attempt), size, is_home).await?;
            }
            Transfer::PrepareElected { attempt, site, size } => {
                let instance = StoreInstance { store: store.clone(), site };
                anyhow::ensure!(
                    desired.homes().role(from, &instance) == Some(HomeRole::Home),
                    NOT_THE_HOME
                );
                let own = desired.elected_store(store).filter(|own| own.instance == instance);
                anyhow::ensure!(
                    own.is_some_and(|own| self.state.carries(&own.on)),
                    "the receiver lacks the labels of {instance}"
                );
                let is_home = desired.homes().held_by(self.state.id(), store).is_some();
                if may_resume && tables.resume(&name, sender(attempt), is_home).await? {
                    return Ok(Answer::Is(true));
                }
                tables.receive(&name, sender(attempt), size, is_home).await?;
            }
            Transfer::Introduce { request, record } => {
                return Ok(Answer::Records(self.witness(from, &request, *record).await?));
            }
            Transfer::IsAt { site, incarnation } => {
                let instance = StoreInstance { store: store.clone(), site };
                return Ok(Answer::Is(self.state.data_incarnation(&instance) == incarnation));
            }
            Transfer::IsRestored => return Ok(Answer::Is(self.has_only_restored_records())),
            Transfer::HasRecords { versions } => {
                return Ok(Answer::Is(self.has_records(&versions)));
            }
            Transfer::Replica => {
                let replica = self.own_replica(store)?;
                return Ok(replica.map_or(Answer::Is(false), |it| Answer::Site(it.site)));
            }
            Transfer::Holds => {
                return Ok(Answer::Is(desired.homes().held_by(self.state.id(), store).is_some()));
            }
            Transfer::HasData => return Ok(Answer::Is(self.has_data_or_log(store).await?)),
            Transfer::Rows { attempt, rows } => {
                tables.receive_rows(&name, sender(attempt), rows).await?;
            }
            Transfer::ExpiringRows { attempt, rows } => {
                let row = |(expires_at_millis, row)| Row { expires_at_millis, ..row };
                tables
                    .receive_rows(&name, sender(attempt), rows.into_iter().map(row).collect())
                    .await?;
            }
            Transfer::Files { attempt, pieces } => {
                pieces.iter().try_for_each(check_file)?;
                tables.receive_files(&name, sender(attempt), pieces).await?;
            }
            Transfer::Parcel { .. } => anyhow::bail!("a parcel contains another"),
            Transfer::Keep { attempt } => tables.keep_copy(&name, sender(attempt)).await?,
            Transfer::KeepRows { attempt, after, ranges } => {
                return tables
                    .keep_rows(&name, sender(attempt), after, ranges)
                    .await
                    .map(Answer::Kept);
            }
            Transfer::KeepFiles { attempt, probes } => {
                probes.iter().try_for_each(|probe| check_file(&probe.piece))?;
                return tables.keep_files(&name, sender(attempt), probes).await.map(Answer::Kept);
            }
            Transfer::Finish { attempt } => {
                tables.received(&name, sender(attempt)).await?;
                // One that is open from an earlier time would lead to deleted files.
                self.providers.close_store(store);
            }
            Transfer::GiveBack { attempt } => tables.give_back(&name, sender(attempt)).await?,
            Transfer::Serves => {
                if home == Some(self.state.id()) {
                    tables.adopt(&name).await?;
                }
                return Ok(Answer::Is(tables.handoff(&name)?.is_none()));
            }
            Transfer::Sends { attempt } => {
                let is_it = match tables.handoff(&name)? {
                    Some(Handoff::Moved { to, attempt: last, .. }) => to == from && last == attempt,
                    _ => tables.is_leaving(&name),
                };
                return Ok(Answer::Is(is_it));
            }
            Transfer::StartEmpty => return Ok(Answer::Is(self.can_start_empty(store).await?)),
            Transfer::Home => return Ok(Answer::Home(self.knows_home(store).await?)),
            Transfer::SwitchedTo => {
                return Ok(Answer::SwitchedTo(self.providers.switched_to(store)));
            }
            Transfer::Operate { session, request } => {
                self.check_session(session, store, from)?;
                return Ok(Answer::Reply(self.providers.execute(store, request).await?));
            }
            Transfer::Keys { session, from: next } => {
                self.check_session(session, store, from)?;
                return Ok(Answer::Keys(self.providers.keys(store, next).await?));
            }
        }
        Ok(Answer::Done)
    }

    /// Only the node that an operator has named copies into a store.
    pub(super) fn check_session(
        &self,
        session: u64,
        store: &ComponentId,
        from: NodeId,
    ) -> anyhow::Result<()> {
        let allows = self.store_sessions.allows(session, store, from);
        anyhow::ensure!(allows, NoSession(store.clone()));
        Ok(())
    }

    /// Only the home of a store sends it, and only to the node that an authorised operator has
    /// named in a record.
    fn check_sender(
        &self,
        from: NodeId,
        home: Option<NodeId>,
        store: &ComponentId,
        record: &Record,
    ) -> anyhow::Result<()> {
        let mesh = self.state.mesh_started()?;
        anyhow::ensure!(home == Some(from), NOT_THE_HOME);
        record.verify()?;
        mesh.rights().prove(record)?;
        mesh.rights().check(record)?;
        let app = record.app().filter(|app| app.name == store.app);
        let home = app.and_then(|app| app.providers.get(&store.name)?.node);
        let names_this = home.map(|node| mesh.present(node)) == Some(self.state.id());
        anyhow::ensure!(names_this, "the record of this move names another node");
        Ok(())
    }
}

fn check_file(piece: &FilePiece) -> anyhow::Result<()> {
    let names: Vec<&str> = piece.names.iter().skip(1).map(String::as_str).collect();
    anyhow::ensure!(StoreFile::of(&names).is_some(), "a file is of no known kind");
    Ok(())
}

/// Asks `to` about `store`.
pub(super) async fn ask_node(
    state: &NodeState,
    to: NodeId,
    store: &ComponentId,
    what: &Transfer,
) -> Result<Answer, CallError> {
    state.client()?.about(store).call(to, what, ANSWER_TIMEOUT).await
}
