//! The state of an instance during a call.

mod context;

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use wasmtime::ResourceLimiter;
use wasmtime::component::ResourceTable;
use wasmtime_wasi::{WasiCtx, WasiCtxView, WasiView};
use wasmtime_wasi_http::{WasiHttpCtx, WasiHttpCtxView, WasiHttpView};
use wattle_contracts::call::{CallError, ErrorKind, Source, TraceContext};
use wattle_runtime_wasi::files::Files;
use wattle_runtime_wasi::{ClockAndRandom, StoreData, WasiHost};

use crate::actor::{Command, Shared};
use crate::deadline::{Deadline, MovingDeadline};
use crate::engine::{CORE_INSTANCES_PER_COMPONENT, MEMORIES_PER_COMPONENT, TABLES_PER_COMPONENT};
use crate::host::delivery::CurrentMessage;
use crate::host::sockets::{InstanceSockets, OpenSockets};
use crate::host::sql::CallTransactions;
use crate::host::{CommandOutput, CurrentTrace};
use crate::host_services::{CallContext, LogLevel, OutageWatch, ReplySlot};
use crate::output_gate::{Outbound, OutputGate};

/// Maximum number of host resources (streams, pollables, headers, buckets …) per instance. They are
/// held in host memory, which the component's limits don't cover.
pub(crate) const MAX_RESOURCES: usize = 1_000;

/// Maximum size of one set of HTTP fields that a component creates, in bytes of host memory: some
/// hundreds of typical fields. Across all its resources, that is at most 64 MiB.
const MAX_FIELDS: usize = 64 << 10;

/// The current call and its remaining budgets.
pub(crate) struct ActiveCall {
    pub(crate) actor: Arc<Shared>,
    pub(crate) deadline: Deadline,
    trace: TraceContext,
    hops: u8,
    depth: u8,
    outage: Option<OutageWatch>,
    outbound_left: u32,
    begun: Instant,
    /// For a service: the second of the actor's clock in which its budgets were last renewed.
    renewed: Option<u64>,
    /// The number of host function calls.
    host_calls: u64,
    /// Cloned by each outstanding HTTP request and object transfer.
    outstanding: Arc<()>,
    /// The slot for the reply, if the call handles a request.
    reply: Option<Box<ReplySlot>>,
    /// The message, if the call handles one.
    message: Option<Box<CurrentMessage>>,
    /// HTTP bodies that the component has begun to write.
    pub(crate) bodies: u32,
    transactions: CallTransactions,
    /// The instance's gate, which outlasts the call.
    pub(crate) gate: Arc<OutputGate>,
}

impl ActiveCall {
    pub(crate) fn new(actor: Arc<Shared>, context: CallContext, begun: Instant) -> Self {
        let CallContext { deadline, trace, hops, depth, outage, .. } = context;
        Self {
            deadline: Deadline::Fixed(deadline),
            trace,
            hops,
            depth,
            outage,
            outbound_left: actor.limits.outbound,
            begun,
            renewed: None,
            host_calls: 0,
            outstanding: Arc::default(),
            reply: None,
            message: None,
            bodies: 0,
            transactions: CallTransactions::default(),
            gate: Arc::default(),
            actor,
        }
    }

    /// Reserves a slot for an HTTP request or object transfer until the result is dropped. `None`
    /// if the limit is reached.
    pub(crate) fn under_way(&self) -> Option<Arc<()>> {
        let under_way = Arc::strong_count(&self.outstanding) - 1;
        let most = self.actor.limits.outstanding as usize;
        (under_way < most).then(|| Arc::clone(&self.outstanding))
    }

    /// Counts an outbound call.
    pub(crate) fn outbound(&mut self) -> Result<Outbound, CallError> {
        self.transactions.leave_inbox()?;
        self.count_outbound()
    }

