//! The compiler and instance allocator that all components of a process share.

mod abi;
mod apart;
mod beside;
mod cache;
mod code;
mod compiler;
mod compose;
mod free_memory;
mod functions;
mod parts;
mod settings;
mod split;
mod ticker;
mod tiers;
#[cfg(feature = "wasi-0-3")]
mod wasi_3_draft;
#[cfg(test)]
mod wipe_tests;

use std::path::PathBuf;
use std::sync::Arc;

use tokio::runtime::Handle;

use self::abi::Abi;
pub use self::apart::{CompilerProcess, OUT_OF_MEMORY, serve as serve_compiler};
use self::beside::Beside;
use self::cache::Cache;
pub(crate) use self::code::Code;
use self::code::LoadedModules;
use self::compiler::Compiler;
pub use self::compose::interfaces_of;
pub use self::free_memory::free_memory;
use self::parts::Parts;
pub(crate) use self::settings::{
    CORE_INSTANCES_PER_COMPONENT, MEMORIES_PER_COMPONENT, TABLES_PER_COMPONENT,
};
use self::settings::{for_tier, pooled};
use self::ticker::Ticker;
pub(crate) use self::ticker::Ticking;
pub use self::tiers::IsWanted;
use self::tiers::Tier;
pub(crate) use self::tiers::Urgency;
use crate::adapters::Adapter;
use crate::component::LoadError;

/// The configuration of an engine.
#[derive(Debug, Clone)]
pub struct EngineConfig {
    /// Maximum number of concurrent component instances.
    pub instances: u32,
    /// The linear memory of a slot in the pool, in bytes. Components that may use more run without
    /// the pool.
    pub memory: usize,
    /// The on-disk cache of compiled code. `None` recompiles on every run.
    pub cache: Option<CacheConfig>,
    /// The process that compiles components. `None` compiles in this process, without a time limit.
    pub compiler: Option<CompilerProcess>,
    /// Whether to cache each function compiled in this process, so that only the changed parts of
    /// an edited component are recompiled.
    pub incremental: bool,
    /// The runtime on which a component continues after it has started its HTTP response. `None`
    /// uses the caller's.
    pub work: Option<Handle>,
    /// Deterministic execution for rehearsals: the same calls behave identically on every machine.
    /// Time is measured in fuel instead of by a clock. A call yields every
    /// [`Engine::FUEL_PER_STEP`] units, and the polling caller enforces its timeout. Each call gets
    /// a new instance, allocated on demand, and NaNs are canonicalized.
    pub deterministic: bool,
    /// Whether components for WASI 0.3, and others with asynchronous functions, may run.
    pub wasi_0_3: bool,
    /// Whether a large component is first compiled by wasmtime's baseline compiler, which is much faster and emits
    /// slower code. See [`Component::is_baseline`](crate::Component::is_baseline).
    pub baseline: bool,
}

impl Default for EngineConfig {
    fn default() -> Self {
        Self {
            instances: 1_000,
            memory: 64 << 20,
            cache: None,
            compiler: None,
            incremental: false,
            work: None,
            deterministic: false,
            wasi_0_3: true,
            baseline: false,
        }
    }
}

/// The location, size and key of the cache of compiled code.
#[derive(Clone)]
pub struct CacheConfig {
    /// A directory that only this user can write.
    pub directory: PathBuf,
    /// Maximum total size of the files, in bytes. The least recently used are evicted first.
    pub limit: u64,
    /// The key that authenticates the files, so that write access to the directory is not enough to
    /// make this process run foreign code. Derive it from a secret, such as the node's key.
    pub secret: [u8; 32],
}

impl CacheConfig {
    /// The usual `limit`: 1 GiB.
    pub const LIMIT: u64 = 1 << 30;
}

impl std::fmt::Debug for CacheConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Not the secret: configurations get logged.
        f.debug_struct("CacheConfig")
            .field("directory", &self.directory)
            .field("limit", &self.limit)
            .finish_non_exhaustive()
    }
}

/// The allocation strategy for instances.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Allocator {
    /// From a pool reserved at the start: fast.
    Pooling {
        /// The capacity of the pool.
        instances: u32,
    },
    /// From the operating system, each time: slower, and needs no large address space.
    OnDemand {
        /// Why there is no pool.
        why: String,
    },
}

