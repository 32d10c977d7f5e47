//! The signed programs of providers that are processes.

use wattle_contracts::artifact;
use wattle_contracts::id::{ComponentId, Digest, PublisherKey};
use wattle_contracts::manifest::{ModelFolder, Process};
use wattle_contracts::record::Backend;
use wattle_node_backends::kind_of;
use wattle_node_providers::backends::processes::Processes;

use super::provider_file_error::ProviderFileError;
use super::{ArtifactLoader, models};

/// Checks that `backend` of the provider `id` can be declared: the backend exists, and the program of a process is on
/// this node and signed by an allowed publisher.
pub(crate) async fn check_provider_file(
    loader: &ArtifactLoader,
    id: &ComponentId,
    backend: &Backend,
) -> Result<(), ProviderFileError> {
    let Some(process) = Process::of(backend) else {
        kind_of(backend).map_err(ProviderFileError::failed)?;
        return models::check(loader, id, backend).await;
    };
    let digest = digest_of(&process?)?;
    let publishers = loader.policy.publishers();
    let found = signed_program(loader, id, backend, digest, publishers).await?;
    found.map(drop).ok_or(ProviderFileError::ProgramNotSent(digest))
}

/// The signed file of a provider that its declaration names: the program of a process, or a model.
pub(crate) fn file_named_by(backend: &Backend) -> Option<Digest> {
    match Process::of(backend) {
        Some(process) => process.ok()?.digest(),
        None => ModelFolder::digest(backend),
    }
}

/// The program file of a process that this node may start, and its allowed publishers.
pub(crate) fn program_file_of(
    processes: &Processes,
    backend: &Backend,
) -> Option<(Digest, Vec<PublisherKey>)> {
    let digest = Process::of(backend)?.ok()?.digest()?;
    let publishers = processes.publishers();
    (!publishers.is_empty()).then(|| (digest, publishers.to_vec()))
}

pub(crate) fn digest_of(process: &Process) -> Result<Digest, ProviderFileError> {
    process.digest().ok_or_else(|| ProviderFileError::ProgramNotSigned(process.program.clone()))
}

/// The program in the signed file `digest`, with the allowed one of `publishers` that signed it; `None` if this node
/// does not hold the file.
pub(crate) async fn signed_program(
    loader: &ArtifactLoader,
    id: &ComponentId,
    backend: &Backend,
    digest: Digest,
    publishers: Vec<PublisherKey>,
) -> Result<Option<(Vec<u8>, PublisherKey)>, ProviderFileError> {
    let found = signed_file(loader, id, backend, digest, publishers).await?;
    let Some((file, signer)) = found else { return Ok(None) };
    let program = artifact::program(&file).filter(|program| artifact::is_program(program));
    let program = program.ok_or(ProviderFileError::NotAProgram)?;
    Ok(Some((program.to_vec(), signer)))
}

/// The signed file `digest` of a provider, with the allowed one of `publishers` that signed it; `None` if this node
/// does not hold it.
pub(super) async fn signed_file(
    loader: &ArtifactLoader,
    id: &ComponentId,
    backend: &Backend,
    digest: Digest,
    publishers: Vec<PublisherKey>,
) -> Result<Option<(Vec<u8>, PublisherKey)>, ProviderFileError> {
    let artifacts = loader.artifacts.clone();
    let load = move || artifacts.load(digest, &publishers);
    let loaded = tokio::task::spawn_blocking(load).await.map_err(ProviderFileError::failed)?;
    let Some((file, signers)) = loaded.map_err(ProviderFileError::failed)? else {
        return Ok(None);
    };
    let (desired, mut refused) = (loader.state.desired(), ProviderFileError::Failed(String::new()));
    for signer in signers {
        match loader.policy.may_sign(&desired, id, backend, digest, signer) {
            Ok(()) => return Ok(Some((file, signer))),
            Err(why) => refused = why.into(),
        }
    }
    Err(refused)
}
