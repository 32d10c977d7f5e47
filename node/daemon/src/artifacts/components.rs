//! Prepares components to run: fetches them if necessary, verifies them, composes them with their adapters, and
//! compiles them.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::sync::Semaphore;
use wattle_contracts::id::{ComponentId, ContractId, Digest, PublisherKey};
use wattle_contracts::record::{AdapterSpec, ComponentSpec, SignedComponent};
use wattle_contracts::wire;
use wattle_mesh_core::desired_state::DesiredState;
use wattle_mesh_net::{Mesh, WallClock};
use wattle_runtime::{Adapter, Component, IsWanted, Limits};

use super::ArtifactLoader;
use super::fetch::{ArtifactFetchError, fetch};
use super::holders::{FailedSources, wait_for_holder};
use crate::apps::link_check;
use crate::memory::memory_of_one;

/// Maximum number of components that are compiled at once, and of those that are fetched at once.
const MAX_CONCURRENT: usize = 4;

/// The state that all calls of [`obtain`] share. A slow transfer does not delay a component whose files are here.
pub(crate) struct Obtaining {
    loads: Semaphore,
    fetches: Semaphore,
    failed_sources: FailedSources,
}

impl Default for Obtaining {
    fn default() -> Self {
        let [loads, fetches] = [MAX_CONCURRENT; 2].map(Semaphore::new);
        Self { loads, fetches, failed_sources: FailedSources::default() }
    }
}

/// A verified and compiled component: from this node's disk, else from nodes that hold its files.
pub(crate) async fn obtain(
    loader: &Arc<ArtifactLoader>,
    mesh: &Mesh,
    Obtaining { loads, fetches, failed_sources }: &Obtaining,
    id: &ComponentId,
    spec: &ComponentSpec,
) -> Result<Component, NotLoaded> {
    let mut fetched = BTreeSet::new();
    loop {
        let adapters = Adapters::Declared(spec.adapters.clone());
        let place = loads.acquire().await;
        let loaded = load(loader, id, spec.digest, &[spec.publisher], adapters).await;
        drop(place);
        match loaded {
            Ok(found) => return Ok(found.component),
            Err(NotLoaded::Missing(digest)) if fetched.insert(digest) => {
                let artifact = spec.artifacts().find(|(known, _)| *known == digest);
                let (_, publisher) =
                    artifact.ok_or_else(|| format!("{digest} is not one of its files"))?;
                let _place = fetches.acquire().await;
                wait_for_holder(mesh, id, digest).await;
                fetch(&loader.artifacts, mesh, failed_sources, id, digest, &[publisher]).await?;
            }
            Err(why) => return Err(why),
        }
    }
}

/// The adapters that a component is composed with.
pub(crate) enum Adapters {
    /// Those that its record names.
    Declared(Vec<AdapterSpec>),
    /// Those with these digests, signed by one of the component's possible publishers, plus any built-in adapters that
    /// it needs.
    Chosen(Vec<Digest>),
}

/// A component that is verified and compiled.
pub(crate) struct LoadedComponent {
    pub(crate) component: Component,
    pub(crate) publisher: PublisherKey,
    pub(crate) size: u64,
    pub(crate) adapters: Vec<AdapterSpec>,
}

/// Why a component is not ready to run.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NotLoaded {
    /// This node does not hold one of its files.
    #[error("{0} is not on this node")]
    Missing(Digest),
    /// One of its files can't be fetched.
    #[error(transparent)]
    Fetch(#[from] ArtifactFetchError),
    /// It may not run, or can't.
    #[error("{0}")]
    Refused(String),
}

impl From<String> for NotLoaded {
    fn from(why: String) -> Self {
        Self::Refused(why)
    }
}

/// Verifies and compiles the artifact `digest`, if this node holds it, to be run as `id`. The artifact and each of its
/// adapters must be signed by one of `publishers` whose rules allow it.
pub(crate) async fn load(
    loader: &Arc<ArtifactLoader>,
    id: &ComponentId,
    digest: Digest,
    publishers: &[PublisherKey],
    adapters: Adapters,
) -> Result<LoadedComponent, NotLoaded> {
    let (loader, id, publishers) = (Arc::clone(loader), id.clone(), publishers.to_vec());
    let work = move || {
        let desired = loader.state.desired();
        let loading = Loading { loader: &loader, desired: &desired, id: &id };
        let own = loading.signed(digest, &publishers)?;
        let adapters = match adapters {
            Adapters::Declared(specs) => loading.declared(specs)?,
            Adapters::Chosen(digests) => loading.chosen(&own.bytes, digests, &publishers)?,
        };
        let (all, WithAdapters { signed, built_in }) = (adapters.all(), adapters);
        let under_way = loader.compiling.begin(&id);
        let component = Component::load_adapted(&loader.engine, &digest, &own.bytes, &all)
            .map_err(|error| error.to_string())?;
        drop(under_way);
        // The signer of each part must be trusted with the contracts of the whole composition.
        let contracts = contracts(&component);
        let publisher = loading.signer(&own, Some(&contracts))?;
        let mut adapters = Vec::new();
        for file in &signed {
            let publisher = Some(loading.signer(file, Some(&contracts))?);
            adapters.push(AdapterSpec { digest: file.digest, publisher });
        }
        let built_in =
            built_in.iter().map(|one| AdapterSpec { digest: one.digest, publisher: None });
        adapters.extend(built_in);
        Ok(LoadedComponent { component, publisher, size: own.bytes.len() as u64, adapters })
    };
    tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string())?
}

