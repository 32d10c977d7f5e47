//! The instances of one component, including the idle ones.
//!
//! By default each call has its own instance, so no call sees another's state. With
//! [`Limits::reuse`](crate::limits::Limits::reuse), an instance serves several calls in sequence,
//! which saves creating and wiping it. An instance whose call failed is never reused.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tokio::time::Instant;
use wasmtime::component::{Instance, InstancePre};
use wasmtime::{Store, UpdateDeadline};
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_runtime_wasi::{StoreData, instantiate, new_store};

use super::Shared;
use crate::component::Component;
use crate::engine::{Engine, Ticking};
use crate::host_services::CallContext;
use crate::output_gate::OutputGate;
#[cfg(feature = "wasi-0-3")]
use crate::state::MAX_RESOURCES;
use crate::state::{ActiveCall, ForeignStore, State};
use crate::trap;

/// Maximum number of idle instances per component. The engine's total is fixed.
const MAX_IDLE_INSTANCES: usize = 32;

/// An instance that is idle for this long is dropped, which frees its memory.
const MAX_IDLE_TIME: Duration = Duration::from_secs(2);

/// The initial fuel of a call on a deterministic engine: more than it can use.
const FUEL: u64 = u64::MAX;

/// The instances of one component.
pub(super) struct Instances {
    pre: InstancePre<StoreData>,
    idle: Arc<Mutex<IdleSeats>>,
    engine: Engine,
    /// The component imports sockets, whose writes can't wait for its gate.
    has_sockets: bool,
}

#[derive(Default)]
struct IdleSeats {
    /// Ordered by idle time, longest first.
    seats: Vec<(Instant, Seat)>,
    /// Whether a task is running to drop expired instances.
    watched: bool,
}

/// A slot that runs one call at a time: a store, and its instance once it is created.
pub(super) struct Seat {
    pub(super) store: Store<StoreData>,
    instance: Option<Instance>,
    calls_left: u32,
    /// Set while a call is running.
    pub(super) ticking: Option<Ticking>,
}

impl Instances {
    pub(super) fn new(pre: InstancePre<StoreData>, component: &Component) -> Self {
        let has_sockets = component.imports().iter().any(|import| {
            (import.contract.namespace(), import.contract.package()) == ("wasi", "sockets")
        });
        Self { pre, idle: Arc::default(), engine: component.engine().clone(), has_sockets }
    }

    pub(super) fn pre(&self) -> &InstancePre<StoreData> {
        &self.pre
    }

    /// Gets a seat for one call. Fails if the deadline has passed.
    pub(super) fn seat(
        &self,
        shared: &Arc<Shared>,
        context: CallContext,
    ) -> Result<Seat, CallError> {
        let call = begin(shared, context)?;
        if shared.limits.reuse > 1
            && let Some((_, mut seat)) = { lock(&self.idle).seats.pop() }
            && !seat.state()?.has_revoked_connection()
        {
            seat.ticking = self.engine.tick_on();
            seat.state_mut()?.begin(call);
            seat.store.set_epoch_deadline(1);
            return Ok(seat);
        }
        self.new_seat(shared, call)
    }

    /// Creates a new seat that will not be reused.
    pub(super) fn seat_for_one(
        &self,
        shared: &Arc<Shared>,
        context: CallContext,
    ) -> Result<Seat, CallError> {
        self.new_seat(shared, begin(shared, context)?)
    }

    fn new_seat(&self, shared: &Arc<Shared>, call: ActiveCall) -> Result<Seat, CallError> {
        if self.has_sockets {
            call.gate.note_bypass();
        }
        let mut store = new_store(self.pre.engine(), Box::new(State::new(call)));
        store.set_hostcall_fuel(shared.limits.output);
        // With asynchronous functions, a stream or future takes three entries: itself and its two ends.
        #[cfg(feature = "wasi-0-3")]
        if let Some(under_way) = store.concurrent_resource_table() {
            under_way.set_max_capacity(4 * MAX_RESOURCES);
        }
        if self.engine.is_deterministic() {
            // Fuel is effectively unlimited. The polling caller decides when to stop.
            let metered = store.set_fuel(FUEL);
            let metered =
                metered.and_then(|()| store.fuel_async_yield_interval(Some(Engine::FUEL_PER_STEP)));
            metered.map_err(|error| CallError::new(ErrorKind::Internal, error.to_string()))?;
            return Ok(Seat { store, instance: None, calls_left: 1, ticking: None });
        }
        store.set_epoch_deadline(1);
        // A CPU-bound component yields on each tick, so that it blocks neither the other tasks of
        // its thread nor their timers and sockets.
        store.epoch_deadline_callback(|mut store| {
            let state = State::of(store.data_mut())?;
            if state.deadline() <= Instant::now() {
                return Err(state.actor().deadline_error().into());
            }
            if let Some(flood) = state.flood() {
                return Err(flood.into());
            }
            if state.transactions().spares_tick() {
                return Ok(UpdateDeadline::Continue(1));
            }
            state.preempt();
            Ok(UpdateDeadline::YieldCustom(1, Box::pin(tokio::task::yield_now())))
        });
        let (calls_left, ticking) = (shared.limits.reuse, self.engine.tick_on());
        Ok(Seat { store, instance: None, calls_left, ticking })
    }

