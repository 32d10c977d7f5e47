//! Operators' access to single messages of this node.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use wattle_contracts::call::CallError;
use wattle_mesh_core::outbox::{HeldMessage, MessageError, MessageState, Order};
use wattle_mesh_net::{BodyStream, ChangeError, Messenger};
use wattle_node_api::{
    DeliveryState, MAX_LISTED_WAITING, MessageChange, MessageChangeRequest, MessageChanged,
    MessageInfo, MessageRef, ShownMessage, WaitingQuery, WaitingReply,
};
use wattle_node_base::question::{Question, json_line};
use wattle_node_stores::data_access::DataAccess;

use super::coverage::{Coverage, LIST_PATIENCE};
use super::{ORDER_TIMEOUT, OutboxAdmin, answer_later, check_target, millis};

impl OutboxAdmin {
    pub(crate) async fn answer_waiting(
        &self,
        question: &Question,
    ) -> Result<BodyStream, CallError> {
        let WaitingQuery { group, subjects, sequence } = question.read()?;
        check_target(question, &group)?;

        let messenger = self.messenger()?;
        let coverage = Coverage::of(&self.providers, messenger, LIST_PATIENCE).await;
        let (messages, omitted) = match sequence {
            Some(sequence) => (messenger.find(&group, sequence), 0),
            None => messenger.waiting(&group, subjects.as_ref(), MAX_LISTED_WAITING),
        };
        let messages = messages.into_iter().map(message_info).collect();
        let reply = coverage.around(WaitingReply { messages, omitted: omitted as u64 });
        Ok(BodyStream::from_bytes(json_line(&reply)?))
    }

    /// Responds with a message and its body. That is data of an app, so it is admitted and logged like that of a store.
    pub(crate) fn answer_show(
        &self,
        question: &Question,
        data: &DataAccess,
    ) -> Result<BodyStream, CallError> {
        let named: MessageRef = question.read()?;
        check_target(question, &named.queue)?;
        let operation = format!("show message {}", named.sequence);
        data.admit(question, &named.queue.to_string(), operation)?;

        let messenger = self.messenger()?.clone();
        Ok(answer_later(async move {
            let message = find(&messenger, &named)?;
            let (id, body) = messenger.body(&message).await?;
            let origin = messenger.origin_of(message.sequence);
            Ok::<_, ChangeError>(ShownMessage {
                origin_site: origin.site.map(|site| site.to_string()),
                origin_app: origin.app.map(|app| app.to_string()),
                info: message_info(message),
                id: id.map(|id| id.to_string()),
                body: STANDARD.encode(body),
            })
        }))
    }

    pub(crate) fn answer_change_one(&self, question: &Question) -> Result<BodyStream, CallError> {
        let MessageChangeRequest { message, change } = question.read()?;
        check_target(question, &message.queue)?;

        let messenger = self.messenger()?.clone();
        let (admin, operator) = (self.clone(), question.operator);
        Ok(answer_later(async move {
            let MessageRef { queue, sequence } = &message;
            let session = messenger.log_session_of(*sequence);
            let done = match change {
                MessageChange::Skip => messenger.skip(queue, *sequence).await.map(|()| None),
                MessageChange::Retry => messenger.retry_one(queue, *sequence).await,
                MessageChange::Drop => messenger.drop_one(queue, *sequence).await.map(|()| None),
            };
            if !matches!(done, Err(ChangeError::Refused(_))) {
                let change = format!("{} message {sequence}", change.name());
                admin.note(operator, queue, change, done.is_ok().into());
            }

            let new_sequence = done?;
            messenger.order(&Order::Record, ORDER_TIMEOUT).await?;
            // If the session ended before that order, the order has found nothing to write.
            let is_kept = session.is_none_or(|it| messenger.log_sessions().contains(&it));
            anyhow::ensure!(is_kept, MessageError::Interrupted);
            anyhow::Ok(MessageChanged { new_sequence })
        }))
    }
}

fn find(messenger: &Messenger, named: &MessageRef) -> Result<HeldMessage, MessageError> {
    let mut found = messenger.find(&named.queue, named.sequence).into_iter();
    found.find(|message| message.group == named.queue).ok_or(MessageError::Gone)
}

fn message_info(message: HeldMessage) -> MessageInfo {
    MessageInfo {
        group: message.group.declared(),
        site: message.group.site,
        sequence: message.sequence,
        subject: message.subject,
        age_millis: millis(message.age),
        attempts: message.attempts,
        state: match message.state {
            MessageState::Waiting => DeliveryState::Waiting,
            MessageState::InFlight => DeliveryState::InFlight,
            MessageState::Backoff(left) => DeliveryState::Backoff { retry_in_millis: millis(left) },
            MessageState::Parked(why) => DeliveryState::Parked { why },
        },
    }
}
