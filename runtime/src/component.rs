//! A compiled component, with its imports and exports.

use std::sync::Arc;

use wasmtime::component::types::{ComponentFunc, ComponentItem};
use wattle_contracts::artifact::{self, LineTable};
use wattle_contracts::id::{ContractId, Digest};
use wattle_runtime_wasi::files::{Files, FilesError};
use wattle_runtime_wasi::wasi_2::candidates;

use crate::adapters::{Adapter, BuiltInAdapters};
use crate::engine::{
    Code, Engine, EngineError, IsWanted, MEMORIES_PER_COMPONENT, TABLES_PER_COMPONENT, Urgency,
};
use crate::interface_names::InterfaceNames;
use crate::producers::has_one_fetch_event;
use crate::value;

/// The largest component that is compiled, in bytes. Python's are near 28 MB.
const MAX_SIZE: usize = 128 << 20;

/// A compiled component. Cheap to clone.
#[derive(Clone)]
pub struct Component {
    inner: Arc<Inner>,
}

#[derive(Clone)]
struct Inner {
    digest: Digest,
    code: Code,
    imports: Vec<Interface>,
    exports: Vec<Interface>,
    functions: Vec<Function>,
    files: Option<Arc<Files>>,
    line_table: Option<Arc<LineTable>>,
    built_in: BuiltInAdapters,
    answers_once: bool,
}

/// An interface that a component imports or exports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Interface {
    /// Its name with its version.
    pub contract: ContractId,
    /// Its functions.
    pub functions: Vec<Function>,
    /// Whether it defines or passes resources, which can't leave their process.
    pub resources: bool,
}

impl Interface {
    /// Whether it belongs to a release candidate of WASI 0.2.
    pub(crate) fn is_candidate(&self) -> bool {
        let version = self.contract.version().map(ToString::to_string);
        version.is_some_and(|version| candidates::VERSIONS.contains(&&*version))
    }

    /// A hash of the names and types of its functions. Two components with different fingerprints
    /// for one contract disagree on its definition.
    pub fn fingerprint(&self) -> Digest {
        let mut lines: Vec<String> =
            self.functions.iter().map(|f| format!("{}: {}\n", f.name, f.signature)).collect();
        lines.sort();
        Digest::of(format!("{}\n{}", self.contract.unversioned(), lines.concat()).as_bytes())
    }
}

/// A function of an interface.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Function {
    /// Its name.
    pub name: String,
    /// Its type as in WIT, without the names of types: `func(key: string) -> option<u32>`.
    /// Empty for a function that only a built-in adapter uses.
    pub signature: String,
}

/// Why bytes are not a component that can run here.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// It is a plain module.
    #[error(
        "this is a core WebAssembly module, not a component; build it for `wasm32-wasip2`, or wrap \
         it with `wasm-tools component new`"
    )]
    Module,
    /// It is not WebAssembly.
    #[error("this is not a WebAssembly component: the magic bytes are missing")]
    NotWasm,
    /// It exceeds the size limit.
    #[error("the component has {size} bytes, more than the {MAX_SIZE} that are accepted")]
    TooLarge {
        /// Its size in bytes.
        size: usize,
    },
    /// An instance of it would exceed the number of memories or tables.
    #[error(
        "the component needs {memories} memories and {tables} tables, and an instance may have \
         {MEMORIES_PER_COMPONENT} and {TABLES_PER_COMPONENT}: declare its parts as separate \
         components, and link them"
    )]
    TooManyParts {
        /// The number of its memories.
        memories: u32,
        /// The number of its tables.
        tables: u32,
    },
    /// It targets WASI 0.3, whose functions are asynchronous, and this build has no engine for that.
    #[error(
        "the component is built for WASI 0.3 (it has `{interface}`), but this `wattle` runs WASI \
         0.2: build it for 0.2, with `spin-sdk` 5 instead of a later version or with a wasmCloud 1 \
         template; or build `wattle` from source with `--features wasi-0-3` for each node that \
         will run it"
    )]
    Wasi3 {
        /// A WASI 0.3 interface that the component imports or exports.
        interface: String,
    },
    /// It has asynchronous functions, and the engine for those is turned off.
    #[error(
        "the component needs WASI 0.3, which this node has turned off with --no-wasi-0-3: use \
         another node, or build the component for WASI 0.2"
    )]
    Wasi3Disabled,
    /// It has asynchronous functions, which rehearsals can't drive.
    #[error(
        "the component has asynchronous functions, as in WASI 0.3, which a rehearsal can't run: \
         omit `--wasm`"
    )]
    Rehearsal,
    /// The engine for its functions or its memory can't be started.
    #[error("failed to start the separate engine that the component needs: {0}")]
    Engine(EngineError),
    /// Its bundled files are not a valid folder.
    #[error("the component's files can't be used: {0}")]
    Files(FilesError),
    /// It is corrupt, or uses a feature that this engine lacks.
    #[error("the component can't be compiled: {0:#}")]
    Invalid(wasmtime::Error),
}

