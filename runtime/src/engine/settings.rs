//! wasmtime's settings: proposals, limits, and the pool of instances.

use std::num::NonZeroUsize;
use std::sync::Arc;

use wasmtime::{Config, OptLevel, PoolingAllocationConfig, Strategy};

use super::EngineConfig;
use super::abi::Abi;
use super::free_memory::free_memory;
use super::functions::Functions;
use super::tiers::Tier;

/// The native stack of one call. Host code runs on it too, and when a component calls another one
/// of this node the host's part of the callee runs on the caller's stack.
const CALL_STACK_BYTES: usize = 2 << 20;

/// The part of it that WebAssembly may use: a recursion deeper than this traps.
const WASM_STACK_BYTES: usize = 512 << 10;

/// The same for baseline code, whose frames are larger.
const BASELINE_WASM_STACK_BYTES: usize = 4 * WASM_STACK_BYTES;

/// Maximum number of frames captured at a trap. Rust's panic handling alone takes a dozen.
const BACKTRACE_FRAMES: usize = 64;

/// The extra address space reserved when an unpooled memory outgrows its reservation and is moved, in bytes.
const GROWTH_RESERVATION: u64 = 1 << 30;

/// Core instances in one component instance: each part of a composition has a program, its adapters and shims; an
/// interpreted language brings its libraries as instances of their own.
pub(crate) const CORE_INSTANCES_PER_COMPONENT: u32 = 4 * MEMORIES_PER_COMPONENT;

/// wasmtime's own data for one component instance, in bytes. A JavaScript engine needs some hundred KiB, and a
/// composition has one in each part.
pub(super) const INSTANCE_DATA_BYTES: usize = 16 << 20;

/// Elements that one table may have: the engines of JavaScript and Python have tens of thousands
/// of functions in theirs.
const TABLE_ELEMENTS: usize = 100_000;

/// Core memories and tables in one component instance. Their sizes count towards its limits; their numbers are bounded
/// only because each takes address space, even if it is empty. These fill the slots that a node gives one component.
pub(crate) const MEMORIES_PER_COMPONENT: u32 = 256;
pub(crate) const TABLES_PER_COMPONENT: u32 = 2 * MEMORIES_PER_COMPONENT;

/// The size of a freed memory or table that is wiped in place instead of returned to the kernel.
/// System calls and page faults cost more than clearing what a short call has touched.
const KEEP_RESIDENT: usize = 256 << 10;

/// The larger value for memories on a machine with enough RAM. It covers a whole small Rust
/// component, whose data follows a 1 MiB stack.
const KEEP_MORE_RESIDENT: usize = 2 << 20;

impl EngineConfig {
    /// The size of a freed memory that stays resident in the pool, in bytes, on a machine with
    /// `free` bytes of free memory. All slots together may use half of that.
    pub fn keep_resident(&self, free: Option<u64>) -> usize {
        let all = u64::from(self.instances) * KEEP_MORE_RESIDENT as u64;
        if free.is_some_and(|free| all <= free / 2) { KEEP_MORE_RESIDENT } else { KEEP_RESIDENT }
    }
}

/// The settings common to pooled and unpooled engines, so that compiled code works on both.
fn common(config: &EngineConfig, abi: Abi) -> Config {
    let memory = config.memory as u64;
    let mut common = Config::new();
    common
        .wasm_component_model(true)
        // Enable proposals explicitly, instead of depending on the library's defaults: docs/internals/decisions/0017.
        .wasm_multi_value(true)
        .wasm_bulk_memory(true)
        .wasm_simd(true)
        .wasm_extended_const(true)
        .wasm_tail_call(true)
        .wasm_multi_memory(true)
        .wasm_relaxed_simd(false)
        .wasm_memory64(false)
        .wasm_custom_page_sizes(false)
        .wasm_wide_arithmetic(false)
        .wasm_compact_imports(false)
        .wasm_stack_switching(false)
        .wasm_gc(false)
        .wasm_component_model_error_context(false)
        .wasm_component_model_gc(false)
        .wasm_component_model_map(false)
        .wasm_component_model_memory64(false)
        .wasm_component_model_fixed_length_lists(false)
        .wasm_component_model_implements(false)
        .wasm_component_model_canonical_names(false)
        .wasm_component_model_accessors(false)
        // Calls are five times cheaper without it, and nothing in WASI 0.2 needs it.
        .concurrency_support(abi.is_async())
        .epoch_interruption(!config.deterministic)
        .consume_fuel(config.deterministic)
        .cranelift_nan_canonicalization(config.deterministic)
        .relaxed_simd_deterministic(config.deterministic)
        .cranelift_opt_level(OptLevel::Speed)
        // The map costs a tenth of the code size and of the compiler's memory. The compiler process
        // enables it for components with a line table, and `wattle dev` for all.
        .generate_address_map(config.incremental)
        .wasm_backtrace_max_frames(NonZeroUsize::new(BACKTRACE_FRAMES))
        .memory_init_cow(true)
        // Use explicit bounds checks to keep the reservation small. Eliding them needs 4 GiB per
        // instance, which exceeds the address space of small machines.
        .memory_reservation(memory)
        .memory_reservation_for_growth(GROWTH_RESERVATION)
        // No guard pages and no signal-based traps. With explicit checks they catch nothing, and
        // they cost two `mprotect` calls per instance, a third of a short call.
        .memory_guard_size(0)
        .signals_based_traps(false)
        .guard_before_linear_memory(false)
        .max_wasm_stack(WASM_STACK_BYTES)
        .async_stack_size(CALL_STACK_BYTES);
    // Features that no toolchain for WASI 0.3 emits.
    common
        .wasm_component_model_more_async_builtins(false)
        .wasm_component_model_async_stackful(false)
        .wasm_component_model_threading(false);
    if config.incremental {
        // If this fails, compiling is only slower.
        let _ = common.enable_incremental_compilation(Arc::new(Functions::default()));
    }
    common
}

