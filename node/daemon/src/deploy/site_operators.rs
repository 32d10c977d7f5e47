//! The checks before an operator is limited to one site.

use wattle_contracts::id::OperatorKey;
use wattle_contracts::record::{Revoked, SiteOperator};
use wattle_contracts::wire::RELEASE_0_4;
use wattle_mesh_core::rights::Role;

use super::{ApplyError, Deployer};

impl Deployer {
    /// Refuses a right that would not take effect, or would invalidate declarations.
    pub(super) async fn check_site_operator(
        &self,
        key: OperatorKey,
        right: &SiteOperator,
    ) -> Result<(), ApplyError> {
        self.check_members_read(RELEASE_0_4, "an operator of one site needs").await?;

        let Some(mesh) = self.state.mesh() else { return Ok(()) };
        let rights = mesh.rights();
        let why = match rights.role(&key) {
            // An admin's role would stay, and all that a deployer has declared would become invalid.
            Some(role @ (Role::Authority | Role::Admin | Role::Deployer(_))) => format!(
                "{key} has the role {role}, which can't be limited to a site: use a new key, and revoke this one"
            ),
            _ if rights.revoked(&Revoked::Operator(key))
                || rights.revoked(&Revoked::Admin(key)) =>
            {
                format!("{key} was revoked, which is permanent: use a new key")
            }
            _ if self.state.desired().closed_sites().contains(&right.site) => {
                format!("the site {} is closed, so it can't get an operator", right.site)
            }
            _ => return Ok(()),
        };
        Err(ApplyError::Node(why))
    }
}