    /// The fuel used by the seat's call, if fuel is metered.
    pub(super) fn used(&self, seat: &Seat) -> Option<u64> {
        let left = self.engine.is_deterministic().then(|| seat.store.get_fuel().ok()).flatten();
        left.map(|left| FUEL.saturating_sub(left))
    }

    /// Releases a seat after a successful call.
    pub(super) fn give_back(&self, mut seat: Seat) {
        seat.ticking = None;
        let Ok(state) = seat.state_mut() else { return };
        state.end_call();
        // The next call must not inherit what a handler has seen in its inbox's open transaction.
        let is_gate_open = state.gate().wait().is_over();
        seat.calls_left = seat.calls_left.saturating_sub(1);
        if seat.calls_left == 0 || !is_gate_open {
            return;
        }
        let mut idle = lock(&self.idle);
        if idle.seats.len() >= MAX_IDLE_INSTANCES {
            return;
        }
        idle.seats.push((Instant::now(), seat));
        if !idle.watched {
            idle.watched = true;
            tokio::spawn(watch(Arc::downgrade(&self.idle)));
        }
    }
}

impl Seat {
    pub(super) fn state(&self) -> Result<&State, ForeignStore> {
        State::of_ref(self.store.data())
    }

    pub(super) fn state_mut(&mut self) -> Result<&mut State, ForeignStore> {
        State::of(self.store.data_mut())
    }

    /// Lets the present call run ahead of commits. Its result, or its trap, must then pass the gate that this returns.
    pub(super) fn watch_gate(&self) -> Result<Arc<OutputGate>, ForeignStore> {
        let gate = self.state()?.gate();
        gate.set_watched(true);
        Ok(Arc::clone(gate))
    }

    /// Makes the present call the instance's last.
    pub(super) fn end_after_call(&mut self) {
        self.calls_left = 1;
    }

    /// The error of a call of `function` that failed in this seat.
    pub(super) fn failure(&self, function: &str, error: &wasmtime::Error) -> CallError {
        self.state().map_or_else(CallError::from, |state| trap::failure(state, function, error))
    }

    /// The seat's instance, created on the first call.
    pub(super) async fn instance(
        &mut self,
        pre: &InstancePre<StoreData>,
    ) -> wasmtime::Result<Instance> {
        if let Some(instance) = self.instance {
            return Ok(instance);
        }
        let instance = instantiate(pre, &mut self.store).await?;
        self.state()?.actor().calls.instantiated();
        self.instance = Some(instance);
        Ok(instance)
    }
}

/// Starts a call within the component's limits. Fails if the deadline has passed.
fn begin(shared: &Arc<Shared>, mut context: CallContext) -> Result<ActiveCall, CallError> {
    let now = Instant::now();
    if context.deadline <= now {
        return Err(shared.deadline_error());
    }
    if let Some(latest) = now.checked_add(shared.limits.time) {
        context.deadline = context.deadline.min(latest);
    }
    Ok(ActiveCall::new(shared.clone(), context, now))
}

/// Drops instances that have been idle for too long, until none is left.
async fn watch(idle: Weak<Mutex<IdleSeats>>) {
    loop {
        tokio::time::sleep(MAX_IDLE_TIME / 2).await;
        let Some(idle) = idle.upgrade() else { return };
        let expired: Vec<_> = {
            let mut idle = lock(&idle);
            let now = Instant::now();
            let is_expired = |seat: &(Instant, Seat)| now.duration_since(seat.0) >= MAX_IDLE_TIME;
            let expired = idle.seats.iter().take_while(|seat| is_expired(seat)).count();
            let expired = idle.seats.drain(..expired).collect();
            idle.watched = !idle.seats.is_empty();
            expired
        };
        // Wiping them is slow, so do it outside the lock.
        drop(expired);
        if !lock(&idle).watched {
            return;
        }
    }
}

fn lock(idle: &Mutex<IdleSeats>) -> MutexGuard<'_, IdleSeats> {
    idle.lock().unwrap_or_else(PoisonError::into_inner)
}
