//! The record that gives a store a new home.

use wattle_contracts::id::{ComponentId, LabelCondition as _, Labels, NodeId};
use wattle_contracts::record::RecordKey;
use wattle_mesh_core::desired_state::Target;
use wattle_mesh_core::routing::carries;
use wattle_node_api::{Base64Wire, HOME_IS_GONE, MovePlan, with_home};

use super::Deployer;
use super::drafts::is_drafting;
use crate::apps::ChangeError;
use crate::stores::{check_takes_part, no_move};

impl Deployer {
    /// Checks that a store can move, and drafts the record that makes `to` its home.
    pub(crate) async fn plan_move(
        &self,
        store: &ComponentId,
        to: NodeId,
    ) -> Result<MovePlan, ChangeError> {
        let unknown = |why: String| ChangeError::Unknown(why);
        let desired = self.refresher.fresh_desired_state();
        let spec = match desired.target(store) {
            Ok(Target::Provider(spec)) if spec.kind.is_stateful() => spec,
            Ok(_) => return Err(unknown(format!("`{store}` is not a store"))),
            Err(error) => return Err(unknown(error.message)),
        };
        if spec.node.is_some_and(|home| self.state.is_gone(home)) {
            return Err(unknown(format!("`{store}` can't move: {HOME_IS_GONE}")));
        }
        if !spec.kind.is_key_value() {
            return Err(unknown(no_move(store)));
        }
        let home = spec.node.ok_or_else(|| unknown(format!("`{store}` has no home")))?;
        if home == to {
            return Err(unknown(format!("`{store}` is on node {} already", to.short())));
        }
        let view = self.state.view().map_err(|error| ChangeError::Node(error.message))?;
        for (id, what) in [(home, "its home"), (to, "the new home")] {
            let node = view.node(id);
            check_takes_part(node).map_err(|why| {
                unknown(format!("`{store}` can't move: {what}, node {}, {why}", id.short()))
            })?;
        }
        let labels = view.node(to).map(|node| &node.about.labels);
        let carries = |wanted: &Labels| labels.is_some_and(|labels| carries(labels, wanted));
        if !labels.is_some_and(|labels| spec.on.matches(labels)) {
            let why = format!(
                "node {} does not carry the labels that `{store}` asks for, {:#}; change them in the app first",
                to.short(),
                spec.on
            );
            return Err(unknown(why));
        }
        let links = desired.links().iter().filter(|(_, _, target)| target.to == *store);
        let links = links.filter(|(_, _, target)| !carries(&target.options.require));
        let notes = links.map(|(from, _, target)| {
            let wanted = written(&target.options.require);
            format!("the link from `{from}` asks for {wanted}, which the new home does not carry")
        });
        let notes = notes.collect();
        let key = RecordKey::App(store.app.clone());
        let record = self.state.mesh().and_then(|mesh| mesh.records().get(&key).cloned());
        let denial = || unknown(format!("no store `{store}` is declared"));
        let record = record.ok_or_else(denial)?;
        let body = with_home(&record, store, to).ok_or_else(denial)?;
        if is_drafting() {
            self.change(key, body).await?;
        }
        let app = Base64Wire::of(&record).map_err(|error| ChangeError::Node(error.to_string()))?;
        Ok(MovePlan { home, notes, app })
    }
}

fn written(labels: &Labels) -> String {
    labels.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(",")
}
