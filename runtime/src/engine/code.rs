//! The native code of a component and of its shared modules: in memory, in the cache, or newly compiled.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use wasmtime::Module;
use wasmtime::component::Component;
use wattle_contracts::id::Digest;

use super::apart::{Input, precompile};
use super::parts::Parts;
use super::settings::as_in_0_3;
use super::split::{Split, import_name};
use super::tiers::Urgency;
use super::{Engine, MEMORIES_PER_COMPONENT, TABLES_PER_COMPONENT};

/// A compiled component, and the modules that were split from it.
#[derive(Clone)]
pub(crate) struct Code {
    pub(crate) engine: Engine,
    pub(crate) component: Component,
    modules: Vec<(Digest, Arc<Module>)>,
    /// The numbers of memories and tables of an instance.
    pub(crate) required: (u32, u32),
    /// See [`Split::shared_data`].
    shared_data: usize,
}

impl Code {
    /// The module that the component imports as `name`.
    pub(crate) fn module(&self, name: &str) -> Option<&Module> {
        let mut all = self.modules.iter().enumerate();
        all.find(|(index, _)| import_name(*index) == name).map(|(_, (_, module))| &**module)
    }

    /// Whether an instance is within the limits of version 0.3. wasmtime reveals the number of core instances and the size
    /// of their data only by refusing to load a component, so this loads a copy of the code.
    pub(crate) fn fits_0_3(&self) -> bool {
        let ((memories, tables), inner) = (self.required, &self.engine.inner);
        let load = || {
            let engine = as_in_0_3(&inner.config, inner.abi, inner.tier, self.shared_data)?;
            Component::load(&engine, &self.component.serialize()?)
        };
        memories <= 4
            && tables <= 8
            && load().inspect_err(|error| tracing::debug!(?error, "0.3 can't load it")).is_ok()
    }

    /// Copies the code to another engine for the same kind of functions. Nothing is compiled.
    pub(crate) fn on(&self, engine: Engine) -> wasmtime::Result<Self> {
        let component = Component::load(engine.wasmtime(), &self.component.serialize()?)?;
        let mut modules = Vec::new();
        for (digest, module) in &self.modules {
            let loaded = &engine.inner.modules;
            let copy = match loaded.get(digest) {
                Some(copy) => copy,
                None => loaded.add(digest, Module::load(engine.wasmtime(), &module.serialize()?)?),
            };
            modules.push((*digest, copy));
        }
        Ok(Self {
            engine,
            component,
            modules,
            required: self.required,
            shared_data: self.shared_data,
        })
    }
}

/// The shared modules that an engine's components use.
#[derive(Default)]
pub(super) struct LoadedModules(Mutex<HashMap<Digest, Weak<Module>>>);

impl LoadedModules {
    fn get(&self, digest: &Digest) -> Option<Arc<Module>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(digest)?.upgrade()
    }

    fn add(&self, digest: &Digest, module: Module) -> Arc<Module> {
        let module = Arc::new(module);
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, module| module.strong_count() > 0);
        all.insert(*digest, Arc::downgrade(&module));
        module
    }
}

/// The files from which a component's code is compiled, each with its key in the cache.
pub(super) struct Source<'a> {
    /// The digest of the component with its adapters, before any split.
    origin: Digest,
    digest: Digest,
    parts: Parts<'a>,
    modules: Vec<(Digest, &'a [u8])>,
    /// The size that determines how long `parts` take to compile, in bytes.
    size: usize,
    required: Option<(u32, u32)>,
    shared_data: usize,
}

impl<'a> Source<'a> {
    pub(super) fn whole(digest: Digest, parts: Parts<'a>) -> Self {
        let size = parts.component.len();
        Self {
            origin: digest,
            digest,
            parts,
            modules: Vec::new(),
            size,
            required: None,
            shared_data: 0,
        }
    }

    pub(super) fn split(origin: Digest, split: &'a Split) -> Self {
        Self {
            origin,
            digest: Digest::of(&split.component),
            parts: Parts::new(&split.component, &[]),
            modules: split.modules.iter().map(|file| (Digest::of(file), file.as_slice())).collect(),
            size: split.code_size,
            required: Some(split.required),
            shared_data: split.shared_data,
        }
    }

    /// Its keys in the cache.
    pub(super) fn digests(&self) -> impl Iterator<Item = &Digest> {
        self.modules.iter().map(|(digest, _)| digest).chain([&self.digest])
    }
}