/// The purpose of an engine.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Variant {
    /// Optimized code, with memories from a pool if one can be reserved.
    Pooled,
    /// Optimized code, with memories that may outgrow their reservation.
    Unpooled,
    /// Baseline code, which serves too briefly to need a pool.
    Baseline,
}

/// A failure to create an engine.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// The compiler does not work on this machine.
    #[error("the WebAssembly engine can't start on this machine: {0:#}")]
    Engine(wasmtime::Error),
    /// The cache directory can't be created.
    #[error("can't use {path} for compiled code: {error}; create it, or name another directory")]
    Cache {
        /// The directory.
        path: PathBuf,
        /// The underlying error.
        error: std::io::Error,
    },
    /// I/O on the pipes of the compiler process failed.
    #[error("the compiler process can't read its input or write its output: {0}")]
    Compiler(std::io::Error),
    /// The epoch ticker thread can't be started.
    #[error("can't start the thread that interrupts components: {0}")]
    Ticker(std::io::Error),
}

/// Compiles components and runs them. Cheap to clone; the clones share everything.
#[derive(Clone)]
pub struct Engine {
    inner: Arc<Inner>,
}

struct Inner {
    engine: wasmtime::Engine,
    abi: Abi,
    tier: Tier,
    allocator: Allocator,
    /// The configuration, without its `cache` and `compiler` settings.
    config: EngineConfig,
    cache: Option<Cache>,
    compiler: Option<Arc<Compiler>>,
    modules: LoadedModules,
    /// Ends with the engine.
    ticker: Option<Ticker>,
    /// The engine for components whose functions this one can't call.
    #[cfg(feature = "wasi-0-3")]
    beside: Beside,
    /// The engine for components whose memory does not fit into this one's pool.
    unpooled: Beside,
    /// The engine for components whose optimized code is not ready.
    baseline: Beside,
}

impl Engine {
    /// The fuel after which a call on a deterministic engine yields. One unit is about one
    /// WebAssembly instruction.
    pub const FUEL_PER_STEP: u64 = 1_000_000;

    /// Creates an engine. If the pool can't be reserved, instances are allocated on demand, and
    /// [`Engine::allocator`] gives the reason.
    pub fn new(mut config: EngineConfig) -> Result<Self, EngineError> {
        let (cache, compiler) = (config.cache.take(), config.compiler.take());
        let cache =
            |engine: &wasmtime::Engine| cache.map(|cache| Cache::open(cache, engine)).transpose();
        let compiler = compiler.map(|process| Arc::new(Compiler::new(process)));
        Self::start(config, Abi::Sync, Variant::Pooled, cache, compiler)
    }

