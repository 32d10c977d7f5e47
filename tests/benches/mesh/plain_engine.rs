//! wasmtime alone, set up as `runtime/src/engine/settings.rs` sets up a node's.

use wasmtime::{Config, Enabled, OptLevel, PoolingAllocationConfig, Result};
use wattle_runtime::{EngineConfig, free_memory};

/// The memory that an instance can be given.
const MEMORY: usize = 64 << 20;

const INSTANCES: u32 = 1_000;

const TABLE_KEEP_RESIDENT: usize = 256 << 10;

/// The epoch deadline of a store. The epoch never advances here, but the compiled code still checks it.
pub(crate) const NEVER: u64 = 1 << 60;

pub(crate) fn make() -> Result<wasmtime::Engine> {
    let mut pool = PoolingAllocationConfig::new();
    pool.total_component_instances(INSTANCES)
        .total_core_instances(INSTANCES * 4)
        .total_memories(INSTANCES)
        .total_tables(INSTANCES * 2)
        .total_stacks(INSTANCES)
        .max_core_instances_per_component(16)
        .max_memories_per_component(4)
        .max_tables_per_component(8)
        .max_memories_per_module(4)
        .max_tables_per_module(4)
        .max_memory_size(MEMORY)
        .table_elements(20_000)
        .linear_memory_keep_resident(EngineConfig::default().keep_resident(free_memory()))
        .table_keep_resident(TABLE_KEEP_RESIDENT)
        .pagemap_scan(Enabled::Auto);
    let mut config = Config::new();
    config
        .wasm_component_model(true)
        .concurrency_support(false)
        .epoch_interruption(true)
        .cranelift_opt_level(OptLevel::Speed)
        .memory_init_cow(true)
        .memory_reservation(MEMORY as u64)
        .memory_guard_size(0)
        .signals_based_traps(false)
        .guard_before_linear_memory(false)
        .max_wasm_stack(512 << 10)
        .async_stack_size(2 << 20)
        .allocation_strategy(pool);
    wasmtime::Engine::new(&config)
}

/// Converts a wasmtime error to an `anyhow` error.
pub(crate) fn failure(error: wasmtime::Error) -> anyhow::Error {
    anyhow::anyhow!("wasmtime: {error:#}")
}
