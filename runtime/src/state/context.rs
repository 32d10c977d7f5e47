//! The WASI context of a call: clocks, randomness and standard streams.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use rand::SeedableRng as _;
use rand::rngs::StdRng;
use wasmtime_wasi::clocks::{HostMonotonicClock, HostWallClock};
use wasmtime_wasi::p2::pipe::MemoryInputPipe;
use wasmtime_wasi::{WasiCtx, WasiCtxBuilder};
use wattle_contracts::id::ConfigName;

use crate::actor::{Command, Shared};
use crate::host::{CommandOutput, CurrentTrace, LogStream};
use crate::host_services::{ClockAndRandom, LogLevel};
use crate::output_gate::OutputGate;

/// Maximum number of random bytes per request. They are held in host memory, outside the guest's
/// limit, but the guest takes them at once, so each thread holds at most one batch.
const MAX_RANDOM_BYTES: u64 = 16 << 20;

/// The context of an ordinary call: no arguments, and output goes to the log. Each socket has a context of its own.
pub(super) fn for_call(
    actor: &Arc<Shared>,
    gate: &Arc<OutputGate>,
    trace: &CurrentTrace,
) -> Box<WasiCtx> {
    let mut context = without_streams(actor);
    for (name, value) in environment(actor) {
        context.env(name, value);
    }
    with_log(context, actor, gate, trace)
}

/// The context of a service: that of a command without input, whose output goes to the log.
pub(super) fn for_service(actor: &Arc<Shared>, gate: &Arc<OutputGate>) -> Box<WasiCtx> {
    with_log(for_program(actor, BTreeMap::new()), actor, gate, &CurrentTrace::default())
}

/// The context of a command: the caller's input, with the component's configuration as environment
/// variables. Output goes to the caller.
pub(super) fn for_command(
    actor: &Arc<Shared>,
    command: Command,
    output: &CommandOutput,
) -> Box<WasiCtx> {
    let mut context = for_program(actor, command.environment);
    context
        .args(&command.arguments)
        .stdin(MemoryInputPipe::new(command.stdin))
        .stdout(output.stdout())
        .stderr(output.stderr());
    Box::new(context.build())
}

/// A program gets its name as the first argument, and its configuration and `more` as environment variables.
fn for_program(actor: &Arc<Shared>, more: BTreeMap<String, String>) -> WasiCtxBuilder {
    let mut environment = actor.config.clone();
    environment.extend(self::environment(actor).map(|(name, value)| (name.into(), value.into())));
    environment.extend(more);
    let environment: Vec<(String, String)> = environment.into_iter().collect();
    let mut context = without_streams(actor);
    context.arg(actor.id.name.as_str()).envs(&environment);
    context
}

fn with_log(
    mut context: WasiCtxBuilder,
    actor: &Arc<Shared>,
    gate: &Arc<OutputGate>,
    trace: &CurrentTrace,
) -> Box<WasiCtx> {
    let stream =
        |level, name| LogStream::new(actor.clone(), gate.clone(), trace.clone(), level, name);
    context.stdout(stream(LogLevel::Info, "stdout")).stderr(stream(LogLevel::Warn, "stderr"));
    Box::new(context.build())
}

/// The configuration values that are marked as environment variables. Passing all would copy them
/// on each call.
fn environment(actor: &Shared) -> impl Iterator<Item = (&str, &str)> {
    let from = (Bound::Excluded(ConfigName::ENVIRONMENT), Bound::Unbounded);
    let values = actor.config.range::<str, _>(from);
    values.map_while(|(name, value)| {
        Some((name.strip_prefix(ConfigName::ENVIRONMENT)?, value.as_str()))
    })
}

fn without_streams(actor: &Arc<Shared>) -> WasiCtxBuilder {
    let mut context = WasiCtx::builder();
    if let Some(kept) = actor.host_services.clock_and_random() {
        let seed = kept.seed();
        context
            .secure_random(StdRng::seed_from_u64(seed))
            .insecure_random(StdRng::seed_from_u64(seed.rotate_left(1)))
            .insecure_random_seed(seed.into())
            .wall_clock(Kept(Arc::clone(&kept)))
            .monotonic_clock(Kept(kept));
    }
    context
        .allow_tcp(false)
        .allow_udp(false)
        .allow_ip_name_lookup(false)
        .max_random_size(MAX_RANDOM_BYTES);
    context
}

/// Adapts the host's virtual clock to WASI's traits.
struct Kept(Arc<dyn ClockAndRandom>);

impl HostWallClock for Kept {
    fn resolution(&self) -> Duration {
        Duration::from_millis(1)
    }

    fn now(&self) -> Duration {
        self.0.wall()
    }
}

impl HostMonotonicClock for Kept {
    fn resolution(&self) -> u64 {
        1000
    }

    fn now(&self) -> u64 {
        self.0.monotonic()
    }
}