impl Component {
    /// Compiles `bytes`, or loads the code from the cache. This takes seconds for a large
    /// component, so call it where blocking is allowed.
    ///
    /// The caller must have verified that `digest` is the SHA-256 of `bytes`, and that a trusted
    /// publisher has signed it. Neither is checked here.
    pub fn load(engine: &Engine, digest: &Digest, bytes: &[u8]) -> Result<Self, LoadError> {
        Self::load_adapted(engine, digest, bytes, &[])
    }

    /// Like [`Component::load`], but with adapters. The imports and exports are those behind the
    /// adapters. The caller must have verified each adapter too.
    /// One of them may be the component's files, which are signed and distributed like adapters.
    pub fn load_adapted(
        engine: &Engine,
        digest: &Digest,
        bytes: &[u8],
        adapters: &[Adapter],
    ) -> Result<Self, LoadError> {
        Self::load_with(engine, digest, bytes, adapters, Urgency::Now)
    }

    /// Like [`Component::load_adapted`], for the code that replaces [baseline](Component::is_baseline) code. It gives way
    /// to other compilations, and fails soon after `is_wanted` has turned false.
    pub fn load_optimized(
        engine: &Engine,
        digest: &Digest,
        bytes: &[u8],
        adapters: &[Adapter],
        is_wanted: IsWanted<'_>,
    ) -> Result<Self, LoadError> {
        Self::load_with(engine, digest, bytes, adapters, Urgency::Background(is_wanted))
    }

    fn load_with(
        engine: &Engine,
        digest: &Digest,
        bytes: &[u8],
        adapters: &[Adapter],
        urgency: Urgency<'_>,
    ) -> Result<Self, LoadError> {
        check_kind(bytes)?;
        let (files, mut adapters) = files_among(adapters)?;
        let built_in = BuiltInAdapters::take(&mut adapters);
        let adapters = adapters.as_slice();
        let engine = engine.for_component(bytes, adapters)?;
        let refused = |names: InterfaceNames| {
            let interface = names.of_wasi_3().filter(|_| !cfg!(feature = "wasi-0-3"))?.to_owned();
            Some(LoadError::Wasi3 { interface })
        };
        let code = engine.compile(digest, bytes, adapters, urgency).map_err(|error| {
            refused(InterfaceNames::of(bytes)).unwrap_or(LoadError::Invalid(error))
        })?;
        // The pool checks this when it loads optimized code, and the baseline engine has none.
        if code.engine.is_baseline()
            && let Some(needed) = code.component.resources_required()
        {
            let memories = needed.num_memories;
            let tables = needed.num_tables;
            if memories > MEMORIES_PER_COMPONENT || tables > TABLES_PER_COMPONENT {
                return Err(LoadError::TooManyParts { memories, tables });
            }
        }
        let ty = code.component.component_type();
        let engine_handle = code.engine.wasmtime();
        let names = InterfaceNames {
            imports: ty.imports(engine_handle).map(|(name, _)| name.to_owned()).collect(),
            exports: ty.exports(engine_handle).map(|(name, _)| name.to_owned()).collect(),
        };
        if let Some(error) = refused(names) {
            return Err(error);
        }
        let mut imports = ty
            .imports(engine_handle)
            .filter_map(|(name, item)| interface(engine_handle, name, &item.ty))
            .collect();
        let mut exports = ty
            .exports(engine_handle)
            .filter_map(|(name, item)| interface(engine_handle, name, &item.ty))
            .collect();
        built_in.replace_imports(&mut imports);
        built_in.add_handlers(ty.exports(engine_handle).map(|(name, _)| name), &mut exports);
        let functions = ty
            .exports(engine_handle)
            .filter_map(|(name, item)| match &item.ty {
                ComponentItem::ComponentFunc(ty) => Some(function(name, ty)),
                _ => None,
            })
            .collect();
        let digest = *digest;
        Ok(Self {
            inner: Arc::new(Inner {
                digest,
                code,
                imports,
                exports,
                functions,
                files,
                line_table: LineTable::of(bytes).map(Arc::new),
                built_in,
                answers_once: has_one_fetch_event(bytes)
                    || adapters.iter().any(|adapter| has_one_fetch_event(&adapter.file)),
            }),
        })
    }

    /// The SHA-256 that it was loaded under.
    pub fn digest(&self) -> &Digest {
        &self.inner.digest
    }

    /// Whether it has the slower code of the baseline compiler, which [`Component::load_optimized`] should replace.
    pub fn is_baseline(&self) -> bool {
        self.engine().is_baseline()
    }

