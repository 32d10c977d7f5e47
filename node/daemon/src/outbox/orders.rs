//! Operators' orders for the message logs of this node: replay, move and dismiss.

use wattle_contracts::call::CallError;
use wattle_contracts::message::Group;
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::outbox::{LogName, Order, Replay};
use wattle_mesh_net::{BodyStream, LogError, Messenger};
use wattle_node_api::{LogOrder, LogOrderReply, LogOrderRequest};
use wattle_node_base::question::Question;

use super::coverage::{CHANGE_PATIENCE, Coverage};
use super::{ORDER_TIMEOUT, OutboxAdmin, answer_later, check_target, not_allowed};

impl OutboxAdmin {
    pub(crate) fn answer_order(&self, question: &Question) -> Result<BodyStream, CallError> {
        let LogOrderRequest { group, order } = question.read()?;
        check_target(question, &group)?;
        if let LogOrder::Move { to } = &order
            && !self.covers(question, &to.app)
        {
            return Err(not_allowed(format!("a move to `{to}` needs a deployer of `{}`", to.app)));
        }

        let messenger = self.messenger()?.clone();
        let (admin, question) = (self.clone(), question.clone());
        Ok(answer_later(async move {
            let coverage = Coverage::of(&admin.providers, &messenger, CHANGE_PATIENCE).await;
            let (change, done) = match order {
                LogOrder::Replay { since_millis, until_millis, subjects } => {
                    let since = since_millis.map(UnixMillis);
                    let until = until_millis.map(UnixMillis);
                    let replay = Replay { group: group.clone(), since, until, subjects };
                    ("replay".into(), admin.replay(&messenger, &coverage, &question, replay).await)
                }
                LogOrder::Move { to } => (
                    format!("move to {to}"),
                    move_messages(&messenger, &coverage, &group, to).await,
                ),
                LogOrder::Dismiss => {
                    let done = coverage.order(&Order::Dismiss(group.clone())).await;
                    ("dismiss".into(), done.map(counted))
                }
            };
            // An order that has failed may have changed some logs.
            let count = done.as_ref().map_or(0, |reply| reply.count);
            if count > 0 || done.is_err() {
                let change = if done.is_ok() { change } else { format!("{change}, failed") };
                admin.note(question.operator, &group, change, count);
            }
            done.map(|reply| coverage.around(reply))
        }))
    }

    /// Replays from the logs of the apps that the operator deploys. A subscription gives a deployer the future messages
    /// of another app, but not its past.
    async fn replay(
        &self,
        messenger: &Messenger,
        coverage: &Coverage,
        question: &Question,
        replay: Replay,
    ) -> Result<LogOrderReply, LogError> {
        let subscriptions = messenger.subscriptions();
        if subscriptions.component(&replay.group).is_none() {
            return Ok(LogOrderReply { not_subscribed: true, ..LogOrderReply::default() });
        }

        let logs = coverage.logs.iter().cloned();
        let (own, others): (Vec<_>, Vec<_>) =
            logs.partition(|log| self.covers(question, &log.store.app));
        let feeds = |log: &&LogName| subscriptions.feeds(&log.store.app, &replay.group);
        let databases = own.iter().filter(feeds).count() as u64;
        let mut withheld: Vec<_> =
            others.iter().filter(feeds).map(|log| log.store.app.clone()).collect();
        withheld.sort();
        withheld.dedup();

        let count = messenger.order_in(&Order::Replay(replay), &own, ORDER_TIMEOUT).await?;
        Ok(LogOrderReply { databases, withheld, ..counted(count) })
    }
}

async fn move_messages(
    messenger: &Messenger,
    coverage: &Coverage,
    from: &Group,
    to: Group,
) -> Result<LogOrderReply, LogError> {
    if messenger.subscriptions().component(&to).is_none() {
        return Ok(LogOrderReply { not_subscribed: true, ..LogOrderReply::default() });
    }

    let count = coverage.order(&Order::Move { from: from.clone(), to }).await?;
    // A log reads the changed rows before its next order, and only then knows how many are left.
    coverage.order(&Order::Record).await?;
    let left = messenger.remaining(from);
    Ok(LogOrderReply {
        left_on_node: left.on_node as u64,
        left_in_logs: (left.in_logs + left.unread) as u64,
        ..counted(count)
    })
}

fn counted(count: usize) -> LogOrderReply {
    LogOrderReply { count: count as u64, ..LogOrderReply::default() }
}
