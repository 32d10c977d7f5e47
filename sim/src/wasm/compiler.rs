//! Compiles a scenario's files into callable components.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::ErrorKind;
use std::path::PathBuf;

use wattle_contracts::artifact::MAX_ARTIFACT;
use wattle_contracts::id::{ComponentId, Digest};
use wattle_contracts::manifest::read_limited;
use wattle_contracts::record::ComponentSpec;
use wattle_runtime::{Adapter, Component, Engine, EngineConfig};

use super::code::CodeError;
use super::host_call_queue::{HostCallQueue, Shared};
use crate::scenario::{Declared, Scenario};

/// Maximum memory that a component can declare for an instance, in bytes.
pub(super) const MEMORY: usize = 1 << 30;

/// The components of a scenario's apps except stubs, once for each declaration of their app.
pub(super) fn components_of(
    scenario: &Scenario,
) -> impl Iterator<Item = (&Declared, ComponentId, &ComponentSpec)> {
    let all = scenario.apps.iter().flat_map(|declared| {
        let components = declared.app.components.iter();
        components.map(move |(name, spec)| {
            (declared, ComponentId::new(declared.app.name.clone(), name.clone()), spec)
        })
    });
    all.filter(move |(_, id, _)| !scenario.made_up.contains(id))
}

/// Compiles each file once, however many versions of apps have it.
pub(super) struct Compiler {
    engine: Engine,
    /// By the component and its adapters.
    compiled: BTreeMap<Vec<Digest>, Component>,
}

impl Compiler {
    pub(super) fn new() -> Result<Self, CodeError> {
        let config =
            EngineConfig { deterministic: true, memory: MEMORY, ..EngineConfig::default() };
        Ok(Self { engine: Engine::new(config)?, compiled: BTreeMap::new() })
    }

    /// Compiles the component `id` in the version of `declared`.
    pub(super) fn compile(
        &mut self,
        declared: &Declared,
        id: &ComponentId,
        spec: &ComponentSpec,
    ) -> Result<Component, CodeError> {
        let read = |file: &PathBuf| {
            let failed = |error| CodeError::Read { id: id.clone(), file: file.clone(), error };
            if file.is_dir() {
                wattle_runtime::pack_folder(file).map_err(failed)
            } else {
                File::open(file).and_then(|file| read_limited(file, MAX_ARTIFACT)).map_err(failed)
            }
        };
        let mut links = declared.app.links.iter().filter(|link| link.from == id.name);
        if let Some(file) = links.find_map(|link| declared.migrations.get(&link.to)?.clone().err())
        {
            return Err(CodeError::Read {
                id: id.clone(),
                file,
                error: ErrorKind::NotFound.into(),
            });
        }
        let file = declared.files.get(&id.name).cloned().unwrap_or_default();
        let bytes = read(&file)?;
        let own = declared.adapters.get(&id.name).into_iter().flatten();
        let own = own.map(read).collect::<Result<Vec<_>, _>>()?;
        let adapters = with_built_in(&bytes, own);
        let digest = Digest::of(&bytes);
        let parts = adapters.iter().map(|adapter| adapter.digest);
        let parts: Vec<Digest> = std::iter::once(digest).chain(parts).collect();
        let component = match self.compiled.get(&parts) {
            Some(compiled) => compiled.clone(),
            None => {
                let loaded = Component::load_adapted(&self.engine, &digest, &bytes, &adapters);
                let failed = |error| CodeError::Load { id: id.clone(), file, error };
                let component = loaded.map_err(failed)?;
                self.compiled.insert(parts, component.clone());
                component
            }
        };
        // Detect binding errors now rather than in the middle of a run.
        Shared::new(HostCallQueue::default()).bind(id, &component, spec)?;
        Ok(component)
    }
}

/// A component's own adapters, plus the built-in ones that a node would add.
fn with_built_in(component: &[u8], own: Vec<Vec<u8>>) -> Vec<Adapter> {
    let own = own.into_iter().map(|file| Adapter { digest: Digest::of(&file), file: file.into() });
    let own: Vec<Adapter> = own.collect();
    let built_in = Adapter::needed_by(component, &own);
    own.into_iter().chain(built_in).collect()
}