    fn count_outbound(&mut self) -> Result<Outbound, CallError> {
        self.renew_budgets();
        let Some(left) = self.outbound_left.checked_sub(1) else {
            let unit = if self.renewed.is_some() { "second" } else { "call" };
            let message = format!(
                "{} exceeded its limit of {} outbound calls per {unit}",
                self.actor.id, self.actor.limits.outbound
            );
            return Err(CallError::new(ErrorKind::Trapped, message));
        };
        self.outbound_left = left;
        self.gate.outbound(self.context())
    }

    /// Gives a service the budgets of a new call, once in each second.
    fn renew_budgets(&mut self) {
        let Some(renewed) = &mut self.renewed else { return };
        let second = self.actor.now().as_secs();
        if std::mem::replace(renewed, second) != second {
            self.outbound_left = self.actor.limits.outbound;
            (self.begun, self.host_calls) = (Instant::now(), 0);
        }
    }

    /// The context of the calls that it makes.
    fn context(&self) -> CallContext {
        CallContext {
            source: Source::Component(self.actor.id.clone()),
            deadline: self.deadline.at(),
            trace: self.trace,
            hops: self.hops,
            depth: self.depth,
            outage: self.outage.clone(),
        }
    }
}

/// The error for a store whose host is not a [`State`]. The runtime creates no such store, but
/// [`StoreData`] can't name the type.
#[derive(Debug, thiserror::Error)]
#[error("the instance does not belong to this runtime")]
pub(crate) struct ForeignStore;

impl From<ForeignStore> for CallError {
    fn from(error: ForeignStore) -> Self {
        Self::new(ErrorKind::Internal, error.to_string())
    }
}

/// The host in a store's data. It is created for each call, so it is kept cheap: the WASI context is
/// created on first use.
pub(crate) struct State {
    call: ActiveCall,
    table: ResourceTable,
    wasi: Option<Box<WasiCtx>>,
    /// The trace for the WASI context's log streams.
    current_trace: Option<CurrentTrace>,
    http: WasiHttpCtx,
    /// Created when the instance first uses `wasi:sockets`.
    pub(crate) network: Option<Box<InstanceSockets>>,
    /// Created with its first socket, unless it is a service.
    pub(crate) open_sockets: Option<OpenSockets>,
    memory_left: usize,
    elements_left: usize,
    /// Whether a memory allocation was denied, which may explain a later trap.
    memory_refused: bool,
    /// The bucket that `wasi:keyvalue` opens for any name, once the component has chosen a link as in wasmCloud.
    pub(crate) chosen_bucket: Option<String>,
}

impl State {
    pub(crate) fn new(call: ActiveCall) -> Self {
        let limits = &call.actor.limits;
        let mut table = ResourceTable::new();
        table.set_max_capacity(MAX_RESOURCES);
        let mut http = WasiHttpCtx::new();
        http.set_field_size_limit(MAX_FIELDS);
        Self {
            memory_left: limits.memory,
            elements_left: limits.table_elements,
            memory_refused: false,
            chosen_bucket: None,
            table,
            wasi: None,
            network: None,
            open_sockets: None,
            current_trace: None,
            http,
            call,
        }
    }

    /// The state in a store's data.
    pub(crate) fn of(data: &mut StoreData) -> Result<&mut Self, ForeignStore> {
        data.host_mut().downcast_mut().ok_or(ForeignStore)
    }

    /// [`State::of`] for reading.
    pub(crate) fn of_ref(data: &StoreData) -> Result<&Self, ForeignStore> {
        data.host().downcast_ref().ok_or(ForeignStore)
    }

    /// Starts another call. The instance keeps its resources and its memory.
    pub(crate) fn begin(&mut self, mut call: ActiveCall) {
        if let Some(current) = &self.current_trace {
            *current.lock().unwrap_or_else(PoisonError::into_inner) = call.trace;
        }
        std::mem::swap(&mut call.gate, &mut self.call.gate);
        call.gate.set_watched(false);
        self.call = call;
        self.memory_refused = false;
    }

