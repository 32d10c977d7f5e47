//! `wasi:clocks/monotonic-clock`: the machine's clock, or a virtual one from the host.

use std::sync::Arc;

use futures::future::BoxFuture;
use wasmtime::component::{HasData, Resource};
use wasmtime_wasi::async_trait;
use wasmtime_wasi::clocks::{WasiClocksCtxView, WasiClocksView as _};
use wasmtime_wasi::p2::bindings::clocks::monotonic_clock::{self, Duration, Host, Instant};
use wasmtime_wasi::p2::{DynPollable, Pollable, subscribe};

use crate::StoreData;
use crate::wasi_2::Functions;

/// Virtual time and randomness for a component.
pub trait ClockAndRandom: Send + Sync + 'static {
    /// The monotonic clock, in nanoseconds.
    fn monotonic(&self) -> u64;

    /// The time since the Unix epoch.
    fn wall(&self) -> std::time::Duration;

    /// The random seed for the next instance.
    fn seed(&self) -> u64;

    /// Completes when the monotonic clock reaches `when`.
    fn sleep_until(&self, when: u64) -> BoxFuture<'_, ()>;
}

pub(super) fn add(functions: &mut Functions<'_>) -> wasmtime::Result<()> {
    monotonic_clock::add_to_linker_instance::<_, HasClock>(functions, instance_clock)
}

/// A pollable for an instant of the instance's clock, or for a duration from now.
pub(super) fn alarm(
    data: &mut StoreData,
    when: u64,
    is_instant: bool,
) -> wasmtime::Result<Resource<DynPollable>> {
    let mut clock = instance_clock(data);
    if is_instant { clock.subscribe_instant(when) } else { clock.subscribe_duration(when) }
}

fn instance_clock(data: &mut StoreData) -> InstanceClock<'_> {
    let kept = data.host.virtual_clock();
    InstanceClock { machine: data.clocks(), kept }
}

struct HasClock;

impl HasData for HasClock {
    type Data<'a> = InstanceClock<'a>;
}

/// The clock of one instance.
struct InstanceClock<'a> {
    machine: WasiClocksCtxView<'a>,
    kept: Option<Arc<dyn ClockAndRandom>>,
}

impl Host for InstanceClock<'_> {
    fn now(&mut self) -> wasmtime::Result<Instant> {
        self.machine.now()
    }

    fn resolution(&mut self) -> wasmtime::Result<Instant> {
        self.machine.resolution()
    }

    fn subscribe_instant(&mut self, when: Instant) -> wasmtime::Result<Resource<DynPollable>> {
        match &self.kept {
            None => self.machine.subscribe_instant(when),
            Some(kept) => {
                let alarm = Alarm { clock: Arc::clone(kept), when };
                let alarm = self.machine.table.push(alarm)?;
                subscribe(self.machine.table, alarm)
            }
        }
    }

    fn subscribe_duration(
        &mut self,
        duration: Duration,
    ) -> wasmtime::Result<Resource<DynPollable>> {
        match &self.kept {
            None => self.machine.subscribe_duration(duration),
            Some(kept) => {
                let when = kept.monotonic().saturating_add(duration);
                self.subscribe_instant(when)
            }
        }
    }
}

/// Becomes ready at an instant of the host's virtual clock.
struct Alarm {
    clock: Arc<dyn ClockAndRandom>,
    when: u64,
}

#[async_trait]
impl Pollable for Alarm {
    async fn ready(&mut self) {
        self.clock.sleep_until(self.when).await;
    }
}
