//! Operators' access to this node's outbox, through the API or a question from another node.

mod coverage;
mod orders;
mod single;

use std::fmt::Display;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::once;
use serde::Serialize;
use wattle_contracts::audit::AuditEvent;
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::{AppName, OperatorKey};
use wattle_contracts::message::Group;
use wattle_mesh_core::outbox::{GroupStatus, Order, ParkedMessage};
use wattle_mesh_net::{BodyStream, LogError, Messenger};
use wattle_node_api::{
    Covered, MAX_LISTED_PARKED, OutboxChange, OutboxChangeRequest, OutboxGap, OutboxGroup,
    OutboxReply, ParkedChange, ParkedInfo, ParkedQuery, ParkedReply,
};
use wattle_node_base::question::{Question, json_line};
use wattle_node_base::state::NodeState;
use wattle_node_storage::audit::Audit;

use self::coverage::{CHANGE_PATIENCE, Coverage, LIST_PATIENCE};
use crate::providers::ProviderHost;

/// The replacement of a handler's error for those who don't deploy its app.
const HIDDEN: &str = "failed (this key may not see the reason)";

/// Maximum time that a caller waits for the logs to write a change.
const ORDER_TIMEOUT: Duration = Duration::from_secs(40);

/// Lists and changes the messages that this node holds.
#[derive(Clone)]
pub(crate) struct OutboxAdmin {
    pub(crate) state: Arc<NodeState>,
    pub(crate) providers: Arc<ProviderHost>,
    pub(crate) audit: Arc<Audit>,
}

impl OutboxAdmin {
    fn messenger(&self) -> Result<&Messenger, CallError> {
        let starting = || CallError::new(ErrorKind::Unreachable, "this node is still starting");
        self.state.messenger().ok_or_else(starting)
    }

    /// The status of each queue.
    pub(crate) async fn groups(&self) -> Result<Covered<OutboxReply>, CallError> {
        let messenger = self.messenger()?;
        let coverage = Coverage::of(&self.providers, messenger, LIST_PATIENCE).await;
        let groups = messenger.status().into_iter().map(outbox_group).collect();
        Ok(coverage.around(OutboxReply { groups }))
    }

    /// The first `limit` parked messages in the queues that `query` selects.
    pub(crate) async fn parked(
        &self,
        query: &ParkedQuery,
        limit: usize,
    ) -> Result<Covered<ParkedReply>, CallError> {
        let messenger = self.messenger()?;
        let coverage = Coverage::of(&self.providers, messenger, LIST_PATIENCE).await;

        let is_wanted = |group: &Group| query.site.is_none() || query.site == group.site;
        let (messages, omitted) = messenger.parked(is_wanted, limit);
        let messages = messages.into_iter().map(parked_info).collect();
        Ok(coverage.around(ParkedReply { messages, omitted: omitted as u64 }))
    }

    /// Applies `change` to all queues of `group`, and logs that. It completes even if the caller goes away.
    pub(crate) async fn change(
        &self,
        operator: Option<OperatorKey>,
        OutboxChangeRequest { group, change }: OutboxChangeRequest,
    ) -> Result<Covered<ParkedChange>, CallError> {
        let (messenger, admin) = (self.messenger()?.clone(), self.clone());
        let work = tokio::spawn(async move {
            let coverage = Coverage::of(&admin.providers, &messenger, CHANGE_PATIENCE).await;
            // The logs go first, or they would fill a queue again that has just been emptied.
            let mut in_logs = Ok(0);
            if change == OutboxChange::DropAll {
                in_logs = coverage.order(&Order::Drop(group.clone())).await;
            }
            let queues = messenger.queues_of(&group);
            let results = futures::future::join_all(queues.iter().map(|queue| async {
                match change {
                    OutboxChange::Retry => messenger.retry_parked(queue).await,
                    OutboxChange::DropParked => messenger.drop_parked(queue).await,
                    OutboxChange::DropAll => messenger.drop_all(queue).await,
                }
            }));
            let results = results.await.into_iter().map(|result| result.map_err(LogError::Disk));
            let recorded = coverage.order(&Order::Record).await;
            let results: Vec<_> = results.chain([in_logs, recorded]).collect();
            let messages = results.iter().flatten().sum::<usize>() as u64;
            let failure = results.into_iter().find_map(Result::err);
            if messages > 0 || failure.is_some() {
                admin.note(operator, &group, change.name().into(), messages);
            }

            let retried = queues.iter().filter(|_| change == OutboxChange::Retry);
            let left_parked =
                retried.map(|queue| messenger.copies_without_handler(queue) as u64).sum();
            let left_parked = NonZeroU64::new(left_parked);
            let done = coverage.around(ParkedChange { group, messages, left_parked });
            failure.map_or(Ok(done), |error| Err(error.to_string()))
        });
        let done = work.await.unwrap_or_else(|error| Err(error.to_string()));
        done.map_err(|why| CallError::new(ErrorKind::Internal, why))
    }