    /// Sets the instance up as a command. Call this before instantiation, which may already read
    /// the arguments.
    pub(crate) fn run_as(&mut self, command: Command, output: &CommandOutput) {
        self.wasi = Some(context::for_command(&self.call.actor, command, output));
    }

    /// Sets the instance up as a service, which lists its sockets in `sockets`. Call this before instantiation.
    pub(crate) fn run_as_service(&mut self, sockets: OpenSockets) {
        self.wasi = Some(context::for_service(&self.call.actor, &self.call.gate));
        self.open_sockets = Some(sockets);
        self.call.deadline = Deadline::EachCall(self.call.actor.limits.time);
        self.call.renewed = Some(0);
    }

    /// See [`ActiveCall::renew_budgets`].
    pub(crate) fn renew_budgets(&mut self) {
        self.call.renew_budgets();
    }

    /// Releases the finished call's outage watch, so that it can be reused, and rolls back what `BEGIN` has left open.
    pub(crate) fn end_call(&mut self) {
        self.call.outage = None;
        self.call.transactions.end_sessions();
    }

    pub(crate) fn transactions(&mut self) -> &mut CallTransactions {
        &mut self.call.transactions
    }

    pub(crate) fn reply_slot(&mut self) -> &mut Option<Box<ReplySlot>> {
        &mut self.call.reply
    }

    pub(crate) fn current_message(&mut self) -> &mut Option<Box<CurrentMessage>> {
        &mut self.call.message
    }

    pub(crate) fn actor(&self) -> &Arc<Shared> {
        &self.call.actor
    }

    pub(crate) fn gate(&self) -> &Arc<OutputGate> {
        &self.call.gate
    }

    /// The trace that the call belongs to.
    pub(crate) fn trace(&self) -> TraceContext {
        self.call.trace
    }

    /// Logs a line for the instance.
    pub(crate) fn log(&self, level: LogLevel, context: &str, message: &str) {
        self.gate().log(self.actor(), (self.trace(), level), context, message);
    }

    /// The deadline of the call.
    pub(crate) fn deadline(&self) -> Instant {
        self.call.deadline.at()
    }

    /// See [`MovingDeadline::preempt`].
    pub(crate) fn preempt(&self) {
        self.call.deadline.moving().inspect(|deadline| deadline.preempt());
    }

    /// Replaces the call's deadline with a moving one.
    pub(crate) fn end_by(&mut self, deadline: Arc<MovingDeadline>) {
        self.call.deadline = Deadline::Moving(deadline);
    }

    /// The resource table. Each host function gets it once, so this also counts host calls.
    pub(crate) fn table(&mut self) -> &mut ResourceTable {
        self.call.host_calls += 1;
        &mut self.table
    }

    /// The error if the call exceeds its rate of host calls, allowing a burst of one second's
    /// worth. Checked on each tick, so that the host calls themselves stay cheap.
    pub(crate) fn flood(&self) -> Option<CallError> {
        let ActiveCall { actor, begun, host_calls, .. } = &self.call;
        let rate = actor.limits.host_calls;
        let seconds = begun.elapsed() + Duration::from_secs(1);
        if u128::from(*host_calls) * 1000 <= u128::from(rate) * seconds.as_millis() {
            return None;
        }
        let message =
            format!("{} exceeded its limit of {rate} host function calls per second", actor.id);
        Some(CallError::new(ErrorKind::Trapped, message))
    }

    /// Counts data that the host holds for the component towards its memory limit. Returns false if it does not fit.
    pub(crate) fn take_memory(&mut self, bytes: usize) -> bool {
        // Also from the component's total, to which a dropped instance returns all that it has taken.
        let left =
            self.memory_left.checked_sub(bytes).filter(|_| self.call.actor.take_memory(bytes));
        left.map(|left| self.memory_left = left).is_some()
    }

