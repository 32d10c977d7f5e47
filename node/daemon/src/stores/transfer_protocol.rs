//! What two nodes say to each other of a store that moves between them, or into which one of them copies.
//!
//! It travels as a call of the store by itself, so nothing on the way needs to know of it. A node of version 0.1 knows
//! no link for such a call, and refuses it.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};
use wattle_contracts::call::{CallError, Encoding, ErrorKind, Source};
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::provider::{KeyValueReply, KeyValueRequest};
use wattle_contracts::record::Record;
use wattle_contracts::wire;
use wattle_contracts::wire::reasons::Reason;
use wattle_mesh_net::{BodyStream, Reply};
use wattle_node_local::store_report::StoreSize;
use wattle_node_providers::keyvalue::{self, KeyPage};
use wattle_node_storage::state::{Handoff, Row, Sender};
use wattle_runtime::CallContext;

use super::StoreAdmin;
use crate::apps::home_in;
use crate::peers::{call_header, contract};
use crate::state::NodeState;

/// The contract by which two nodes speak of a store that moves between them.
pub(crate) const STORE_TRANSFER: &str = "wattle:node/stores";

/// How long one of these may take: it is a part of a store, or a word.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);

/// A connection may break for so long before a move or a copy ends.
const MAX_OUTAGE: Duration = Duration::from_secs(5);

/// So many parts of stores are taken at a time, each of which may hold a value of the largest size.
static PARTS: Semaphore = Semaphore::const_new(4);

/// What one node asks the other.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Transfer {
    /// To make ready for a copy, by the record that is to make it the home.
    Prepare { attempt: u64, record: Box<Record>, size: StoreSize },
    /// To write a part of it.
    Rows { attempt: u64, rows: Vec<Row> },
    /// To store that it has everything.
    Finish { attempt: u64 },
    /// To leave the store to the asker.
    GiveBack { attempt: u64 },
    /// Whether the store is its own: it serves it, or has done so until its app was removed.
    Serves,
    /// Whether it is sending the store to the asker.
    Sends { attempt: u64 },
    /// Which node has the store, as far as it knows.
    Home,
    /// Whether it can be the home of an empty store, which an operator has asked for.
    StartEmpty,
    /// Which provider answers in the place of the store.
    SwitchedTo,
    /// To do something in the store, for a copy into it.
    Operate { session: u64, request: KeyValueRequest },
    /// Some of the keys in all its buckets, for the same.
    Keys { session: u64, from: Option<String> },
}

/// What it answers.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Answer {
    Done,
    Is(bool),
    Home(Option<NodeId>),
    SwitchedTo(Option<ComponentId>),
    Reply(KeyValueReply),
    Keys(KeyPage),
}

impl StoreAdmin {
    /// The same, again if the question can't have reached the node.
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

    /// Answers what `from` asks.
    pub(crate) async fn serve_transfer(
        &self,
        from: NodeId,
        store: &ComponentId,
        payload: Bytes,
        body: Option<BodyStream>,
    ) -> Result<Reply, CallError> {
        let internal = |error: String| CallError::new(ErrorKind::Internal, error);
        let _place = match body.is_some() {
            true => Some(PARTS.acquire().await),
            false => None,
        };
        let payload = keyvalue::whole(payload, body).await?;
        let what = wire::decode_large(&payload).map_err(|error| internal(error.to_string()))?;
        drop(payload);
        let answer = self.answer_transfer(from, store, what).await;
        let answer = answer.map_err(|error| internal(format!("{error:#}")))?;
        let answer = wire::encode(&answer).map_err(|error| internal(error.to_string()))?;
        let (payload, body) = keyvalue::in_parts(answer);
        Ok(Reply { payload, body })
    }

    async fn answer_transfer(
        &self,
        from: NodeId,
        store: &ComponentId,
        what: Transfer,
    ) -> anyhow::Result<Answer> {
        let (tables, name) = (&self.keyvalue, store.to_string());
        let sender = |attempt| Sender { node: from, attempt };
        let home = home_in(&self.refresher.fresh_desired_state(), store);
        match what {
            Transfer::Prepare { attempt, record, size } => {
                self.check_sender(from, home, store, &record)?;
                let is_home = home == Some(self.state.id());
                tables.receive(&name, sender(attempt), size, is_home).await?;
            }
            Transfer::Rows { attempt, rows } => {
                tables.receive_rows(&name, sender(attempt), rows).await?;
            }
            Transfer::Finish { attempt } => tables.received(&name, sender(attempt)).await?,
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
                return Ok(Answer::SwitchedTo(self.providers.served_stores().switched_to(store)));
            }
            Transfer::Operate { session, request } => {
                self.check_session(session, store, from)?;
                return Ok(Answer::Reply(
                    self.providers.served_stores().execute(store, request).await?,
                ));
            }
            Transfer::Keys { session, from: next } => {
                self.check_session(session, store, from)?;
                return Ok(Answer::Keys(self.providers.served_stores().keys(store, next).await?));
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
        anyhow::ensure!(allows, "no copy into `{store}` is in progress");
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
        anyhow::ensure!(
            home == Some(from),
            "the sender is not the store's home, as far as the receiver knows"
        );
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

/// Asks `to` about `store`.
pub(super) async fn ask_node(
    state: &NodeState,
    to: NodeId,
    store: &ComponentId,
    what: &Transfer,
) -> Result<Answer, CallError> {
    let internal = |error: wire::WireError| CallError::new(ErrorKind::Internal, error.to_string());
    let source = Source::Component(store.clone());
    let context = CallContext::new(source, Instant::now() + ANSWER_TIMEOUT);
    let header =
        call_header(&context, store, &contract(STORE_TRANSFER)?, "move", Encoding::Message);
    let (payload, body) = keyvalue::in_parts(wire::encode(what).map_err(internal)?);
    let reply = state.mesh_started()?.call(to, header, payload, body).await?;
    let reply = keyvalue::whole(reply.payload, reply.body).await?;
    wire::decode_large(&reply).map_err(internal)
}
