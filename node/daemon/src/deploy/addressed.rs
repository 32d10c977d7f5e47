//! The conditions for writing a record that is addressed to one site.

use wattle_contracts::id::CellName;
use wattle_contracts::record::{RecordBody, RecordKey, Site, SiteRecord as _};
use wattle_contracts::wire::RELEASE_0_4;
use wattle_mesh_core::roster::SiteNames;
use wattle_mesh_net::RecordSnapshot;
use wattle_node_base::change_error::ChangeError;

use super::Deployer;

impl Deployer {
    /// Refuses while a member runs a release that would send the record to every site. `what` begins the error.
    pub(super) async fn check_addressed(&self, what: &'static str) -> Result<(), ChangeError> {
        let checked = self.check_members_read(RELEASE_0_4, what).await;
        checked.map_err(|error| ChangeError::Unknown(error.to_string()))
    }

    /// Refuses changes for `sites` if this node lacks the records of one, and so would replace them unseen.
    pub(super) fn check_holds<'a>(
        &self,
        names: &SiteNames,
        sites: impl IntoIterator<Item = &'a CellName>,
    ) -> Result<(), ChangeError> {
        let own = self.state.cell();
        let other = sites.into_iter().find(|site| **site != own);
        let Some(site) = other.filter(|_| !self.state.holds_all_sites()) else { return Ok(()) };

        let name = names.name(site).map_or_else(|| site.to_string(), ToString::to_string);
        Err(ChangeError::Unknown(format!(
            "this node has the values and secrets of its own site only, so nothing was changed for \
             `{name}`: run the command at a central site, such as the office"
        )))
    }
}

/// The record of the present name of `site`, if `records` name no site yet. It must precede an addressed record: other
/// leaves can tell only by a name that such records may exist, and would void them by revoking their signer.
pub(super) fn first_name_record(
    records: &RecordSnapshot,
    names: &SiteNames,
    site: &CellName,
) -> Option<(RecordKey, RecordBody)> {
    if records.iter().any(|record| Site::site_of(&record.key).is_some()) {
        return None;
    }
    Some((Site::key(site), Site { name: names.name(site)?.clone() }.to_body()))
}

/// Refuses a site that does not exist or is closed.
pub(super) fn check_open(names: &SiteNames, site: &CellName) -> Result<(), ChangeError> {
    match names.name(site) {
        None => {
            Err(ChangeError::NotThere(format!("no site has the id {site}; see: wattle site ls")))
        }
        Some(name) if names.is_closed(site) => Err(ChangeError::Unknown(format!(
            "the site `{name}` is closed, so nothing was changed"
        ))),
        Some(_) => Ok(()),
    }
}