/// The settings of an engine without a pool.
pub(super) fn for_tier(config: &EngineConfig, abi: Abi, tier: Tier) -> Config {
    if tier == Tier::Optimized {
        return common(config, abi);
    }
    let mut baseline = common(&EngineConfig { incremental: false, ..config.clone() }, abi);
    // Winch traps only through signals, and its tail calls are experimental. A component that it refuses waits for Cranelift.
    baseline
        .strategy(Strategy::Winch)
        .signals_based_traps(true)
        .wasm_tail_call(false)
        .max_wasm_stack(BASELINE_WASM_STACK_BYTES)
        .async_stack_size(CALL_STACK_BYTES - WASM_STACK_BYTES + BASELINE_WASM_STACK_BYTES);
    baseline
}

pub(super) fn pooled(config: &EngineConfig, abi: Abi) -> wasmtime::Result<wasmtime::Engine> {
    wasmtime::Engine::new(common(config, abi).allocation_strategy(pool(config)))
}

/// An engine that only loads what the pool of version 0.3 accepts, less `taken` bytes of its instance data.
pub(super) fn as_in_0_3(
    config: &EngineConfig,
    abi: Abi,
    tier: Tier,
    taken: usize,
) -> wasmtime::Result<wasmtime::Engine> {
    let mut pool = pool(&EngineConfig { instances: 1, ..config.clone() });
    pool.max_core_instances_per_component(64)
        .max_component_instance_size((1_usize << 20).saturating_sub(taken));
    wasmtime::Engine::new(for_tier(config, abi, tier).allocation_strategy(pool))
}

fn pool(config: &EngineConfig) -> PoolingAllocationConfig {
    let instances = config.instances;
    let mut pool = PoolingAllocationConfig::new();
    pool.total_component_instances(instances)
        // Only counted: nothing is reserved for them, so no component can use them up for another.
        .total_core_instances(instances.saturating_mul(CORE_INSTANCES_PER_COMPONENT))
        .total_memories(instances)
        .total_tables(instances.saturating_mul(2))
        .total_stacks(instances)
        .max_core_instances_per_component(CORE_INSTANCES_PER_COMPONENT)
        .max_component_instance_size(INSTANCE_DATA_BYTES)
        .max_memories_per_component(MEMORIES_PER_COMPONENT)
        .max_tables_per_component(TABLES_PER_COMPONENT)
        .max_memories_per_module(MEMORIES_PER_COMPONENT)
        .max_tables_per_module(TABLES_PER_COMPONENT)
        .max_memory_size(config.memory)
        .table_elements(TABLE_ELEMENTS)
        .linear_memory_keep_resident(config.keep_resident(free_memory()))
        .table_keep_resident(KEEP_RESIDENT)
        // Wipes only the pages that were written, on Linux 6.7 and later (docs/internals/decisions/0001).
        .pagemap_scan(wasmtime::Enabled::Auto);
    pool
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_machine_retains_little_instance_memory() {
        let kept = |free| EngineConfig::default().keep_resident(free) >> 10;
        assert_eq!(
            [None, Some(512 << 20), Some(3 << 30), Some(4 << 30)].map(kept),
            [256, 256, 256, 2048]
        );
    }
}
