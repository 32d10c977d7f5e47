//! Putting and removing secrets.

use wattle_contracts::call::CallError;
use wattle_contracts::id::{CellName, ComponentId, NodeId};
use wattle_contracts::record::{ConfigKey, RecordBody, RecordKey, Secret};
use wattle_node_base::change_error::{ChangeError, Notes};

use super::addressed::{check_open, first_name_record};
use super::{Deployer, Signer};
use crate::secrets::{owner, secret_in, unbound_members};

impl Deployer {
    /// The nodes to which a secret of `component` must be sealed.
    pub(crate) fn secret_nodes(&self, component: &ComponentId) -> Result<Vec<NodeId>, ChangeError> {
        let desired = self.refresher.fresh_desired_state();
        let Ok(owner) = owner(&desired, component) else {
            // Its labels are unknown. A custodian hands the secret over to the nodes that turn out to carry them.
            return Ok(self.secrets.central_custodians().unwrap_or_else(|| vec![self.state.id()]));
        };
        let nodes = self.secrets.may_have(&desired, component);
        let nodes = nodes.map_err(|error| ChangeError::Unknown(error.message))?;
        let needs_custodians = owner.per().is_some() || self.secrets.are_all_out_of_reach(&nodes);
        Ok(if needs_custodians { self.secrets.with_custodians(nodes) } else { nodes })
    }

    /// The nodes to which the secret `about` must be sealed, which may be that of a site.
    pub(crate) fn nodes_of_secret(&self, about: &ConfigKey) -> Result<Vec<NodeId>, ChangeError> {
        let Some(site) = about.site() else { return self.secret_nodes(&about.component) };
        let desired = self.refresher.fresh_desired_state();
        let nodes = self.secrets.nodes_for_site(&desired, &about.component, &site);
        nodes.map_err(|error| ChangeError::Unknown(error.message))
    }

    /// Sets or removes a sealed secret.
    pub(crate) async fn put_secret(
        &self,
        signer: &Signer,
        about: ConfigKey,
        secret: Option<Secret>,
    ) -> Result<Notes, ChangeError> {
        let node_error = |error: CallError| ChangeError::Node(error.message);
        let records = self.state.mesh_started().map_err(node_error)?.records();
        let site_note = match about.site() {
            Some(site) => self.check_site_secret(&about, &site, secret.as_ref()).await?,
            None => None,
        };
        let (desired, id) = (self.refresher.fresh_desired_state(), &about.component);
        let unknown = owner(&desired, id).err().filter(|_| secret.is_some());
        let note = unknown.map(|unknown| {
            format!("{}: the secret takes effect when `{id}` is declared", unknown.message)
        });
        let has_no_node = secret.is_some()
            && owner(&desired, id).is_ok_and(|owner| owner.per().is_none())
            && self.secrets.may_have(&desired, id).is_ok_and(|nodes| nodes.is_empty());
        let note = note.or(has_no_node.then(|| {
            format!("no known node has the labels that `{id}` requires: one that joins with them gets the secret")
        }));
        let body = match secret {
            Some(secret) => {
                secret
                    .check()
                    .map_err(|why| ChangeError::Invalid(format!("secret `{about}`: {why}")))?;
                let checked = self.check_provider_secret(&about).await;
                checked.map_err(|error| ChangeError::Unknown(error.to_string()))?;
                RecordBody::Secret(Box::new(secret))
            }
            None if secret_in(&records, &about).is_none() => {
                return Err(ChangeError::NotThere(format!("there is no secret `{about}`")));
            }
            None => RecordBody::Tombstone,
        };
        if let Some(site) = about.site().filter(|_| matches!(body, RecordBody::Secret(_))) {
            let names = self.state.mesh_started().map_err(node_error)?.roster().names();
            if let Some((key, name)) = first_name_record(&records, &names, &site) {
                self.change(signer, key, name).await?;
            }
        }
        self.change(signer, RecordKey::Secret(about), body).await?;
        Ok(note.into_iter().chain(site_note).collect())
    }

    /// Checks the change of a secret of `site`. Returns a note if some of its nodes can't get `secret`.
    async fn check_site_secret(
        &self,
        about: &ConfigKey,
        site: &CellName,
        secret: Option<&Secret>,
    ) -> Result<Option<String>, ChangeError> {
        let mesh = self.state.mesh_started().map_err(|error| ChangeError::Node(error.message))?;
        let roster = mesh.roster();
        let names = roster.names();
        self.check_holds(&names, [site])?;
        let Some(secret) = secret else { return Ok(None) };
        check_open(&names, site)?;
        self.check_addressed("the secrets of a site need").await?;

        let desired = self.refresher.fresh_desired_state();
        let owner = owner(&desired, &about.component).ok();
        let unbound = unbound_members(&roster, owner.as_ref(), site).into_iter();
        let unbound: Vec<String> = unbound
            .filter(|(node, _)| !secret.is_for(*node))
            .map(|(node, member)| member.name.clone().unwrap_or_else(|| node.short()))
            .collect();
        Ok((!unbound.is_empty()).then(|| {
            format!(
                "these nodes only claim to be at that site, and fail to read the secret until an \
                 admin confirms it: {}; run: wattle site confirm cell={site}",
                unbound.join(", ")
            )
        }))
    }
}