    /// Reverses [`State::take_memory`].
    pub(crate) fn return_memory(&mut self, bytes: usize) {
        self.memory_left += bytes;
        self.call.actor.give_memory_back(bytes);
    }

    /// What is left of the instance's memory limit, in bytes.
    pub(crate) fn memory_left(&self) -> usize {
        self.memory_left
    }

    pub(crate) fn memory_refused(&self) -> bool {
        self.memory_refused
    }

    /// Counts a call of a host function that uses none of the accessors above.
    pub(crate) fn count_host_call(&mut self) {
        self.call.host_calls += 1;
    }

    /// See [`ActiveCall::under_way`].
    pub(crate) fn under_way(&self) -> Option<Arc<()>> {
        self.call.under_way()
    }

    /// The context for reporting the failure of an operation that is not counted as an outbound call.
    pub(crate) fn context(&self) -> CallContext {
        self.call.context()
    }

    /// See [`ActiveCall::outbound`].
    pub(crate) fn outbound(&mut self) -> Result<Outbound, CallError> {
        self.call.host_calls += 1;
        self.call.outbound()
    }

    /// The same for a step of a transaction that the call is in already.
    pub(crate) fn outbound_in_transaction(&mut self) -> Result<Outbound, CallError> {
        self.call.host_calls += 1;
        self.call.count_outbound()
    }
}

impl Drop for State {
    fn drop(&mut self) {
        let actor = &self.call.actor;
        actor.give_memory_back(actor.limits.memory - self.memory_left);
    }
}

impl WasiHost for State {
    fn table(&mut self) -> &mut ResourceTable {
        Self::table(self)
    }

    fn count_host_call(&mut self) {
        Self::count_host_call(self);
    }

    fn files(&self) -> Option<&Arc<Files>> {
        self.actor().files.as_ref()
    }

    fn files_modified(&self) -> Option<Duration> {
        self.actor().files_modified
    }

    fn virtual_clock(&self) -> Option<Arc<dyn ClockAndRandom>> {
        self.actor().host_services.clock_and_random()
    }
}

impl WasiView for State {
    fn ctx(&mut self) -> WasiCtxView<'_> {
        self.call.host_calls += 1;
        let ActiveCall { actor, trace, gate, .. } = &self.call;
        let ctx = self.wasi.get_or_insert_with(|| {
            let current = self.current_trace.insert(Arc::new(Mutex::new(*trace)));
            context::for_call(actor, gate, current)
        });
        WasiCtxView { ctx, table: &mut self.table }
    }
}

impl WasiHttpView for State {
    fn http(&mut self) -> WasiHttpCtxView<'_> {
        self.call.host_calls += 1;
        WasiHttpCtxView { hooks: &mut self.call, table: &mut self.table, ctx: &mut self.http }
    }
}

impl ResourceLimiter for State {
    fn memory_growing(
        &mut self,
        current: usize,
        desired: usize,
        _maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        let more = desired.saturating_sub(current);
        let left = self.memory_left.checked_sub(more);
        let left = left.filter(|_| self.call.actor.take_memory(more));
        match left {
            Some(left) => self.memory_left = left,
            None => self.memory_refused = true,
        }
        Ok(left.is_some())
    }

    fn table_growing(
        &mut self,
        current: usize,
        desired: usize,
        _maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        let left = self.elements_left.checked_sub(desired.saturating_sub(current));
        if let Some(left) = left {
            self.elements_left = left;
        }
        Ok(left.is_some())
    }

    // The same as the pool has, so that a component which runs on one machine runs on another.
    fn instances(&self) -> usize {
        CORE_INSTANCES_PER_COMPONENT as usize
    }

    fn tables(&self) -> usize {
        TABLES_PER_COMPONENT as usize
    }

    fn memories(&self) -> usize {
        MEMORIES_PER_COMPONENT as usize
    }
}
