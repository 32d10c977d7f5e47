//! The entry that a subscriber's inbox records for a message.

use std::collections::BTreeSet;

use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::ComponentId;
use wattle_contracts::message::{
    Formers, Group, IdOwner, InboxEntry, InboxKey, MessageId, OutboxTag, Stamp,
};
use wattle_contracts::record::StoreInstance;
use wattle_contracts::trust::UnixMillis;
use wattle_contracts::wire::reasons::Reason;

use super::transactional::sql_links;
use super::{Arrival, Epoch, IdScope};
use crate::desired_state::{DesiredState, Target};
use crate::links::Import;

/// An inbox forgets old runs with one in this many messages, since that takes two more statements.
const FORGET_INTERVAL: u64 = 61;

/// The entry that `component` must record for a message that arrives at `now`; `None` if its group has no inbox. Fails if
/// the handler must not get the message.
pub fn inbox_entry(
    desired: &DesiredState,
    component: &ComponentId,
    arrival: &Arrival,
    scope: &IdScope,
    now: UnixMillis,
) -> Result<Option<InboxEntry>, CallError> {
    let Arrival { group, stamp, is_row, formerly, log } = arrival;
    let Stamp { id, floor, deadline, is_again } = stamp;
    // The routes learn of a new version at another moment. Until both agree, the group's inbox is unknown.
    if !declares(desired, group) {
        let message = format!("the version of its app on this node has no group `{group}`");
        return Err(CallError::new(ErrorKind::Unreachable, message));
    }

    let inbox = inbox_of(desired, component, group);
    let name = inbox.as_ref().map(inbox_name);
    // Without an inbox, a question would reach the handler as an empty message.
    let is_unanswerable = arrival.is_question() && name.is_none();
    if is_unanswerable || log.as_ref().is_some_and(|log| log.inbox != name) {
        let why = Reason::OtherInbox.with(name.unwrap_or_default());
        return Err(CallError::new(ErrorKind::Overloaded, why));
    }

    let is_late = deadline.is_some_and(|deadline| deadline < now);
    let Some(StoreInstance { store, .. }) = inbox else {
        let late = || CallError::new(ErrorKind::Deadline, Reason::Late.to_string());
        return if is_late { Err(late()) } else { Ok(None) };
    };
    let mut links = sql_links(desired, component).into_iter().flat_map(Import::targets);
    let link = links.find(|link| link.to == store).ok_or_else(|| {
        let message = format!(
            "`{component}` has no link to its inbox `{store}`: see `wattle app link ls`, and restore \
             the link or remove `inbox`"
        );
        CallError::new(ErrorKind::NotLinked, message)
    })?;

    // A floor counts only within its epoch.
    let first = *Epoch::of(id.sequence).sequences().start();
    let as_floor = |sequence: u64| {
        let is_valid = (first..=id.sequence).contains(&sequence);
        if is_valid { number(sequence - first) } else { 0 }
    };
    // A row below the floor may come again, for as long as its log retains it.
    let never_again = log.as_ref().map(|log| log.retained_from).or((!is_row).then_some(*floor));
    let never_again = never_again.filter(|_| id.sequence.is_multiple_of(FORGET_INTERVAL));
    let asked = log.as_ref().and_then(|log| log.question.as_ref());
    let after: Vec<MessageId> = log.iter().flat_map(|log| log.after.iter()).collect();
    let named = if asked.is_some() { after.as_slice() } else { std::slice::from_ref(id) };
    let bookmark = log.as_ref().and_then(|log| log.bookmark);
    let key = |group: &Group, id| inbox_key(group, id, outboxes_of(id, formerly, scope));

    let subscriptions = desired.app(&component.app).into_iter().flat_map(|app| &app.subscriptions);
    let declared = subscriptions.map(|it| {
        (Group::new(group.app.clone(), it.group.clone()).to_string(), it.component.to_string())
    });
    Ok(Some(InboxEntry {
        database: link.name.to_string(),
        key: asked.is_none().then(|| key(group, *id)),
        group: group.declared().to_string(),
        declared: declared.collect(),
        is_first_try: *is_row && !is_again && log.as_ref().is_none_or(|log| !log.is_again),
        floor: as_floor(*floor),
        forget_below: never_again.map(as_floor).filter(|below| *below > 0),
        after: after.iter().map(|earlier| key(asked.unwrap_or(group), *earlier)).collect(),
        formerly: formerly
            .groups
            .iter()
            .flat_map(|former| named.iter().map(move |id| key(former, *id)))
            .collect(),
        bookmark: bookmark.map(|bookmark| key(asked.unwrap_or(group), bookmark)),
        confined_to: scope.outboxes.iter().filter(|_| scope.is_confined).copied().collect(),
        is_late,
    }))
}

