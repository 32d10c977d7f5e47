//! The record that gives a store a new home.

use wattle_contracts::id::{ComponentId, LabelCondition as _, Labels, NodeId};
use wattle_contracts::record::{ProviderSpec, RecordKey, StoreInstance, StoreSite};
use wattle_mesh_core::desired_state::{DesiredState, Target};
use wattle_mesh_core::homes::{HomeState, HomeWait};
use wattle_mesh_core::routing::carries;
use wattle_mesh_net::NodeView;
use wattle_node_api::{Base64Wire, HOME_IS_GONE, MovePlan, with_home};
use wattle_node_base::change_error::ChangeError;
use wattle_node_stores::admin::{check_moves, keeps_date};

use super::{Deployer, Signer};

impl Deployer {
    /// Checks that a store can move, and drafts the record that makes `to` its home. A replicated store needs none.
    pub(crate) async fn plan_move(
        &self,
        signer: &Signer,
        store: &ComponentId,
        to: NodeId,
    ) -> Result<MovePlan, ChangeError> {
        let unknown = |why: String| ChangeError::Unknown(why);
        self.state.await_versions(&[to]).await;
        let desired = self.refresher.fresh_desired_state();
        let spec = match desired.target(store) {
            Ok(Target::Provider(spec)) if spec.kind.is_stateful() => spec,
            Ok(_) => return Err(unknown(format!("`{store}` is not a store"))),
            Err(error) => return Err(unknown(error.message)),
        };
        let view = self.state.view().map_err(|error| ChangeError::Node(error.message))?;
        let key = RecordKey::App(store.app.clone());
        let record = self.state.mesh().and_then(|mesh| mesh.records().get(&key).cloned());
        let denial = || unknown(format!("no store `{store}` is declared"));
        let record = record.ok_or_else(denial)?;
        let app = Base64Wire::of(&record).map_err(|error| ChangeError::Node(error.to_string()))?;
        if spec.replication.is_some() {
            let planned = self.stores.plan_group_move(store, to).await;
            let (StoreInstance { site, .. }, home) =
                planned.map_err(|error| unknown(format!("{error:#}")))?;
            return Ok(MovePlan { home, notes: Vec::new(), app, site, keeps_date: false });
        }

        // The desired state has only the labels of this node's site.
        let declared = record.app().and_then(|app| app.providers.get(&store.name));
        let elected = declared.filter(|declared| declared.is_elected());
        let (home, site) = match elected {
            Some(declared) => {
                elected_home(&desired, store, declared, view.node(to)).map_err(unknown)?
            }
            None => (spec.node.ok_or_else(|| unknown(format!("`{store}` has no home")))?, None),
        };
        let spec = elected.unwrap_or(spec);
        if self.state.is_gone(home) {
            return Err(unknown(format!("`{store}` can't move: {HOME_IS_GONE}")));
        }
        if home == to {
            return Err(unknown(format!("`{store}` is on node {} already", to.short())));
        }
        let mesh = self.state.mesh_started().map_err(|error| ChangeError::Node(error.message))?;
        mesh.await_versions(&[home]).await;
        let view = mesh.view();
        for (id, what) in [(home, "its home"), (to, "the new home")] {
            check_moves(mesh, view.node(id), !spec.kind.is_key_value()).map_err(|why| {
                unknown(format!("`{store}` can't move: {what}, node {}, {why}", id.short()))
            })?;
        }
        let labels = view.node(to).map(|node| &node.about.labels);
        let carries = |wanted: &Labels| labels.is_some_and(|labels| carries(labels, wanted));
        if !labels.is_some_and(|labels| spec.on.matches(labels)) {
            return Err(unknown(lacks_labels(store, spec, to)));
        }
        let links = desired.links().iter().filter(|(_, _, target)| target.to == *store);
        let links = links.filter(|(_, _, target)| !carries(&target.options.require));
        let notes = links.map(|(from, _, target)| {
            let wanted = written(&target.options.require);
            format!("the link from `{from}` asks for {wanted}, which the new home does not carry")
        });
        let notes = notes.collect();
        if signer.is_operator() && elected.is_none() {
            self.change(signer, key, with_home(&record, store, to, false).ok_or_else(denial)?)
                .await?;
        }
        let keeps_date = keeps_date(mesh);
        Ok(MovePlan { home, notes, app, site, keeps_date })
    }
}

/// The only home of the elected `store` at the site of the node `to`, and that site.
fn elected_home(
    desired: &DesiredState,
    store: &ComponentId,
    spec: &ProviderSpec,
    to: Option<&NodeView>,
) -> Result<(NodeId, Option<StoreSite>), String> {
    let to = to.ok_or_else(|| format!("`{store}` can't move: the new home is not known here"))?;
    if !spec.on.matches(&to.about.labels) {
        return Err(lacks_labels(store, spec, to.id));
    }
    let per = spec.per.as_deref();
    let instance = StoreInstance::of(store.clone(), per, &to.about.labels).ok_or_else(|| {
        let (node, label) = (to.id.short(), per.unwrap_or_default());
        format!("`{store}` moves only within a site, and node {node} lacks the label `{label}`")
    })?;
    match desired.homes().state(&instance, &spec.on) {
        HomeState::Home(home) | HomeState::Waiting(HomeWait::Relabelled(home)) => {
            match desired.homes().held_by(to.id, store).filter(|held| **held != instance) {
                Some(held) => Err(format!(
                    "{instance} can't move to node {}, which has the data of {held}: restore that node's label, or \
                     first move that data to a node of its site",
                    to.id.short()
                )),
                None => Ok((home, instance.site)),
            }
        }
        state => Err(state.problem(&instance).unwrap_or_default()),
    }
}

fn lacks_labels(store: &ComponentId, spec: &ProviderSpec, node: NodeId) -> String {
    format!(
        "node {} does not carry the labels that `{store}` asks for, {:#}; change them in the app first",
        node.short(),
        spec.on
    )
}

fn written(labels: &Labels) -> String {
    labels.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(",")
}
