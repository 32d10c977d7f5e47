//! Runs a message handler in the transaction of its inbox.

use std::sync::Arc;

use wattle_contracts::call::{CallError, ErrorKind, Source};
use wattle_contracts::message::{InboxEntry, InboxVerdict};
use wattle_contracts::provider::SqlError;
use wattle_contracts::wire::reasons::Reason;

use super::handler_input::Delivery;
use super::{Actor, Export};
use crate::host::inbox::InboxTransaction;
use crate::host_services::{CallContext, SqlTransaction as _};
use crate::state::State;

impl Actor {
    /// Handles a message in one transaction with its `entry` in the inbox, unless that exists.
    pub(super) async fn handle_once(
        &self,
        context: CallContext,
        export: &Export,
        message: Delivery,
        entry: InboxEntry,
    ) -> Result<(), CallError> {
        let id = self.id();
        let own = CallContext { source: Source::Component(id.clone()), ..context.clone() };
        let failed = |error: SqlError| {
            own.note_sql(&error);
            let message = format!("{id} could not record the message in its inbox: {error}");
            CallError::new(ErrorKind::Trapped, message)
        };
        let database = self.shared.host_services.sql(id, &entry.database).map_err(failed)?;
        let inbox =
            InboxTransaction::open(&*database, &entry.database, &own).await.map_err(failed)?;
        let handled = match inbox.claim(&own, &entry).await.map_err(failed)? {
            InboxVerdict::Behind(digits) => {
                Err(CallError::new(ErrorKind::Overloaded, Reason::InboxBehind.with(digits)))
            }
            InboxVerdict::Recorded | InboxVerdict::Inherited => Ok(()),
            InboxVerdict::New if entry.is_late => {
                Err(CallError::new(ErrorKind::Deadline, Reason::Late.to_string()))
            }
            InboxVerdict::New => {
                let joined =
                    |state: &mut State| state.transactions().inbox = Some(Arc::clone(&inbox));
                self.call_handler(context, export, message, "the message", joined).await
            }
        };
        let ended = inbox.end(&own, handled.is_ok()).await;
        handled.and_then(|()| ended.map_err(failed))
    }
}
