//! The reports on an undeclared store by nodes that have no say in it, in a hardened mesh.
//!
//! Believing one could hand the store to a thief, so a plan leaves them out. Ignoring one could start the store empty, so a
//! plan that knows of no other data is refused.

use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::manifest::ManifestProvider;
use wattle_contracts::record::{ProviderSpec, StoreInstance};
use wattle_mesh_core::desired_state::DesiredState;
use wattle_mesh_core::homes::{DataReport, HomeDirectory};

use super::Deployer;
use super::stores::StoreChangeError;

impl Deployer {
    /// The claims to `store` that count once it is declared as `wanted`, or that counted under its `last`, other `per`.
    pub(super) fn believed_homes(
        &self,
        desired: &DesiredState,
        store: &ComponentId,
        (last, wanted): (Option<&ProviderSpec>, &ManifestProvider),
        is_elected: bool,
    ) -> HomeDirectory {
        let rights = self.state.mesh().map(|mesh| mesh.rights());
        desired.homes().believing(store, |node, instance| {
            let Some(rights) = rights.as_ref().filter(|it| it.is_confined(node)) else {
                return true;
            };
            let per = instance.site.as_ref().map(|site| &site.label);
            let last = last.filter(|spec| spec.per.as_ref() == per);
            let on =
                if per == wanted.per.as_ref() { Some(&wanted.on) } else { last.map(|it| &it.on) };

            // The directory has checked the claims to a site's store, and to a declared one.
            let is_checked = per.is_some() || (is_elected && last.is_some());
            on.is_some_and(|on| is_checked || rights.will_have_say(node, on))
        })
    }

    /// Refuses if only claims that are not `believed` tell of data of `store`.
    pub(super) async fn check_ignored_claims(
        &self,
        desired: &DesiredState,
        store: &ComponentId,
        believed: &HomeDirectory,
    ) -> Result<(), StoreChangeError> {
        let Some((_, report)) = desired.homes().reports(store).next() else { return Ok(()) };
        let is_claimed = believed.reports(store).next().is_some();
        if is_claimed || matches!(self.stores.find_home(store, None).await, Ok(Some(_))) {
            return Ok(());
        }
        Err(self.unverified(store, report))
    }

    /// Whether a node with a say has recorded a lineage of the shared store `instance`. Refuses if only other members have.
    pub(super) fn has_believed_lineage(
        &self,
        instance: &StoreInstance,
        wanted: &ManifestProvider,
    ) -> Result<bool, StoreChangeError> {
        let Some(rights) = self.state.mesh().map(|mesh| mesh.rights()) else { return Ok(true) };
        let desired = self.state.desired();
        let epochs = self.state.epochs();
        let lineages = epochs.of(instance, desired.deletions()).lineages();
        let writers: Vec<NodeId> = lineages.map(|(node, _)| rights.present(node)).collect();
        if writers.iter().any(|node| rights.will_have_say(*node, &wanted.on)) {
            return Ok(true);
        }

        match writers.into_iter().find(|node| !self.state.is_gone(*node)) {
            Some(node) => Err(self.unverified(&instance.store, DataReport::own(node))),
            None => Ok(false),
        }
    }

    /// The refusal that leaves `report` to the operator.
    pub(super) fn unverified(&self, store: &ComponentId, report: DataReport) -> StoreChangeError {
        StoreChangeError::UnverifiedData {
            store: store.clone(),
            reporter: report.reporter,
            name: self.name_of(report.reporter),
            holder: self.name_of(report.holder),
        }
    }
}
