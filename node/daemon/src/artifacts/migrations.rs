//! The signed migrations of SQL providers.

use tokio::task::spawn_blocking;
use wattle_contracts::id::ComponentId;
use wattle_contracts::provider::{MigrationSet, SqlDialect};
use wattle_mesh_core::migrations::Schema;

use super::ArtifactLoader;
use super::fetch::fetch;
use super::holders::FailedSources;
use super::programs::signed_file;
use super::provider_file_error::ProviderFileError;

impl ArtifactLoader {
    /// The files of `schema`, fetched if necessary. An allowed publisher has signed them, and they match the schema's list.
    pub(crate) async fn migration_files(
        &self,
        provider: &ComponentId,
        Schema { backend, migrations }: Schema<'_>,
    ) -> Result<MigrationSet, ProviderFileError> {
        let (digest, publishers) = (migrations.digest, self.policy.publishers());
        let dialect = SqlDialect::of(backend).ok_or(ProviderFileError::NoDialect)?;
        if let Some(mesh) = self.state.mesh().filter(|_| !self.artifacts.holds(digest)) {
            fetch(&self.artifacts, mesh, &FailedSources::default(), provider, digest, &publishers)
                .await?;
        }
        let found = signed_file(self, provider, backend, digest, publishers).await?;
        let (file, _) = found.ok_or(ProviderFileError::MigrationsNotSent)?;
        let read =
            move || MigrationSet::read(&file, dialect).map(|files| (files.checksums(), files));
        let (checksums, files) =
            spawn_blocking(read).await.map_err(ProviderFileError::failed)??;
        if checksums == migrations.files {
            Ok(files)
        } else {
            Err(ProviderFileError::OtherMigrations(digest))
        }
    }
}
