//! The stores for which a declaration names no home, and changes of `per` that would strand data.

use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::manifest::ManifestProvider;
use wattle_contracts::record::{ProviderSpec, RecordKey, StoreInstance};
use wattle_mesh_core::desired_state::DesiredState;
use wattle_mesh_core::homes::{HomeState, HomeWait};
use wattle_mesh_core::routing::carries;
use wattle_node_api::ApplyRequest;
use wattle_node_base::change_error::Notes;

use super::Deployer;
use super::groups::GroupPlan;
use super::stores::StoreChangeError;

/// The source of a store's home.
pub(super) enum HomeSource {
    /// Its nodes elect it.
    Election,
    /// The app's record names it. The node is its last home, if an election chose that.
    Record(Option<NodeId>),
}

impl Deployer {
    /// Decides whether `store` is elected when it is `wanted` like this, and was `declared` like that.
    pub(super) async fn home_source(
        &self,
        (desired, store): (&DesiredState, &ComponentId),
        (declared, wanted): (Option<&ProviderSpec>, &ManifestProvider),
        group: &GroupPlan,
        request: &ApplyRequest,
        notes: &mut Notes,
    ) -> Result<HomeSource, StoreChangeError> {
        let was_elected = declared
            .is_some_and(|spec| spec.per.is_some() || desired.elected_store(store).is_some());
        // Other sites may run a version with the store while this node is held back.
        let newest = desired.update(&store.app).map(|update| &update.declared.providers);
        let newest = newest.and_then(|all| all.get(&store.name)).filter(|_| declared.is_none());
        let was_elected = was_elected || newest.is_some_and(ProviderSpec::is_elected);

        let last = declared.cloned().or_else(|| self.last_declaration(store));
        let homes = self.believed_homes(desired, store, (last.as_ref(), wanted), was_elected).await;
        if declared.is_none() && !matches!(group, GroupPlan::Continue(Some(_))) {
            self.check_ignored_claims(desired, store, &homes, notes).await?;
        }

        let holders = homes.possible_holders(store);
        let (same, other): (Vec<_>, Vec<_>) = holders
            .partition(|(one, _)| one.site.as_ref().map(|site| &site.label) == wanted.per.as_ref());
        let has_other_per = last.is_some_and(|spec| spec.per != wanted.per);
        if has_other_per || (declared.is_none() && same.is_empty()) {
            let stranded = match other.first() {
                Some((_, node)) => Some(*node),
                None if wanted.per.is_some() && !was_elected => {
                    self.data_of(store, declared, notes).await?
                }
                None => None,
            };
            if let Some(node) = stranded {
                let (store, home) = (store.clone(), self.name_of(node));
                if !request.new_stores && same.is_empty() {
                    let command = request.command();
                    return Err(StoreChangeError::SitesChanged { store, home, command });
                }
                notes.push(format!(
                    "store `{store}` has another `per` now, so its earlier data stays unused, for example on node {home}; \
                     to use the data of a node: wattle store assign {store} --to NODE"
                ));
            }
        }
        if wanted.per.is_some() {
            return Ok(HomeSource::Election);
        }
        if declared.is_some() && !was_elected {
            return Ok(HomeSource::Record(None));
        }
        // Its nodes may have elected a home of which this node knows nothing yet, so the record never names one.
        let instance = StoreInstance { store: store.clone(), site: None };
        Ok(match homes.state(&instance, &wanted.on) {
            HomeState::Waiting(HomeWait::Revoked(home)) => HomeSource::Record(Some(home)),
            HomeState::Waiting(wait) if wait.is_open() && !was_elected && other.is_empty() => {
                HomeSource::Record(None)
            }
            state => {
                // The command waits for an election, and reports it only if it does not end.
                let view = self.state.view().unwrap_or_default();
                let will_end = matches!(&state, HomeState::Waiting(wait) if wait.awaited().is_some())
                    && view.placeable().any(|node| carries(&node.about.labels, &wanted.on));
                notes.extend(state.problem(&instance).filter(|_| !will_end));
                HomeSource::Election
            }
        })
    }

    /// The node that may have data of `store`, whose home the app's record has named.
    pub(super) async fn data_of(
        &self,
        store: &ComponentId,
        declared: Option<&ProviderSpec>,
        notes: &mut Notes,
    ) -> Result<Option<NodeId>, StoreChangeError> {
        let app = RecordKey::App(store.app.clone());
        let Some(mesh) = self.state.mesh().filter(|mesh| mesh.records().get(&app).is_some()) else {
            return Ok(None);
        };

        let home = match declared {
            Some(spec) => spec.node,
            // The last home is then one site's, and its claim tells whether it has data.
            None if self.last_declaration(store).is_some_and(|spec| spec.per.is_some()) => None,
            None => self.last_home(store, None, notes).await?,
        };
        let Some(home) = home.map(|home| mesh.present(home)) else { return Ok(None) };

        let has_data = !self.state.is_gone(home) && self.stores.may_have_data(home, store).await;
        Ok(has_data.then_some(home))
    }
}