/// Compiles the optimized code of a component that runs with baseline code, as long as it `is_wanted`. Blocks.
pub(crate) fn load_optimized(
    loader: &ArtifactLoader,
    id: &ComponentId,
    spec: &ComponentSpec,
    is_wanted: IsWanted<'_>,
) -> Result<Component, NotLoaded> {
    let desired = loader.state.desired();
    let loading = Loading { loader, desired: &desired, id };
    let own = loading.signed(spec.digest, &[spec.publisher])?;
    let adapters = loading.declared(spec.adapters.clone())?.all();
    Component::load_optimized(&loader.engine, &spec.digest, &own.bytes, &adapters, is_wanted)
        .map_err(|error| error.to_string().into())
}

/// A file, and the requested publishers that have signed it.
struct SignedFile {
    digest: Digest,
    bytes: Vec<u8>,
    signers: Vec<PublisherKey>,
}

impl SignedFile {
    fn adapter(&self) -> Adapter {
        Adapter { digest: self.digest, file: self.bytes.clone().into() }
    }
}

/// The adapters of a component.
struct WithAdapters {
    signed: Vec<SignedFile>,
    built_in: Vec<Adapter>,
}

impl WithAdapters {
    fn all(&self) -> Vec<Adapter> {
        self.signed.iter().map(SignedFile::adapter).chain(self.built_in.iter().cloned()).collect()
    }
}

/// The context for loading one component.
struct Loading<'a> {
    loader: &'a ArtifactLoader,
    desired: &'a DesiredState,
    id: &'a ComponentId,
}

impl Loading<'_> {
    /// Reads and verifies a local file. A file that its signer's rules forbid is rejected before it is compiled.
    fn signed(&self, digest: Digest, publishers: &[PublisherKey]) -> Result<SignedFile, NotLoaded> {
        let found = self.loader.artifacts.load(digest, publishers);
        let found = found.map_err(|error| error.to_string())?;
        let (bytes, signers) = found.ok_or(NotLoaded::Missing(digest))?;
        let file = SignedFile { digest, bytes, signers };
        self.signer(&file, None)?;
        Ok(file)
    }

    /// The first signer of a file that is trusted with it. Its imports and exports are only known after compilation.
    fn signer(
        &self,
        file: &SignedFile,
        contracts: Option<&[ContractId]>,
    ) -> Result<PublisherKey, String> {
        let mut why = String::new();
        for signer in &file.signers {
            let contracts = contracts.map(|all| all.iter().collect());
            let component = SignedComponent { id: self.id, digest: file.digest, contracts };
            match self.loader.policy.may_run(self.desired, *signer, &component) {
                Ok(()) => return Ok(*signer),
                Err(refused) => why = refused.to_string(),
            }
        }
        Err(why)
    }

    /// The adapters that a record names.
    fn declared(&self, specs: Vec<AdapterSpec>) -> Result<WithAdapters, NotLoaded> {
        let (mut signed, mut built_in) = (Vec::new(), Vec::new());
        for AdapterSpec { digest, publisher } in specs {
            match publisher {
                Some(publisher) => signed.push(self.signed(digest, &[publisher])?),
                None => built_in.push(Adapter::built_in(&digest).ok_or_else(|| {
                    format!(
                        "it was declared with the adapter {digest}, which is built into a later \
                         version of Wattle: update this node"
                    )
                })?),
            }
        }
        Ok(WithAdapters { signed, built_in })
    }

    /// The adapters of a component that is being declared.
    fn chosen(
        &self,
        component: &[u8],
        signed: Vec<Digest>,
        publishers: &[PublisherKey],
    ) -> Result<WithAdapters, NotLoaded> {
        let signed = signed.into_iter().map(|digest| self.signed(digest, publishers));
        let signed = signed.collect::<Result<Vec<_>, _>>()?;
        let given: Vec<Adapter> = signed.iter().map(SignedFile::adapter).collect();
        let has_older_nodes = self.loader.state.mesh().is_some_and(|mesh| {
            !mesh.behind(wire::RELEASE_0_3, WallClock::default().now()).is_empty()
        });
        let needed = if has_older_nodes { Adapter::needed_beside_0_2 } else { Adapter::needed_by };
        let built_in = needed(component, &given);
        Ok(WithAdapters { signed, built_in })
    }
}

/// The limits of a component: what it declares, else the runtime's defaults.
pub(crate) fn limits(spec: &ComponentSpec) -> Limits {
    let defaults = Limits::default();
    let declared = &spec.limits;
    let bytes = |bytes| usize::try_from(bytes).unwrap_or(usize::MAX);
    let memory = declared.memory_bytes.map_or(defaults.memory, bytes);
    Limits {
        memory,
        memory_together: memory_of_one(memory),
        time: declared.time.unwrap_or(defaults.time),
        // A declared time limit covers the whole call, including streaming.
        streaming: declared.time,
        concurrency: declared.concurrency.map_or(defaults.concurrency, |count| count as usize),
        reuse: declared.reuse.unwrap_or(defaults.reuse),
        ..defaults
    }
}

/// The contracts that a component imports through links or exports.
fn contracts(component: &Component) -> Vec<ContractId> {
    let imports = link_check::imports(component).into_iter().map(|import| import.contract);
    imports.chain(component.exports().iter().map(|export| export.contract.clone())).collect()
}