    /// Creates an engine for this ABI, with the cache that `cache` returns for it.
    fn start(
        config: EngineConfig,
        abi: Abi,
        variant: Variant,
        cache: impl FnOnce(&wasmtime::Engine) -> Result<Option<Cache>, EngineError>,
        compiler: Option<Arc<Compiler>>,
    ) -> Result<Self, EngineError> {
        let tier = if variant == Variant::Baseline { Tier::Baseline } else { Tier::Optimized };
        let on_demand = |why: String| {
            let engine = wasmtime::Engine::new(&for_tier(&config, abi, tier));
            engine.map(|engine| (engine, Allocator::OnDemand { why })).map_err(EngineError::Engine)
        };
        let (engine, allocator) = if config.deterministic {
            on_demand("a rehearsal has no pool".into())?
        } else if variant == Variant::Baseline {
            on_demand("baseline code has no pool".into())?
        } else if variant == Variant::Unpooled {
            on_demand(format!("its instances may use more than {} MiB", config.memory >> 20))?
        } else {
            match pooled(&config, abi) {
                Ok(engine) => (engine, Allocator::Pooling { instances: config.instances }),
                Err(error) => {
                    let why = format!(
                        "a pool for {} instances of {} MiB can't be reserved: {error:#}",
                        config.instances,
                        config.memory >> 20,
                    );
                    tracing::warn!(%why, "allocating WebAssembly instances on demand");
                    on_demand(why)?
                }
            }
        };
        let cache = cache(&engine)?;
        let ticker = (!config.deterministic).then(|| Ticker::start(&engine)).transpose();
        let inner = Inner {
            engine,
            abi,
            tier,
            allocator,
            config,
            cache,
            compiler,
            modules: LoadedModules::default(),
            ticker: ticker.map_err(EngineError::Ticker)?,
            #[cfg(feature = "wasi-0-3")]
            beside: Beside::default(),
            unpooled: Beside::default(),
            baseline: Beside::default(),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Cancels the compilations in the compiler process, now and later. Each blocks a thread, for up to minutes.
    pub fn stop_compiling(&self) {
        if let Some(compiler) = &self.inner.compiler {
            compiler.stop();
        }
    }

    /// Whether it is for rehearsals.
    pub fn is_deterministic(&self) -> bool {
        self.inner.config.deterministic
    }

    /// Marks a call as running until the returned guard is dropped.
    pub(crate) fn tick_on(&self) -> Option<Ticking> {
        self.inner.ticker.as_ref().map(Ticker::tick_on)
    }

    /// The allocation strategy for instances.
    pub fn allocator(&self) -> &Allocator {
        &self.inner.allocator
    }

    /// The engine for instances with `bytes` of linear memory, if they don't fit into this one's pool.
    pub(crate) fn for_memory(&self, bytes: u64) -> Result<Option<Self>, EngineError> {
        let Inner { allocator, config, abi, unpooled, .. } = &*self.inner;
        if bytes <= config.memory as u64 || matches!(allocator, Allocator::OnDemand { .. }) {
            return Ok(None);
        }
        unpooled.engine(self, *abi, Variant::Unpooled).map(Some)
    }

    /// The number of live component instances. `None` without a pool, which does the counting.
    pub fn live_instances(&self) -> Option<u64> {
        let metrics = self.inner.engine.pooling_allocator_metrics()?;
        #[cfg(feature = "wasi-0-3")]
        let beside = self.inner.beside.live_instances();
        #[cfg(not(feature = "wasi-0-3"))]
        let beside = 0;
        Some(metrics.component_instances() + beside)
    }

    /// Spawns the work that a component still does after its caller has received the response.
    pub(crate) fn spawn_background(&self, rest: impl Future<Output = ()> + Send + 'static) {
        match &self.inner.config.work {
            Some(work) => work.spawn(rest),
            None => tokio::spawn(rest),
        };
    }

    /// The engine for a component with these adapters: this one, unless their functions are asynchronous or their
    /// memory begins larger than a slot of the pool.
    pub(crate) fn for_component(
        &self,
        bytes: &[u8],
        adapters: &[Adapter],
    ) -> Result<Self, LoadError> {
        let parts = Parts::new(bytes, adapters);
        let engine = self.for_abi(parts.abi())?;
        let unpooled = engine.for_memory(parts.initial_memory()).map_err(LoadError::Engine)?;
        Ok(unpooled.unwrap_or(engine))
    }

    fn for_abi(&self, abi: Abi) -> Result<Self, LoadError> {
        #[cfg(feature = "wasi-0-3")]
        if !self.inner.abi.is_async() && abi.is_async() {
            if self.is_deterministic() {
                return Err(LoadError::Rehearsal);
            }
            if !self.inner.config.wasi_0_3 {
                return Err(LoadError::Wasi3Disabled);
            }
            return self.inner.beside.engine(self, abi, Variant::Pooled).map_err(LoadError::Engine);
        }
        let _ = abi;
        Ok(self.clone())
    }

    pub(crate) fn wasmtime(&self) -> &wasmtime::Engine {
        &self.inner.engine
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pool_is_the_default_and_counts_live_instances() {
        let engine =
            Engine::new(EngineConfig { instances: 10, ..EngineConfig::default() }).unwrap();
        assert_eq!(engine.allocator(), &Allocator::Pooling { instances: 10 });
        assert_eq!(engine.live_instances(), Some(0));
    }

    #[test]
    fn without_room_for_a_pool_instances_are_allocated_on_demand() {
        // 4 billion slots of 64 GiB each: more than any address space.
        let config =
            EngineConfig { instances: u32::MAX, memory: 64 << 30, ..EngineConfig::default() };
        let engine = Engine::new(config).unwrap();
        let Allocator::OnDemand { why } = engine.allocator() else { panic!("a pool was made") };
        assert!(why.contains("can't be reserved"), "{why}");
        assert_eq!(engine.live_instances(), None);
    }
}
