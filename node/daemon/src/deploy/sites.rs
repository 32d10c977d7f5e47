//! Adds and renames sites.

use wattle_contracts::record::{Site, SiteRecord as _};
use wattle_node_api::SiteChanges;
use wattle_node_base::change_error::{ChangeError, Notes};

use super::{Deployer, Signer};

impl Deployer {
    /// Checks all `changes` against the roster, and then writes them.
    pub(crate) async fn change_sites(
        &self,
        signer: &Signer,
        changes: &SiteChanges,
    ) -> Result<Notes, ChangeError> {
        let _one_by_one = self.declaring.lock().await;
        let mesh = self.state.mesh_started().map_err(|error| ChangeError::Node(error.message))?;
        let mut names = mesh.roster().names();

        let mut records = Vec::new();
        for change in &changes.sites {
            let id = &change.id;
            match names.name(id) {
                Some(name) if change.is_new => {
                    return Err(ChangeError::Unknown(format!(
                        "the site `{name}` has just taken the id {id}, so nothing was changed: run \
                         the command again"
                    )));
                }
                None if !change.is_new => {
                    let why = format!("no site has the id {id}; see: wattle site ls");
                    return Err(ChangeError::NotThere(why));
                }
                _ => {}
            }
            if let Some(name) = &change.name {
                names.set(id, name).map_err(|why| ChangeError::Invalid(why.to_string()))?;
                records.push((Site::key(id), Site { name: name.clone() }.to_body()));
            }
        }

        self.put_all(signer, records)
            .await
            .map_err(|error| ChangeError::Node(error.to_string()))?;
        Ok(Vec::new())
    }
}
