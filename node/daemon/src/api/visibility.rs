//! Keeps error text from viewers, and from the deployers of other apps.
//!
//! The error of a component or a backend may contain anything, as a log line does. Such callers see that something
//! failed, but not why. Every reply that a viewer may request and that has error text passes through here.

use wattle_contracts::record::{RecordKey, RestoreState, Right};
use wattle_node_api::{
    AppInfo, DeclaredStore, HistoryReply, NodesReply, OutboxGroup, ParkedInfo, Status,
};

use super::caller::Caller;

/// The replacement of error text in fields that must have a value.
const HIDDEN: &str = "failed (this token may not see the reason)";

fn hide(text: &mut String) {
    *text = HIDDEN.into();
}

impl Caller {
    /// Removes the error text of an app that the caller does not deploy.
    pub(super) fn filter_app(&self, app: &mut AppInfo) {
        if self.covers(&app.name) {
            return;
        }
        for component in &mut app.components {
            component.calls.values_mut().for_each(|stats| stats.last_failure = None);
            component.failing.values_mut().for_each(hide);
            if let Some(Status::Failed(why)) = &mut component.here {
                hide(why);
            }
        }
        app.providers.iter_mut().flat_map(|provider| provider.failing.values_mut()).for_each(hide);
        let sites = app.health.iter_mut().flat_map(|health| &mut health.sites);
        sites.flat_map(|site| &mut site.notes).flat_map(|note| &mut note.error).for_each(hide);
        let runs = app.timers.iter_mut().filter_map(|timer| timer.last.as_mut());
        runs.for_each(|run| run.failure = None);
    }

    pub(super) fn filter_store(&self, store: &mut DeclaredStore) {
        let members = store.replication.iter_mut().flat_map(|set| &mut set.members);
        let errors = members.filter(|_| !self.covers(&store.instance.store.app));
        for error in errors.flat_map(|member| &mut member.problem) {
            store.problem = store.problem.take().map(|text| text.replace(&*error, HIDDEN));
            hide(error);
        }
    }

    pub(super) fn filter_outbox(&self, mut group: OutboxGroup) -> OutboxGroup {
        if !self.covers(&group.group.app) {
            group.problem.iter_mut().for_each(hide);
        }
        group
    }

    pub(super) fn filter_parked(&self, mut message: ParkedInfo) -> ParkedInfo {
        if !self.has_role(|role| role.operates(&message.group.app)) {
            hide(&mut message.why);
        }
        message
    }

    pub(super) fn filter_nodes(&self, mut reply: NodesReply) -> NodesReply {
        if self.is_viewer() {
            reply.refused_by.iter_mut().for_each(|refusal| hide(&mut refusal.reason));
            reply.failed_dials.iter_mut().for_each(|dial| hide(&mut dial.reason));
        }
        reply
    }

    /// Removes the bodies of the records that nodes write about themselves: they have the failures of timers and
    /// updates, of any app.
    pub(super) fn filter_history(&self, key: &RecordKey, mut reply: HistoryReply) -> HistoryReply {
        let is_by_node = matches!(key, RecordKey::Other(key) if key.right == Right::Member);
        if is_by_node && !self.covers_all() {
            let changes =
                reply.current.iter_mut().chain(&mut reply.lost).chain(&mut reply.held_back);
            changes.for_each(|change| change.body = None);
        }
        let foreign =
            reply.restore_reports.iter_mut().filter(|one| !self.covers(&one.instance.store.app));
        for report in foreign {
            report.warnings = None;
            for state in report.states.values_mut() {
                match state {
                    RestoreState::Unconfirmed(preview) => preview.discards = vec![HIDDEN.into()],
                    RestoreState::Failed(why)
                    | RestoreState::NotKept(why)
                    | RestoreState::Unstartable(why) => hide(why),
                    _ => {}
                }
            }
        }
        reply
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use wattle_contracts::id::{NodeId, OperatorKey};
    use wattle_contracts::record::UpdateVerdicts;
    use wattle_mesh_core::rights::Role;

    use super::*;

    #[test]
    fn only_the_deployers_of_an_app_read_why_its_messages_wait() {
        let problem = |role: Role| {
            let group = json!({
                "group": "shop/books", "waiting": 1, "bytes": 1, "parked": 0, "expired": 0, "problem": "card 4111",
            });
            let caller = Caller::Operator { key: OperatorKey::from_bytes([2; 32]), role };
            caller.filter_outbox(serde_json::from_value(group).unwrap()).problem.unwrap()
        };
        let deployer = |app: &str| Role::Deployer([app.parse().unwrap()].into());
        assert_eq!(problem(deployer("shop")), "card 4111");
        assert_eq!([Role::Viewer, deployer("bank")].map(problem), [HIDDEN; 2]);
    }

    #[test]
    fn only_admins_read_the_records_with_the_failures_of_all_apps() {
        let node = NodeId::from_bytes([1; 32]);
        let (verdicts, _) = UpdateVerdicts::default().to_record(node);
        let has_body = |role: Role, key: &RecordKey| {
            let change = json!({ "at_millis": 0, "counter": 0, "writer": node, "by": "", "is_delete": false, "body": 1 });
            let reply = json!({ "key": "", "current": change, "lost": [change], "held_back": [] });
            let caller = Caller::Operator { key: OperatorKey::from_bytes([2; 32]), role };
            let reply = caller.filter_history(key, serde_json::from_value(reply).unwrap());
            reply.current.iter().chain(&reply.lost).any(|change| change.body.is_some())
        };
        assert!(has_body(Role::Admin, &verdicts));
        assert!(!has_body(Role::Viewer, &verdicts));
        assert!(!has_body(Role::Deployer(["shop".parse().unwrap()].into()), &verdicts));
        assert!(has_body(Role::Viewer, &"app/shop".parse().unwrap()));
    }
}
