//! The inboxes that the manifests declare.
//!
//! A log learns an inbox from its subscriber. The manifest counts only for a message that has arrived without an envelope, as
//! at a node of 0.3 or in a bundle: the log then checks that inbox as soon as it can be asked.

use std::collections::BTreeMap;

use wattle_contracts::id::{ComponentId, LocalName};
use wattle_contracts::message::Group;
use wattle_contracts::record::{App, StoreInstance};

use super::store::Row;
use super::{Log, LogContext, versions};
use crate::outbox::inbox_entry::inbox_name;

/// The last declared inbox of each group that has one, with the `per` of its store.
#[derive(Debug, Default)]
pub(super) struct DeclaredInboxes(BTreeMap<Group, (ComponentId, Option<String>)>);

impl DeclaredInboxes {
    pub(super) fn has(&self, queue: &Group) -> bool {
        self.0.contains_key(&queue.declared())
    }

    /// The name of the inbox of `queue`, unless that depends on the node that runs its subscriber.
    pub(super) fn name(&self, queue: &Group) -> Option<String> {
        let (store, per) = self.0.get(&queue.declared())?;
        let labels = queue.site.iter().map(|site| (site.label().into(), site.value().into()));
        StoreInstance::of(store.clone(), per.as_deref(), &labels.collect()).as_ref().map(inbox_name)
    }

    pub(super) fn update(&mut self, cx: LogContext<'_>) {
        for app in cx.desired.apps() {
            for name in app.subscriptions.iter().map(|subscription| &subscription.group) {
                // During an update, a node may run a version without the inbox.
                let mut all = versions(cx.desired, &app.name).filter_map(|it| inbox_in(it, name));
                let inbox = all.next().flatten().filter(|first| all.all(|it| it == Some(first)));

                let group = Group::new(app.name.clone(), name.clone());
                let per = inbox.and_then(|inbox| app.providers.get(inbox)?.per.clone());
                match inbox.map(|inbox| ComponentId::new(app.name.clone(), inbox.clone())) {
                    Some(store) => self.0.insert(group, (store, per)),
                    None => self.0.remove(&group),
                };
            }
        }
    }
}

/// The inbox of `group`, if `app` has such a group.
fn inbox_in<'a>(app: &'a App, group: &LocalName) -> Option<Option<&'a LocalName>> {
    let own = app.subscriptions.iter().filter(|subscription| subscription.group == *group);
    own.map(|subscription| subscription.inbox.as_ref()).max()
}

/// The store in the name of an inbox.
fn store_of(inbox: &str) -> &str {
    inbox.split_once(' ').map_or(inbox, |(store, _)| store)
}

impl Log {
    /// The name of the inbox that records the messages of `queue`, unless its subscriber has named another store.
    pub(super) fn declared_inbox(&self, queue: &Group) -> Option<String> {
        let store = self.inboxes.0.get(&queue.declared())?.0.to_string();
        match self.subscribers.get(queue).and_then(|one| one.position.inbox.as_ref()) {
            Some(named) => (store_of(named) == store).then(|| named.clone()),
            // A site may stay on an earlier version for long.
            None => queue.site.is_none().then_some(store),
        }
    }

    /// Whether another present group may record `row` in the inbox of `queue`. Once that group is removed, a restored inbox could
    /// take it for a former name.
    pub(super) fn may_share_inbox(&self, row: &Row, queue: &Group) -> bool {
        let declared = |queue: &Group| Some(self.inboxes.0.get(&queue.declared())?.0.to_string());
        let named = self.subscribers.get(queue).and_then(|one| one.position.inbox.as_deref());
        let Some(own) = declared(queue).or(named.map(|inbox| store_of(inbox).into())) else {
            return false;
        };
        row.progress.iter().any(|(other, progress)| {
            other.app == queue.app
                && other.name != queue.name
                && (declared(other).as_ref() == Some(&own) || store_of(&progress.note) == own)
                && self.history.is_current(&other.declared())
                && !self.history.never_beside(&queue.declared()).contains(&other.declared())
        })
    }

    /// Whether an inbox has recorded all that `queue` has handled of the copies on this node. Those of 0.3 may be older than it.
    pub(super) fn knows_inbox(&self, queue: &Group) -> bool {
        self.subscribers.get(queue).is_some_and(|one| one.position.inbox.is_some())
            || (self.has_run_before && self.declared_inbox(queue).is_some())
    }
}
