//! Writing records for an operator. When these functions return, the records are durable and in effect on this node.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use wattle_contracts::record::{
    AppVersion, Record, RecordBody, RecordKey, SiteOperator, StoreDeletion, Upgrade,
};
use wattle_mesh_core::declare::Preconditions;
use wattle_mesh_net::{Mesh, PutError};
use wattle_node_api::Draft;

use super::apply::ApplyError;
use super::{Deployer, Signer};

/// Maximum number of records in one disk write.
const RECORDS_PER_WRITE: usize = 64;

impl Deployer {
    /// Writes a record.
    pub(super) async fn put(
        &self,
        signer: &Signer,
        key: RecordKey,
        body: RecordBody,
    ) -> Result<(), ApplyError> {
        if let Some(app) = body.app() {
            self.check_privacy(&app)?;
        }
        self.put_all(signer, vec![(key, body)]).await
    }

    /// Writes several records, or has them drafted for the operator to sign.
    pub(super) async fn put_all(
        &self,
        signer: &Signer,
        changes: Vec<(RecordKey, RecordBody)>,
    ) -> Result<(), ApplyError> {
        let mesh = self.mesh_to_write()?;
        if signer.is_operator() {
            for (key, body) in changes {
                let causal_context = mesh.causal_context(key.clone()).await.map_err(not_written)?;
                signer.add(Draft { key, causal_context, body });
            }
            return Ok(());
        }
        let puts = changes.into_iter().map(|(key, body)| mesh.put_record(key, body));
        self.write(mesh, puts.collect()).await
    }

    /// Accepts a record that an operator, or the mesh's authority, has signed, if the preconditions of its draft still
    /// hold. They also come with the earlier versions that precede an app's record, so that an outdated draft does not
    /// overwrite the history. Clients before version 0.4 send none.
    pub(crate) async fn take(
        &self,
        signer: &Signer,
        record: Record,
        preconditions: Option<Preconditions>,
    ) -> Result<(), ApplyError> {
        if Upgrade::is_key(&record.key) {
            self.check_members("`wattle mesh upgrade` needs").await?;
            self.check_upgrade_order(&record).await?;
        }
        if let Some((key, right)) = SiteOperator::of(&record) {
            self.check_site_operator(key, &right).await?;
        }
        // With preconditions, a deletion is part of a declaration that replaces the store.
        let deletion = StoreDeletion::of(&record.key).filter(|_| preconditions.is_none());
        let is_declaration = deletion.is_some()
            || preconditions.is_some()
            || matches!(record.key, RecordKey::App(_));
        let _one_by_one = if is_declaration { Some(self.declaring.lock().await) } else { None };
        if let Some(deletion) = deletion {
            self.check_deletion(deletion)?;
        }
        if let Some(preconditions) = &preconditions {
            let routes = record.app().map(|app| app.http.as_slice()).unwrap_or_default();
            self.check_preconditions(preconditions, routes).await?;
            // Competing drafts keep the same version. The app's record decides between them, and names the winner.
            if preconditions.if_version.is_some() && is_kept_already(self.mesh_to_write()?, &record)
            {
                return Ok(());
            }
        }
        if let Some(app) = record.app() {
            self.check_privacy(app)?;
        }
        // The command line of version 0.1 signs no earlier versions.
        if let RecordKey::App(name) = &record.key
            && !self.allows_downgrade_after(&record.body)
        {
            self.keep_version(signer, name, record.app()).await;
        }
        self.take_all(vec![record]).await
    }

    /// Accepts several signed records, none of which may be an app.
    pub(crate) async fn take_all(&self, records: Vec<Record>) -> Result<(), ApplyError> {
        let mesh = self.mesh_to_write()?;
        self.write(mesh, records.into_iter().map(|record| mesh.take_record(record)).collect()).await
    }

    async fn write(
        &self,
        mesh: &Mesh,
        writes: Vec<impl Future<Output = Result<Record, PutError>>>,
    ) -> Result<(), ApplyError> {
        let written: Result<Vec<_>, _> =
            stream::iter(writes).buffered(RECORDS_PER_WRITE).try_collect().await;
        // The next request must see these records, even if only some were accepted.
        self.refresher.refresh_desired_state(mesh);
        self.state.wake_scheduler();
        written.map(drop).map_err(not_written)
    }

    fn mesh_to_write(&self) -> Result<&Mesh, ApplyError> {
        self.state.mesh_started().map_err(|error| ApplyError::Node(error.message))
    }
}

/// Whether `record` is an earlier version of an app that a later record has already put into the history.
fn is_kept_already(mesh: &Mesh, record: &Record) -> bool {
    let kept = |record: &Record| {
        AppVersion::read(&record.key, &record.body).map(|(_, kept)| (kept.number, kept.declared))
    };
    let Some(version) = kept(record) else { return false };
    let records = mesh.records();
    records
        .get(&record.key)
        .is_some_and(|known| known.version > record.version && kept(known) == Some(version))
}

fn not_written(error: PutError) -> ApplyError {
    ApplyError::Node(error.to_string())
}
