//! Errors of the signed file of a provider: the program of a process, a model, or migrations.

use wattle_contracts::id::{ComponentId, Digest};
use wattle_contracts::manifest::ProcessError;
use wattle_contracts::provider::MigrationSetError;
use wattle_contracts::wire::reasons::Reason;
use wattle_node_base::publishers::RunRefusal;

use super::fetch::ArtifactFetchError;

/// The reason why a provider's program, model or migrations can't be declared or used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProviderFileError {
    /// The backend is unknown, or the node failed to read or fetch the file.
    #[error("{0}")]
    Failed(String),
    /// The declaration of the process is invalid.
    #[error(transparent)]
    Process(#[from] ProcessError),
    /// The file can't be fetched.
    #[error(transparent)]
    Fetch(#[from] ArtifactFetchError),
    /// The file's publisher may not sign it.
    #[error(transparent)]
    Refused(#[from] RunRefusal),
    /// The backend is not a process.
    #[error("it is not a process")]
    NotAProcess,
    /// This node allows no processes.
    #[error(
        "this node does not allow process providers: enable them with wattle up --allow-processes \
         PUBLISHER-KEY, or select other nodes with `on`"
    )]
    ProcessesNotAllowed,
    /// The declaration has the path of the program instead of a digest.
    #[error("its program `{0}` was not uploaded: apply it with this version of wattle")]
    ProgramNotSigned(String),
    /// The program was not uploaded.
    #[error("its program {0} was not uploaded")]
    ProgramNotSent(Digest),
    /// The program was removed after it was fetched.
    #[error("its program {0} was removed after it was fetched")]
    ProgramRemoved(Digest),
    /// The file is not a program.
    #[error("its file is a component, not a program")]
    NotAProgram,
    /// The model was not uploaded.
    #[error("its model {0} was not uploaded")]
    ModelNotSent(Digest),
    /// The model of this provider has not been fetched yet.
    #[error("{reason}`{0}`", reason = Reason::FetchingModel)]
    ModelNotFetched(ComponentId),
    /// The file is not a model.
    #[error("its file {0} is not a model")]
    NotAModel(Digest),
    /// The migrations were not uploaded.
    #[error("its migrations were not uploaded: apply it with this version of wattle")]
    MigrationsNotSent,
    /// The file is not a valid set of migrations.
    #[error(transparent)]
    Migrations(#[from] MigrationSetError),
    /// The file has other migrations than the declaration lists.
    #[error("its migrations differ from those in {0}")]
    OtherMigrations(Digest),
    /// The backend is neither SQLite nor PostgreSQL.
    #[error("its backend has no migrations")]
    NoDialect,
}

impl ProviderFileError {
    pub(super) fn failed(error: impl ToString) -> Self {
        Self::Failed(error.to_string())
    }
}
