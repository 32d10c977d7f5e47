//! Adding and removing webhooks and silences.

use wattle_contracts::id::LocalName;
use wattle_contracts::record::{AlertDestination, AlertSilence, RecordBody, RecordKey};
use wattle_mesh_core::problems::ProblemId;
use wattle_mesh_net::WallClock;
use wattle_node_base::change_error::{ChangeError, Notes};
use wattle_node_local::timestamp::rfc3339;

use super::{Deployer, Signer};
use crate::alerts::not_there;

impl Deployer {
    /// Adds the webhook `name`, to which the nodes of this site are to send.
    pub(crate) async fn add_destination(
        &self,
        signer: &Signer,
        name: &LocalName,
        destination: &AlertDestination,
    ) -> Result<Notes, ChangeError> {
        let _one_by_one = self.declaring.lock().await;
        let key = AlertDestination::key(name);
        if self.is_declared(&key) {
            return Err(ChangeError::Unknown(format!(
                "the webhook `{name}` exists already: choose another --name, or remove it first (wattle alert rm {name})"
            )));
        }
        if destination.site != self.state.cell() || destination.url.check().is_err() {
            let why = "the URL of a webhook must be sealed to the site of the node that adds it";
            return Err(ChangeError::Invalid(why.into()));
        }
        if self.state.desired().is_in_closed_site() || !self.state.reads_0_4(self.state.id()) {
            return Err(ChangeError::Unknown(
                "this node can't send alerts, because its site is closed or its upgrade is still on trial: \
                 run the command on another one"
                    .into(),
            ));
        }

        self.change(signer, key, destination.to_body()).await?;
        let is_leaf = self.state.view().is_ok_and(|view| view.is_partial);
        let note = "this site sees only itself and the central sites; for alerts about all sites, add a webhook at \
                    the office";
        Ok(is_leaf.then(|| note.into()).into_iter().collect())
    }

    /// Removes the webhook `name`.
    pub(crate) async fn remove_destination(
        &self,
        signer: &Signer,
        name: &LocalName,
    ) -> Result<Notes, ChangeError> {
        let key = AlertDestination::key(name);
        if !self.is_declared(&key) {
            return Err(not_there(name));
        }
        self.change(signer, key, RecordBody::Tombstone).await.map(|()| Notes::new())
    }

    /// Silences the problem `id`, or ends its silence.
    pub(crate) async fn put_silence(
        &self,
        signer: &Signer,
        id: &ProblemId,
        silence: Option<AlertSilence>,
    ) -> Result<Notes, ChangeError> {
        let key = AlertSilence::key(id.as_str());
        let now = WallClock::default().now();
        let body = match silence {
            Some(silence) if silence.until <= now => {
                return Err(ChangeError::Invalid(format!(
                    "the silence would be over already: it is {} by the node's clock",
                    rfc3339(now.0)
                )));
            }
            Some(silence) => silence.to_body(),
            None if self.is_declared(&key) => RecordBody::Tombstone,
            None => {
                let why = format!("{id} is not silenced; see: wattle alert ls");
                return Err(ChangeError::NotThere(why));
            }
        };
        self.change(signer, key, body).await.map(|()| Notes::new())
    }

    fn is_declared(&self, key: &RecordKey) -> bool {
        let records = self.state.mesh().map(|mesh| mesh.records()).unwrap_or_default();
        records.get(key).is_some_and(|record| !record.is_tombstone())
    }
}