    pub(crate) async fn answer_groups(&self, question: &Question) -> Result<BodyStream, CallError> {
        let mut reply = self.groups().await?;
        let groups = reply.answer.groups.iter_mut();
        let hidden = groups.filter(|group| !self.covers(question, &group.group.app));
        hidden.flat_map(|group| &mut group.problem).for_each(|text| *text = HIDDEN.into());
        Ok(BodyStream::from_bytes(json_line(&reply)?))
    }

    pub(crate) async fn answer_parked(&self, question: &Question) -> Result<BodyStream, CallError> {
        let query: ParkedQuery = question.read()?;
        let mut reply = self.parked(&query, MAX_LISTED_PARKED).await?;
        let messages = reply.answer.messages.iter_mut();
        let hidden = messages.filter(|one| !self.covers(question, &one.group.app));
        hidden.for_each(|message| message.why = HIDDEN.into());
        Ok(BodyStream::from_bytes(json_line(&reply)?))
    }

    pub(crate) fn answer_change(&self, question: &Question) -> Result<BodyStream, CallError> {
        let request: OutboxChangeRequest = question.read()?;
        check_target(question, &request.group)?;
        let (admin, operator) = (self.clone(), question.operator);
        // The response begins at once, since the disk may take longer than a question's timeout.
        Ok(BodyStream::new(once(async move { json_line(&admin.change(operator, request).await?) })))
    }

    fn note(&self, operator: Option<OperatorKey>, group: &Group, change: String, messages: u64) {
        let group = group.to_string();
        self.audit.note(AuditEvent::OutboxChanged { operator, group, change, messages });
    }

    /// Whether the asker may use the messages of `app`.
    fn covers(&self, question: &Question, app: &AppName) -> bool {
        let role = |key| self.state.mesh()?.rights().role(&key);
        question.operator.is_none_or(|key| role(key).is_some_and(|role| role.operates(app)))
    }
}

/// Checks that `group` belongs to the app for which the operator's rights were checked.
fn check_target(question: &Question, group: &Group) -> Result<(), CallError> {
    let app = &question.target.app;
    if group.app == *app {
        Ok(())
    } else {
        Err(not_allowed(format!("`{group}` is not a group of `{app}`")))
    }
}

fn not_allowed(why: String) -> CallError {
    CallError::new(ErrorKind::NotAllowed, why)
}

/// The response with the result of `work`, which completes even if the caller goes away. The response begins at once, since
/// a disk may take longer than a question's timeout.
fn answer_later<T: Serialize + 'static, E: Display + 'static>(
    work: impl Future<Output = Result<T, E>> + Send + 'static,
) -> BodyStream {
    let failed = |why: &dyn Display| CallError::new(ErrorKind::Internal, why.to_string());
    let work = tokio::spawn(async move { json_line(&work.await.map_err(|why| failed(&why))?) });
    BodyStream::new(once(async move { work.await.map_err(|why| failed(&why))? }))
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

fn outbox_group(status: GroupStatus) -> OutboxGroup {
    OutboxGroup {
        group: status.group.declared(),
        site: status.group.site,
        waiting: status.waiting as u64,
        bytes: status.bytes,
        oldest_millis: status.oldest.map(millis),
        parked: status.parked as u64,
        expired: status.expired,
        node: status.node,
        problem: status.problem,
        bundle: status.gap.map(|gap| OutboxGap { cell: gap.cell, arrived: gap.arrived as u64 }),
        unclaimed: status.unclaimed as u64,
        lost: status.lost,
    }
}

fn parked_info(message: ParkedMessage) -> ParkedInfo {
    ParkedInfo {
        group: message.group.declared(),
        site: message.group.site,
        sequence: message.sequence,
        subject: message.subject,
        age_millis: millis(message.age),
        why: message.why,
    }
}
