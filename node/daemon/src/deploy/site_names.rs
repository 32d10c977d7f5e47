//! Refuses a declaration that selects a site by its name. Labels have the id, so it would select no node, and stop what runs.

use wattle_contracts::id::{CellName, LabelSelector};
use wattle_contracts::record::{App, ProviderSpec, UpdatePolicy};
use wattle_node_api::ApplyRequest;

use super::{ApplyError, Deployer};

impl Deployer {
    /// Checks each value of the label `cell` in the declaration.
    pub(super) fn check_site_ids(
        &self,
        app: &App,
        policy: &UpdatePolicy,
        request: &ApplyRequest,
    ) -> Result<(), ApplyError> {
        let Some(mesh) = self.state.mesh() else { return Ok(()) };
        let names = mesh.roster().names();

        let selectors = [&policy.first, &request.only]
            .into_iter()
            .chain(app.components.values().map(|spec| &spec.on))
            .chain(app.http.iter().map(|route| &route.on))
            .chain(app.providers.values().flat_map(provider_selectors));
        for value in selectors.filter_map(|on| on.values(CellName::LABEL)).flatten() {
            if let Some(id) = names.id_meant_by(value) {
                return Err(ApplyError::SiteByName { name: value.clone(), id: id.clone() });
            }
        }
        Ok(())
    }
}

fn provider_selectors(spec: &ProviderSpec) -> impl Iterator<Item = &LabelSelector> {
    let tiebreaker = spec.replication.as_ref().and_then(|it| it.tiebreaker.as_ref());
    let followers = spec.followers.as_deref();
    let copies = followers.and_then(|it| it.copies.as_ref());
    let history = followers.and_then(|it| it.history.as_ref()).map(|history| &history.on);
    [Some(&spec.on), spec.writers.as_ref(), tiebreaker, copies, history].into_iter().flatten()
}