/// The name by which senders tell one inbox from another. They store it.
pub(super) fn inbox_name(StoreInstance { store, site }: &StoreInstance) -> String {
    site.as_ref().map_or_else(|| store.to_string(), |site| format!("{store} {site}"))
}

/// Whether the version that applies on this node has `group`, as a subscription or as an outlet.
fn declares(desired: &DesiredState, group: &Group) -> bool {
    desired.app(&group.app).is_some_and(|app| {
        app.subscriptions.iter().any(|subscription| subscription.group == group.name)
            || app.outlets().any(|(name, _)| name == group.name)
    })
}

/// The store that is the inbox of `group` on this node.
pub(super) fn inbox_of(
    desired: &DesiredState,
    component: &ComponentId,
    group: &Group,
) -> Option<StoreInstance> {
    let subscriptions = desired.app(&component.app)?.subscriptions.iter();
    let mut of_group = subscriptions.filter(|subscription| subscription.group == group.name);
    let name = of_group.find_map(|subscription| subscription.inbox.clone())?;
    let store = ComponentId::new(component.app.clone(), name);
    let per = match desired.target(&store) {
        Ok(Target::Provider(spec)) => spec.per.as_deref(),
        _ => None,
    };
    let at_site = StoreInstance::of(store.clone(), per, desired.labels());
    Some(at_site.unwrap_or(StoreInstance { store, site: None }))
}

/// The outboxes under which an inbox may have `id`. A lookup changes nothing for other senders, so the log's word is enough.
fn outboxes_of(id: MessageId, claimed: &Formers, scope: &IdScope) -> BTreeSet<OutboxTag> {
    if IdOwner::of(id.publisher).is_some() {
        return BTreeSet::new();
    }

    let present = scope.outboxes.iter().copied().chain(claimed.outbox);
    present.chain(claimed.inherited.outboxes_of(id)).collect()
}

fn inbox_key(group: &Group, id: MessageId, outboxes: BTreeSet<OutboxTag>) -> InboxKey {
    let first = *Epoch::of(id.sequence).sequences().start();
    InboxKey {
        stream: format!("{group} {} {first}", id.publisher),
        sequence: number(id.sequence - first),
        outboxes,
    }
}

fn number(sequence: u64) -> i64 {
    i64::try_from(sequence).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use wattle_contracts::id::NodeId;
    use wattle_contracts::message::FromLog;
    use wattle_contracts::record::{App, SubscriptionSpec};

    use super::*;
    use crate::routing::fixture;

    #[test]
    fn an_id_with_an_owner_is_looked_up_under_no_outbox() {
        let shop = OutboxTag::new("chain/shop", "north");
        let claimed = Formers { outbox: Some(shop), ..Formers::default() };
        let outboxes = |publisher| {
            outboxes_of(MessageId { publisher, sequence: 1 }, &claimed, &IdScope::default())
        };

        assert!(outboxes(IdOwner::Store(shop).publisher([1; 32])).is_empty());
        assert!(outboxes(NodeId::from_bytes([1; 32])).contains(&shop));
    }

    #[test]
    fn a_group_of_another_version_is_not_taken_for_one_without_an_inbox() {
        let component: ComponentId = "chain/office".parse().unwrap();
        let mut app = App::new(component.app.clone());
        app.subscriptions.push(SubscriptionSpec {
            component: component.name.clone(),
            subjects: vec!["sales.>".parse().unwrap()],
            group: "books".parse().unwrap(),
            provider: None,
            inbox: None,
            retries: Default::default(),
        });
        let desired = fixture::desired(app);
        let entry = |group: &str, log: Option<FromLog>| {
            let id = MessageId { publisher: NodeId::from_bytes([1; 32]), sequence: 1 };
            let stamp = Stamp { id, floor: 0, deadline: None, is_again: false };
            let arrival = Arrival {
                group: group.parse().unwrap(),
                stamp,
                is_row: true,
                formerly: Default::default(),
                log,
            };
            inbox_entry(&desired, &component, &arrival, &IdScope::default(), UnixMillis(0))
                .map_err(|error| error.kind)
        };

        assert_eq!(entry("chain/books", None), Ok(None));
        // A log that knows the inbox must not be told that there is none.
        let knowing = FromLog { inbox: Some("chain/books".into()), ..FromLog::default() };
        for log in [None, Some(FromLog::default()), Some(knowing)] {
            assert_eq!(entry("chain/ledger", log), Err(ErrorKind::Unreachable));
        }
    }
}