    /// The interfaces that it imports. Imports that are not interfaces of a package are omitted
    /// here, and fail at binding.
    pub fn imports(&self) -> &[Interface] {
        &self.inner.imports
    }

    /// Whether it handles HTTP requests.
    pub fn answers_http(&self) -> bool {
        self.exports().iter().any(|export| export.contract.is_http_handler())
    }

    /// Whether an instance can answer only one HTTP request.
    pub(crate) fn answers_once(&self) -> bool {
        self.inner.answers_once
    }

    /// The interfaces that it exports.
    pub fn exports(&self) -> &[Interface] {
        &self.inner.exports
    }

    /// The functions that it exports outside any interface.
    pub fn functions(&self) -> &[Function] {
        &self.inner.functions
    }

    /// The number of its instances that fit in `instances` pool slots. A slot holds one memory and
    /// two tables, so a component with several modules may need several slots.
    pub fn instances_within(&self, instances: u32) -> usize {
        let (memories, tables) = self.inner.code.required;
        let places = memories.max(tables.div_ceil(2)).max(1);
        (instances / places).max(1) as usize
    }

    /// Whether nodes of version 0.3 can't start it: they have lower limits for its parts, and call no release candidate
    /// of `wasi:http`. This copies its code, so keep it off the path of calls.
    pub fn needs_release_0_4(&self) -> bool {
        let mut handlers = self.exports().iter().filter(|one| one.contract.is_http_handler());
        (self.answers_http() && handlers.all(Interface::is_candidate))
            || !self.inner.code.fits_0_3()
    }

    /// The engine that compiled it.
    pub fn engine(&self) -> &Engine {
        &self.inner.code.engine
    }

    /// This component on an engine whose instances can have `bytes` of linear memory.
    pub(crate) fn with_memory(&self, bytes: usize) -> wasmtime::Result<Self> {
        let Some(engine) = self.engine().for_memory(bytes as u64)? else {
            return Ok(self.clone());
        };
        let code = self.inner.code.on(engine)?;
        Ok(Self { inner: Arc::new(Inner { code, ..Inner::clone(&self.inner) }) })
    }

    pub(crate) fn adapters(&self) -> &BuiltInAdapters {
        &self.inner.built_in
    }

    pub(crate) fn files(&self) -> Option<Arc<Files>> {
        self.inner.files.clone()
    }

    pub(crate) fn line_table(&self) -> Option<Arc<LineTable>> {
        self.inner.line_table.clone()
    }

    pub(crate) fn wasmtime(&self) -> &wasmtime::component::Component {
        &self.inner.code.component
    }

    /// The part of its own code that it imports as `name`.
    pub(crate) fn shared_module(&self, name: &str) -> Option<&wasmtime::Module> {
        self.inner.code.module(name)
    }
}

/// Separates a component's files from its adapters, so that changing the files needs no recompilation.
fn files_among(all: &[Adapter]) -> Result<(Option<Arc<Files>>, Vec<Adapter>), LoadError> {
    let (mut files, mut adapters) = (None, Vec::new());
    for one in all {
        match artifact::files(&one.file) {
            None => adapters.push(one.clone()),
            Some(_) if files.is_some() => {
                return Err(LoadError::Files(FilesError::SeveralFolders));
            }
            Some(found) => {
                files = Some(Files::new(*one.digest.as_bytes(), &found).map_err(LoadError::Files)?)
            }
        }
    }
    Ok((files.map(Arc::new), adapters))
}

/// Detects common mistakes before the bytes reach the compiler.
fn check_kind(bytes: &[u8]) -> Result<(), LoadError> {
    if bytes.len() > MAX_SIZE {
        return Err(LoadError::TooLarge { size: bytes.len() });
    }
    // "\0asm", then the version (16 bits) and the layer (16 bits): 0 a module, 1 a component
    // (Component Model, Binary.md).
    match bytes.first_chunk::<8>() {
        Some([0, b'a', b's', b'm', _, _, 0, 0]) => Err(LoadError::Module),
        Some([0, b'a', b's', b'm', ..]) => Ok(()),
        _ => Err(LoadError::NotWasm),
    }
}

fn interface(engine: &wasmtime::Engine, name: &str, item: &ComponentItem) -> Option<Interface> {
    let ComponentItem::ComponentInstance(instance) = item else { return None };
    let contract = name.parse().ok()?;
    let mut functions = Vec::new();
    let mut resources = false;
    for (name, item) in instance.exports(engine) {
        match &item.ty {
            ComponentItem::Resource(_) => resources = true,
            ComponentItem::ComponentFunc(ty) => {
                resources |= value::FunctionSignature::of(ty).is_err();
                functions.push(function(name, ty));
            }
            _ => {}
        }
    }
    Some(Interface { contract, functions, resources })
}

