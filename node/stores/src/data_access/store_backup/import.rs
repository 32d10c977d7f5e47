//! Imports an uploaded SQLite file into one database of a store: as a whole, or as rows of one table.

use std::sync::Arc;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use tokio::time::sleep;
use wattle_contracts::audit::AccessOutcome;
use wattle_contracts::call::CallError;
use wattle_contracts::id::ComponentId;
use wattle_contracts::provider::{MigrationStatus, SqlError, SqlErrorKind, SqlRequest};
use wattle_contracts::record::StoreEventKind;
use wattle_mesh_core::migrations::{ASK_INTERVAL, Schema};
use wattle_mesh_net::BodyStream;
use wattle_node_api::{DataLine, ImportRequest, ImportStep, ImportedRows};
use wattle_node_base::question::Question;
use wattle_node_local::timestamp;
use wattle_node_providers::sql::{Databases, FileImport, RowCounts};

use super::load::{has_rows, tables_of};
use super::{ALL_PARTS, Contents, ServedStore, lines_of, names_of};
use crate::data_access::{DataAccess, access_event, channel_response, invalid};

impl DataAccess {
    /// Lists the databases that have tables.
    pub fn answer_databases(&self, question: &Question) -> Result<BodyStream, CallError> {
        let store = self.served_store(&question.target)?;
        self.admit(question, ALL_PARTS, "ls".into())?;

        Ok(channel_response(lines_of(move |_| async move {
            let mut used = Vec::new();
            if let Contents::Databases(all) = store.open().await? {
                for name in names_of(&*all)? {
                    // A damaged one counts too.
                    if !tables_of(&*all, &name).await.is_ok_and(|tables| tables.is_empty()) {
                        used.push(name);
                    }
                }
            }
            Ok(Some(DataLine::Keys(used)))
        })))
    }

    /// Executes an [`ImportRequest`]. An import that has begun to write continues if the operator disconnects.
    pub fn answer_import(&self, question: &Question) -> Result<BodyStream, CallError> {
        let store = self.served_store(&question.target)?;
        self.state.check_writing_question(question)?;
        let request: ImportRequest = question.read()?;
        SqlRequest::check_name(&request.database).map_err(invalid)?;
        let operation = match request.step {
            ImportStep::Begin { .. } => "upload",
            ImportStep::Finish { .. } if request.replace => "import, replace",
            ImportStep::Finish { .. } => "import",
        };
        self.admit(question, &request.database, operation.into())?;

        let access = self.clone();
        let writes = matches!(request.step, ImportStep::Finish { .. });
        let done = access_event(question, &request.database, operation, AccessOutcome::Done);
        Ok(channel_response(lines_of(move |_| async move {
            let line = access.import(&store, request).await?;
            if writes {
                access.audit.note(done);
            }
            Ok(line)
        })))
    }

    async fn import(
        &self,
        store: &ServedStore,
        request: ImportRequest,
    ) -> Result<Option<DataLine>> {
        let ImportRequest { database, table, replace, is_raw, step } = request;
        let Contents::Databases(all) = store.open().await? else {
            bail!("`{}` is not a store of SQL databases", store.id)
        };

        let received = match step {
            ImportStep::Begin { size } => {
                // This only saves the upload. The import checks it again while no app can write.
                if table.is_none() && !replace && names_of(&*all)?.contains(&database) {
                    ensure!(
                        !has_rows(&*all, &database).await?,
                        "`{}` has data, so nothing was imported; to delete that data, add --replace",
                        store.id
                    );
                }
                return Ok(Some(DataLine::Upload(self.uploads.begin(&store.id, size, replace)?)));
            }
            ImportStep::Finish { upload, digest } => {
                self.uploads.take(&store.id, upload, digest)?
            }
        };

        let import = FileImport {
            file: received.path(),
            provider: store.id.clone(),
            table,
            replace,
            is_raw,
        };
        if import.table.is_none() {
            return self.import_database(store, &*all, &database, import).await.map(|()| None);
        }
        let RowCounts { added, changed, deleted, unchanged } =
            self.import_file(&*all, &database, import).await.map_err(with_effect)?;
        self.providers.forget_failed_migrations(&store.id);
        self.providers.reread_outbox(&store.id);
        Ok(Some(DataLine::Imported(ImportedRows { added, changed, deleted, unchanged })))
    }

    async fn import_database(
        &self,
        store: &ServedStore,
        all: &dyn Databases,
        database: &str,
        import: FileImport,
    ) -> Result<()> {
        let imported = self.import_file(all, database, import).await;
        self.providers.forget_schema(&store.id);
        imported.map_err(with_effect)?;

        if let Some(instance) = self.state.own_instance(&store.id) {
            let event = StoreEventKind::Restored { at: timestamp::now() };
            let recorded = self.providers.replicas().record(&instance, event).await;
            recorded.context("the data is imported, but that could not be recorded")?;
        }
        self.await_migrations(&store.id).await
    }

    /// Executes `import`, after a restore point if it replaces data.
    async fn import_file(
        &self,
        all: &dyn Databases,
        database: &str,
        import: FileImport,
    ) -> Result<RowCounts, SqlError> {
        let replaced = import.replace.then(|| import.provider.clone());
        let work = all.import_file(database, import);
        match replaced {
            Some(store) => self.undoably(&store, None, work).await,
            None => work.await,
        }
    }

    /// Waits for the migrations that an imported database lacks.
    async fn await_migrations(&self, store: &ComponentId) -> Result<()> {
        let desired = self.refresher.fresh_desired_state();
        let Some(schema) = Schema::due(&desired, store) else { return Ok(()) };
        loop {
            let providers = Arc::clone(&self.providers);
            match providers.migration_status(store.clone(), schema.migrations.digest).await {
                MigrationStatus::Running(_) => sleep(ASK_INTERVAL).await,
                MigrationStatus::Failed(why) => bail!(
                    "the data is imported, but a later migration fails on it: {why}. Correct the data with wattle store \
                     sql, or import it again with --replace and another --at-migration"
                ),
                MigrationStatus::Unreachable(why) => {
                    bail!("the data is imported, but not migrated yet: {why}")
                }
                MigrationStatus::NotDeclared | MigrationStatus::NotDue => bail!(
                    "the data is imported, but the app or the store's node changed before it was migrated; see: wattle status"
                ),
                MigrationStatus::Applied => return Ok(()),
            }
        }
    }
}

fn with_effect(error: SqlError) -> anyhow::Error {
    if error.kind == SqlErrorKind::Unavailable {
        anyhow!(
            "{error}; the database has either all of the file or none of it: run the command again"
        )
    } else {
        anyhow!("{error}; nothing was imported")
    }
}