/// The code that an engine already has for a [`Source`].
pub(super) struct Found<'a> {
    engine: &'a Engine,
    source: &'a Source<'a>,
    component: Option<Component>,
    modules: Vec<Option<Arc<Module>>>,
}

impl<'a> Found<'a> {
    pub(super) fn on(engine: &'a Engine, source: &'a Source<'a>) -> Self {
        let (inner, cache) = (&engine.inner, engine.inner.cache.as_ref());
        let module = |(digest, _): &(Digest, _)| {
            let cached = || Some(inner.modules.add(digest, cache?.load(&inner.engine, digest)?));
            inner.modules.get(digest).or_else(cached)
        };
        let component = cache.and_then(|cache| cache.load(&inner.engine, &source.digest));
        Self { engine, source, component, modules: source.modules.iter().map(module).collect() }
    }

    /// The size of what is left to compile, in bytes.
    pub(super) fn missing_size(&self) -> usize {
        let own = if self.component.is_some() { 0 } else { self.source.size };
        own + self.missing_modules().map(<[u8]>::len).sum::<usize>()
    }

    fn missing_modules(&self) -> impl Iterator<Item = &'a [u8]> {
        let all = self.source.modules.iter().zip(&self.modules);
        all.filter(|(_, found)| found.is_none()).map(|((_, file), _)| *file)
    }

    /// Compiles what is missing, in one run of the compiler, so that its limits cover all of it.
    pub(super) fn complete(self, urgency: Urgency<'_>) -> wasmtime::Result<Code> {
        let (source, inner) = (self.source, &self.engine.inner);
        let parts = &Parts { modules: self.missing_modules().collect(), ..source.parts.clone() };
        let answer = match &inner.compiler {
            _ if self.component.is_some() && parts.modules.is_empty() => Vec::new(),
            Some(compiler) => {
                let input = Input { memory: inner.config.memory, tier: inner.tier, parts };
                compiler.compile(&source.origin, input, urgency)?
            }
            None => precompile(&inner.engine, parts)?,
        };
        let compiled = Parts::read(&answer)?;
        let component = match self.component {
            Some(component) => component,
            None => load_and_store(self.engine, &source.digest, compiled.component)?,
        };
        let (mut modules, mut compiled) = (Vec::new(), compiled.modules.into_iter());
        for ((digest, _), found) in source.modules.iter().zip(self.modules) {
            let module = match found {
                Some(module) => module,
                None => {
                    let code = compiled.next().unwrap_or_default();
                    inner.modules.add(digest, load_and_store(self.engine, digest, code)?)
                }
            };
            modules.push((*digest, module));
        }
        let counted = component.resources_required().map(|all| (all.num_memories, all.num_tables));
        let required =
            counted.or(source.required).unwrap_or((MEMORIES_PER_COMPONENT, TABLES_PER_COMPONENT));
        let (engine, shared_data) = (self.engine.clone(), source.shared_data);
        Ok(Code { engine, component, modules, required, shared_data })
    }
}

fn load_and_store<T: Native>(engine: &Engine, digest: &Digest, code: &[u8]) -> wasmtime::Result<T> {
    let loaded = T::load(engine.wasmtime(), code)?;
    if let Some(cache) = &engine.inner.cache {
        cache.store(digest, code);
    }
    Ok(loaded)
}

/// A component or a module.
pub(super) trait Native: Sized {
    /// Loads native code, which must come from this program: from this process, from its compiler process over a pipe, or
    /// from a file whose keyed hash has just matched.
    fn load(engine: &wasmtime::Engine, code: &[u8]) -> wasmtime::Result<Self>;
}

#[expect(unsafe_code, reason = "wasmtime can't verify native code")]
impl Native for Component {
    fn load(engine: &wasmtime::Engine, code: &[u8]) -> wasmtime::Result<Self> {
        // SAFETY: the same version of wasmtime has written these bytes with the same settings, and nobody has changed them.
        unsafe { Self::deserialize(engine, code) }
    }
}

#[expect(unsafe_code, reason = "wasmtime can't verify native code")]
impl Native for Module {
    fn load(engine: &wasmtime::Engine, code: &[u8]) -> wasmtime::Result<Self> {
        // SAFETY: as for a component.
        unsafe { Self::deserialize(engine, code) }
    }
}