fn function(name: &str, ty: &ComponentFunc) -> Function {
    Function { name: name.into(), signature: value::function_text(ty) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(bytes: &[u8]) -> Result<Component, LoadError> {
        let config = crate::EngineConfig { instances: 2, ..crate::EngineConfig::default() };
        Component::load(&Engine::new(config).unwrap(), &Digest::of(bytes), bytes)
    }

    #[test]
    fn a_core_module_is_refused_with_a_remedy() {
        let error = load(&wat::parse_str("(module)").unwrap()).err().unwrap();
        assert!(matches!(error, LoadError::Module), "{error}");
        assert!(error.to_string().contains("wasm32-wasip2"));
    }

    #[test]
    fn a_component_with_several_memories_or_tables_takes_several_slots() {
        let within = |module: &str| {
            let text =
                format!("(component (core module $m {module}) (core instance (instantiate $m)))");
            load(&wat::parse_str(text).unwrap()).ok().unwrap().instances_within(256)
        };
        assert_eq!(within(""), 256);
        assert_eq!(within("(memory 1)"), 256);
        assert_eq!(within("(memory 1) (memory 1) (memory 1)"), 85);
        assert_eq!(within("(table 1 funcref) (table 1 funcref)"), 256);
        assert_eq!(within("(memory 1) (table 1 funcref) (table 1 funcref) (table 1 funcref)"), 128);
    }

    #[test]
    fn more_core_instances_or_instance_data_than_0_3_allows_need_0_4() {
        // Each global takes 16 bytes of instance data.
        let globals = "(global (mut i32) (i32.const 0))".repeat(12_000);
        let large = format!("(func {})", "f64.const 0 drop ".repeat(7_000));
        // Components are split, and get baseline code, from 2 MiB.
        let padding = format!(r#"(@custom "padding" "{}")"#, "a".repeat(2 << 20));
        for (module, padding, fitting, exceeding) in [
            ("", "", 64, 65),
            (&*globals, "", 5, 6),
            (&*globals, &*padding, 5, 6),
            (&*format!("{globals} {large}"), &*padding, 2, 6),
        ] {
            let needs = |instances| {
                let all = "(core instance (instantiate $m))".repeat(instances);
                let text = format!("(component (core module $m {module}) {all} {padding})");
                let bytes = wat::parse_str(text).unwrap();
                let config =
                    crate::EngineConfig { instances: 2, baseline: true, ..Default::default() };
                let engine = Engine::new(config).unwrap();
                Component::load(&engine, &Digest::of(&bytes), &bytes).unwrap().needs_release_0_4()
            };
            let case = (module.len(), padding.len());
            assert_eq!([fitting, exceeding].map(needs), [false, true], "{case:?}");
        }
    }

    #[test]
    fn garbage_and_damage_get_distinct_errors() {
        assert!(matches!(load(b"not at all").err().unwrap(), LoadError::NotWasm));
        assert!(matches!(load(b"").err().unwrap(), LoadError::NotWasm));
        let mut bytes = wat::parse_str("(component)").unwrap();
        bytes.extend([0xff; 9]);
        assert!(matches!(load(&bytes).err().unwrap(), LoadError::Invalid(_)));
    }

    #[test]
    fn the_imports_and_exports_of_a_component_can_be_read() {
        let component = load(
            &wat::parse_str(
                r#"(component
                    (import "shop:pricing/price@1.2.0" (instance
                        (type $r (record (field "cents" u32) (field "note" (option string))))
                        (export "r" (type $r' (eq $r)))
                        (export "get" (func (param "sku" string) (result $r')))))
                    (import "wasi:io/poll@0.2.0" (instance (export "pollable" (type (sub resource)))))
                    (core module $m (func (export "f")))
                    (core instance $i (instantiate $m))
                    (func $f (canon lift (core func $i "f")))
                    (instance $e (export "tick" (func $f)))
                    (export "shop:clock/tick" (instance $e))
                    (export "now" (func $f)))"#,
            )
            .unwrap(),
        )
        .unwrap();
        let [price, poll] = component.imports() else { panic!("two imports") };
        assert_eq!(price.contract.to_string(), "shop:pricing/price@1.2.0");
        assert_eq!(
            price.functions.first().unwrap().signature,
            "func(sku: string) -> record { cents: u32, note: option<string> }"
        );
        assert!(!price.resources && poll.resources);
        // The fingerprint depends on the functions, not on the version.
        let contract = "shop:pricing/price@1.3.0".parse().unwrap();
        let newer = Interface { contract, ..price.clone() };
        assert_eq!(newer.fingerprint(), price.fingerprint());
        let fewer = Interface { functions: Vec::new(), ..price.clone() };
        assert_ne!(fewer.fingerprint(), price.fingerprint());
        let [tick] = component.exports() else { panic!("one export") };
        assert_eq!(tick.functions, [Function { name: "tick".into(), signature: "func()".into() }]);
        assert_eq!(component.functions().len(), 1);
    }
}
