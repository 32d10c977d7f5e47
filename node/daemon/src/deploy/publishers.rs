//! Changes of the publishers that the mesh trusts.

use wattle_contracts::id::{ComponentId, PublisherKey};
use wattle_contracts::record::{Publisher, RecordBody, RecordKey};
use wattle_node_api::PublisherRequest;
use wattle_node_base::change_error::ChangeError;

use super::{Deployer, Signer};

impl Deployer {
    /// Trusts a publisher, everywhere in the mesh.
    pub(crate) async fn put_publisher(
        &self,
        signer: &Signer,
        key: PublisherKey,
        request: PublisherRequest,
    ) -> Result<Vec<String>, ChangeError> {
        let PublisherRequest { publisher } = request;
        publisher.check().map_err(|why| ChangeError::Invalid(why.to_string()))?;
        let desired = self.state.desired();
        let same = |(other, known, _): &(&PublisherKey, &Publisher, _)| {
            known.name == publisher.name && **other != key
        };
        if let Some((other, ..)) = desired.publishers().iter().find(same) {
            let why = format!("the publisher {other} is already named `{}`", publisher.name);
            return Err(ChangeError::Invalid(why));
        }
        let body = RecordBody::Publisher(Box::new(publisher));
        self.change(signer, RecordKey::Publisher(key), body).await?;
        Ok(self.now_refused())
    }

    /// Stops trusting a publisher.
    pub(crate) async fn remove_publisher(
        &self,
        signer: &Signer,
        key: PublisherKey,
    ) -> Result<Vec<String>, ChangeError> {
        if !self.state.desired().publishers().iter().any(|(known, ..)| *known == key) {
            let own = if self.policy.trusted().contains(&key) {
                "; this node trusts it locally (wattle up --trust)"
            } else {
                ""
            };
            let why = format!("{key} is not a declared publisher of this mesh{own}");
            return Err(ChangeError::NotThere(why));
        }
        self.change(signer, RecordKey::Publisher(key), RecordBody::Tombstone).await?;
        Ok(self.now_refused())
    }

    /// Notes about the declared components that may no longer run here after a change of publishers.
    fn now_refused(&self) -> Vec<String> {
        let desired = self.state.desired();
        let refused = desired.apps().flat_map(|app| {
            let desired = &desired;
            app.components.iter().filter_map(move |(name, spec)| {
                let id = ComponentId::new(app.name.clone(), name.clone());
                let why = self.policy.may_run_as(desired, &id, spec).err()?;
                Some(format!("`{id}` may not run here now: {why}"))
            })
        });
        refused.collect()
    }
}
