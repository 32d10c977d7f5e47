//! The call counters of components, summed over all nodes that run them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wattle_contracts::id::{ComponentId, NodeId};
use wattle_node_api::{
    AppInfo, AppsReply, CallStatsView, ClientError, ComponentCalls, ComponentInfo, LastFailure,
    Names,
};

use super::output::{rfc3339, shown};
use super::questions::{Asker, Gathered};

/// Timeout for the nodes' responses.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Adds the call counters of the other nodes in range that run these apps. Returns the nodes that did not respond, with
/// the reasons.
pub(super) async fn gather(
    asker: &Asker,
    reply: &mut AppsReply,
) -> Result<BTreeMap<NodeId, String>, ClientError> {
    let mut questions = Vec::new();
    for app in reply.apps.iter().filter(|app| app.may_ask) {
        let Some(about) = app.components.first() else { continue };
        for node in not_reported(app).into_iter().filter(|node| asker.is_in_range(*node)) {
            questions.push(asker.question(node, &about.id, "calls", &())?);
        }
    }
    let Gathered { lines, failed, .. } =
        asker.gather::<ComponentCalls>(questions, ANSWER_TIMEOUT).await;
    let reported = lines.into_iter().map(|(node, calls)| ((calls.component, node), calls.stats));
    let mut reported: BTreeMap<(ComponentId, NodeId), CallStatsView> = reported.collect();
    for component in reply.apps.iter_mut().flat_map(|app| &mut app.components) {
        for node in &component.running {
            let stats = reported.remove(&(component.id.clone(), *node));
            component.calls.extend(stats.map(|stats| (*node, stats)));
        }
    }
    Ok(failed)
}

/// Says on standard error if the counters of these apps leave out other cells.
pub(super) fn name_out_of_range(asker: &Asker, reply: &AppsReply) {
    if reply.apps.iter().flat_map(not_reported).any(|node| !asker.is_in_range(node)) {
        eprintln!(
            "calls are counted at this site only; for another: wattle status APP --cell NAME"
        );
    }
}

/// The nodes that run a component of `app` and have not reported their call counters.
fn not_reported(app: &AppInfo) -> BTreeSet<NodeId> {
    let of = |component: &ComponentInfo| {
        let nodes = component.running.iter().copied();
        nodes.filter(|node| !component.calls.contains_key(node)).collect::<Vec<_>>()
    };
    app.components.iter().flat_map(of).collect()
}

/// The calls of one component, on all nodes that have reported them.
pub(super) struct Total<'a> {
    pub(super) calls: u64,
    pub(super) failures: u64,
    last_failure: Option<(NodeId, &'a LastFailure)>,
}

impl<'a> Total<'a> {
    pub(super) fn of(component: &'a ComponentInfo) -> Self {
        let sum =
            |count: fn(&CallStatsView) -> u64| -> u64 { component.calls.values().map(count).sum() };
        let failures = component
            .calls
            .iter()
            .filter_map(|(node, stats)| Some((*node, stats.last_failure.as_ref()?)));
        Self {
            calls: sum(|stats| stats.calls),
            failures: sum(|stats| stats.failures),
            last_failure: failures.max_by_key(|(_, failure)| failure.at),
        }
    }

    /// The last failure, for an operator.
    pub(super) fn last_failure(&self, names: &Names) -> Option<String> {
        let (node, failure) = self.last_failure?;
        Some(format!("{} on {}: {}", rfc3339(failure.at), names.short(node), shown(&failure.why)))
    }
}

/// Notes for the operator who declared `app`, one for each component whose calls fail.
pub(super) fn failing(app: &AppInfo, names: &Names) -> Vec<String> {
    let note = |id: &ComponentId, total: &Total<'_>| {
        let last = total.last_failure(names).map(|last| format!(", the last one at {last}"));
        let (failures, calls) = (total.failures, total.calls);
        format!("calls of {id} fail: {failures} of {calls}{}", last.unwrap_or_default())
    };
    let totals = app.components.iter().map(|component| (&component.id, Total::of(component)));
    totals.filter(|(_, total)| total.failures > 0).map(|(id, total)| note(id, &total)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_failure_of_all_nodes_is_shown() {
        let stats = |failures, at| CallStatsView {
            calls: 5,
            failures,
            last_failure: Some(LastFailure { at, why: format!("trap {at}") }),
            since: None,
        };
        let text = serde_json::json!({
            "id": "shop/basket",
            "digest": format!("sha256:{}", "0".repeat(64)),
            "publisher": wattle_contracts::id::PublisherKey::from_bytes([1; 32]),
            "replicas": 2, "on": {}, "placed": [], "running": [], "failing": {},
        });
        let mut component: ComponentInfo = serde_json::from_value(text).unwrap();
        component.calls.insert(NodeId::from_bytes([1; 32]), stats(1, 7000));
        component.calls.insert(NodeId::from_bytes([2; 32]), stats(2, 5000));
        let total = Total::of(&component);
        assert_eq!((total.calls, total.failures), (10, 3));
        assert!(total.last_failure(&Names::default()).unwrap().ends_with("trap 7000"));
    }
}
