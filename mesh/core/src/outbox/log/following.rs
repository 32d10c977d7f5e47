//! Keeps the [`history`](super::history) of a log in step with the declared subscriptions.

use std::collections::BTreeSet;

use wattle_contracts::id::SubjectPattern;
use wattle_contracts::record::ProviderKind;

use super::{Log, LogContext, RESULT_DELAY, Routes, versions};

impl Log {
    /// Records the subscriptions to subjects that may be published into this log. Returns whether they have changed.
    pub(super) fn follow_subscriptions(&mut self, cx: LogContext<'_>) -> bool {
        if self.is_on_node() {
            return self.follow_declared(cx.routes);
        }

        let store = &self.name.store;
        let providers = versions(cx.desired, &store.app).flat_map(|app| app.providers.values());
        let own = providers.filter(|spec| spec.outbox.as_ref() == Some(&store.name));
        let published = own.flat_map(|spec| match &spec.kind {
            ProviderKind::Messaging { subjects } => subjects.as_slice(),
            _ => &[],
        });
        self.follow(Some(&published.cloned().collect::<Vec<_>>()), cx.routes)
    }

    /// The same for a log on the node. The rows of a broker, or of a provider that is gone, may have any subject.
    pub(super) fn follow_declared(&mut self, routes: &dyn Routes) -> bool {
        let subjects = routes.router().subscriptions.subjects_of(&self.name.store);
        self.follow(subjects.filter(|subjects| !subjects.is_empty()), routes)
    }

    fn follow(&mut self, published: Option<&[SubjectPattern]>, routes: &dyn Routes) -> bool {
        let first_tokens: BTreeSet<_> = match published {
            Some(patterns) => patterns.iter().map(SubjectPattern::first_token).collect(),
            None => [None].into(),
        };
        let subscriptions = routes.router().subscriptions;
        let store = self.name.store.clone();
        let subscribed = subscriptions.in_mesh().filter(|(_, pattern)| {
            let token = pattern.first_token();
            token.is_none() || first_tokens.contains(&token) || first_tokens.contains(&None)
        });
        let is_changed =
            self.history.update(subscribed.chain(subscriptions.at_broker(&store)).collect());
        if self.history.update_components(|group| subscriptions.component(group)) || is_changed {
            self.has_new_history = true;
            self.write_within(RESULT_DELAY);
        }
        if is_changed {
            self.reading.read_again_after(0);
            self.plan_reclaim();
            self.follow_formers();
        }
        is_changed
    }
}
