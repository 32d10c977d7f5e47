//! A component with an identity, a configuration and limits, ready to be called.
//!
//! The body of an `async fn` is compiled in each crate that awaits it. Public functions therefore
//! keep their calls into wasmtime behind a [`BoxFuture`], which is compiled here.

mod blobs;
mod command;
mod exports;
mod handler_input;
mod http;
mod inbox;
mod instances;
mod key_value;
mod latency;
mod messages;
mod outcomes;
mod producer;
mod service;
mod session;
mod shared;
mod sql;
mod stats;
mod timers;
mod websocket;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::future::BoxFuture;
use tokio::time::error::Elapsed;
use tokio::time::{Instant, timeout_at};
use wasmtime::component::{ComponentNamedList, Lift, Lower, Val};
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::{ComponentId, ContractId};
use wattle_contracts::record::LimitSpec;

pub use self::command::{Command, CommandEvent};
pub(crate) use self::exports::Export;
use self::exports::Exports;
use self::http::{Handler, SpinRoutes};
use self::instances::{Instances, Seat};
pub use self::latency::LatencyHistogram;
pub use self::outcomes::{HandlerCalls, work_of_request};
pub use self::service::{Computation, Service, ServiceConnections, ServiceEnd};
pub(crate) use self::shared::Shared;
pub use self::sql::ComponentTransaction;
pub use self::stats::{CallStats, FailedCall, Measures};
use crate::bind::{self, BindError, ImportedFunction, UnsupportedImport};
use crate::component::Component;
use crate::host_services::{CallContext, HostServices, LocalSpan};
use crate::limits::Limits;
use crate::state::State;
use crate::trap;
use crate::value::PlainList;

/// The identity, configuration and limits of a component.
#[derive(Debug, Clone)]
pub struct ActorConfig {
    /// Its name in the mesh.
    pub id: ComponentId,
    /// The values that it reads through `wasi:config/store`.
    pub config: BTreeMap<String, String>,
    /// The limits of its calls.
    pub limits: Limits,
}

/// A callable component. Each call gets its own instance, which is dropped when the call ends or is
/// cancelled, unless the component's limits allow reuse.
pub struct Actor {
    shared: Arc<Shared>,
    component: Component,
    unsupported: Vec<UnsupportedImport>,
    exports: Exports,
    instances: Arc<Instances>,
    /// Its HTTP handler, if it exports one.
    handler: Option<Handler>,
    spin_routes: Option<SpinRoutes>,
}

impl Actor {
    /// Binds the imports of `component`. Their targets are resolved through `host_services` on each call.
    pub fn new(
        component: &Component,
        config: ActorConfig,
        host_services: Arc<dyn HostServices>,
    ) -> Result<Arc<Self>, BindError> {
        let ActorConfig { id, config, mut limits } = config;
        limits.time = limits.time.min(LimitSpec::MAX_TIME);
        if limits.memory as u64 > Limits::MAX_MEMORY {
            return Err(BindError::Memory { id, wanted: limits.memory.div_ceil(1 << 20) });
        }
        let mut shared = Shared::new(id, config, component.files(), limits, host_services);
        shared.line_table = component.line_table();
        Self::bind(Arc::new(shared), component)
    }

    /// This actor with other code of the same component. The two share their limits and statistics.
    pub fn with_code(&self, component: &Component) -> Result<Arc<Self>, BindError> {
        Self::bind(Arc::clone(&self.shared), component)
    }

    fn bind(shared: Arc<Shared>, component: &Component) -> Result<Arc<Self>, BindError> {
        let failed = |error| BindError::Engine { id: shared.id.clone(), error };
        let component = component.with_memory(shared.limits.memory).map_err(failed)?;
        let (instances, unsupported) = bind::bind(&shared.id, &component)?;
        let exports = Exports::of(&component);
        let handler = Handler::of(&exports, &instances).map_err(failed)?;
        let spin_routes = SpinRoutes::of(&shared.config);
        let instances = Arc::new(Instances::new(instances, &component));
        Ok(Arc::new(Self {
            shared,
            component,
            unsupported,
            exports,
            instances,
            handler,
            spin_routes,
        }))
    }

    /// Its name in the mesh.
    pub fn id(&self) -> &ComponentId {
        &self.shared.id
    }

    /// The compiled component.
    pub fn component(&self) -> &Component {
        &self.component
    }

    /// Its imports that neither the host nor a link can serve. They fail when they are called.
    pub fn unsupported_imports(&self) -> &[UnsupportedImport] {
        &self.unsupported
    }

    /// Whether nodes of version 0.2 can't run it, because they lack one of its adapters or refuse one of its imports.
    pub fn needs_release_0_3(&self) -> bool {
        self.component.adapters().need_release_0_3()
            || !self.unsupported.is_empty()
            || self.component.imports().iter().any(|import| import.is_candidate())
    }

    /// The limits of its calls.
    pub fn limits(&self) -> &Limits {
        &self.shared.limits
    }

    /// The number of calls in flight.
    pub fn in_flight(&self) -> usize {
        self.shared.in_flight.load(Ordering::Relaxed)
    }

    /// Notes that it has been replaced or stopped. Its calls in flight go on, but quiet gRPC streams time out like other
    /// responses, or they would keep its code running without limit.
    pub fn retire(&self) {
        self.shared.retired.store(true, Ordering::Relaxed);
    }

    /// Whether it would refuse one more call now.
    pub fn is_full(&self) -> bool {
        self.in_flight() >= self.shared.limits.concurrency
    }

    /// Its call statistics.
    pub fn stats(&self) -> CallStats {
        self.shared.calls.read()
    }

    /// Its metrics.
    pub fn measures(&self) -> Measures {
        self.shared.calls.measures(self.shared.memory())
    }

    /// Calls `function` with the encoded arguments that were passed to [`crate::Remote::call`] on
    /// another node, and returns the encoded results.
    pub async fn call(
        &self,
        context: CallContext,
        contract: &ContractId,
        function: &str,
        arguments: &[u8],
    ) -> Result<Vec<u8>, CallError> {
        let export = self.export(Some(contract), function)?;
        if let Some(known) = export.known {
            return (known.call)(self, context, export, arguments).await;
        }
        let signature = export.signature(self.id())?;
        let arguments = signature
            .decode_arguments(arguments)
            .map_err(|error| export.undecodable(self.id(), error))?;
        let mut slots = [Val::Bool(false)];
        let results = slots.get_mut(..signature.results().len()).unwrap_or_default();
        self.run_boxed(context, export, &arguments, results).await?;
        signature.encode_results(results).map_err(|error| {
            let message = format!(
                "{} returned an invalid result from {contract}#{function}: {error}",
                self.id()
            );
            CallError::new(ErrorKind::Internal, message)
        })
    }

    /// Calls `function` with values, within this process.
    pub async fn call_values(
        &self,
        context: CallContext,
        contract: &ContractId,
        function: &str,
        arguments: &[Val],
    ) -> Result<Vec<Val>, CallError> {
        let export = self.export(Some(contract), function)?;
        let mut results = vec![Val::Bool(false); export.signature(self.id())?.results().len()];
        self.run(context, export, arguments, &mut results).await?;
        Ok(results)
    }

    /// Calls `function` with arguments in WAVE text, like `"apple", 3` or `("apple", 3)`. Returns
    /// the result in WAVE text, which is empty if there is none. Without a contract, calls a
    /// top-level function.
    pub async fn call_wave(
        &self,
        context: CallContext,
        contract: Option<&ContractId>,
        function: &str,
        arguments: &str,
    ) -> Result<String, CallError> {
        let export = self.export(contract, function)?;
        let arguments = export.parse_wave(self.id(), arguments)?;
        let mut slots = [Val::Bool(false)];
        let count = export.signature(self.id())?.results().len();
        let results = slots.get_mut(..count).unwrap_or_default();
        self.run_boxed(context, export, &arguments, results).await?;
        let texts: Result<Vec<String>, _> = results.iter().map(Val::to_wave).collect();
        texts.map(|texts| texts.join(", ")).map_err(|error| {
            let message = format!("{function}'s result can't be written as WAVE text: {error:#}");
            CallError::new(ErrorKind::Internal, message)
        })
    }

    /// Creates an instance and drops it. This detects a component that fails at startup or exceeds
    /// its limits, without calling it.
    pub fn instantiate(&self, context: CallContext) -> BoxFuture<'_, Result<(), CallError>> {
        Box::pin(async move {
            let mut seat = self.instances.seat_for_one(&self.shared, context)?;
            let deadline = seat.state()?.deadline();
            let made = self.in_time(deadline, seat.instance(self.instances.pre())).await;
            self.count_fuel(&seat);
            match made {
                Ok(Ok(_)) => Ok(()),
                Ok(Err(error)) => Err(seat.failure("its initialization", &error)),
                Err(_) => Err(self.shared.deadline_error()),
            }
        })
    }

    /// A call from another component of this node.
    pub(crate) async fn call_local(
        &self,
        caller: &Shared,
        context: CallContext,
        import: &ImportedFunction,
        arguments: &[Val],
        results: &mut [Val],
    ) -> Result<(), CallError> {
        let (export, context, end) = self.admit(caller, context, import)?;
        let outcome = self.run(context, export, arguments, results).await;
        ended(end, outcome)
    }

    /// [`Actor::call_local`] for a statically known signature.
    pub(crate) async fn call_plain_local<P: PlainList, R: PlainList>(
        &self,
        caller: &Shared,
        context: CallContext,
        import: &ImportedFunction,
        arguments: P,
    ) -> Result<R, CallError> {
        let (export, context, end) = self.admit(caller, context, import)?;
        let outcome = self.run_plain(context, export, arguments).await;
        ended(end, outcome)
    }

    /// [`Actor::call`] for a statically known signature.
    pub(crate) async fn call_plain_encoded<P: PlainList, R: PlainList>(
        &self,
        context: CallContext,
        export: &Export,
        arguments: &[u8],
    ) -> Result<Vec<u8>, CallError> {
        let arguments: P = export
            .signature(self.id())?
            .decode_plain_arguments(arguments)
            .map_err(|error| export.undecodable(self.id(), error))?;
        let results: R = self.run_plain(context, export, arguments).await?;
        let mut bytes = Vec::with_capacity(64);
        results.encode(&mut bytes);
        Ok(bytes)
    }

    /// Checks a call from another component of this node before it begins.
    fn admit(
        &self,
        caller: &Shared,
        mut context: CallContext,
        import: &ImportedFunction,
    ) -> Result<(&Export, CallContext, Option<EndOfSpan>), CallError> {
        let (contract, function) = (&import.contract, &import.function);
        let export = self.export(Some(contract), function)?;
        if export.signature(self.id())?.fingerprint() != import.signature.fingerprint() {
            return Err(export.other_definition(self.id()));
        }
        context.depth += 1;
        if context.depth > CallContext::MAX_DEPTH {
            let message = format!(
                "{} calls {contract}#{function} of {}: that would nest more than {} calls between \
                 components of this node; check the links for a cycle",
                caller.id,
                self.id(),
                CallContext::MAX_DEPTH
            );
            return Err(CallError::new(ErrorKind::NotAllowed, message));
        }
        let span = caller.host_services.local_span(&context, self.id(), contract, function);
        let end = span.map(|LocalSpan { trace, end }| {
            context.trace = trace;
            end
        });
        Ok((export, context, end))
    }

    fn export(&self, contract: Option<&ContractId>, function: &str) -> Result<&Export, CallError> {
        self.exports.find(contract, function).ok_or_else(|| {
            let name = match contract {
                Some(contract) => format!("{contract}#{function}"),
                None => function.into(),
            };
            let message = format!("{} does not export {name}; it has {}", self.id(), self.exports);
            CallError::new(ErrorKind::NotLinked, message)
        })
    }

    /// Runs one call, with exclusive use of an instance.
    async fn run(
        &self,
        context: CallContext,
        export: &Export,
        arguments: &[Val],
        results: &mut [Val],
    ) -> Result<(), CallError> {
        let _in_flight = self.shared.enter()?;
        let counter = self.shared.outcomes.of_call(&context.source);
        let mut seat = self.instances.seat(&self.shared, context)?;
        let deadline = seat.state()?.deadline();
        let called = self.in_time(deadline, async {
            let instance = seat.instance(self.instances.pre()).await?;
            let function = instance
                .get_func(&mut seat.store, export.index)
                .ok_or_else(|| wasmtime::format_err!("the exported function is missing"))?;
            let gate = seat.watch_gate()?;
            let returned = function.call_async(&mut seat.store, arguments, results).await;
            gate.wait().pass().await?;
            returned
        });
        let called = called.await;
        if let Ok(Err(error)) = &called
            && trap::is_clean_exit(error)
            && self.exports.command().is_some_and(|command| std::ptr::eq(command, export))
            && let [result] = results
        {
            // A program that exits returns no value, and its instance can't be reused.
            self.count_fuel(&seat);
            *result = Val::Result(Ok(None));
            return Ok(());
        }
        let outcome = self.outcome(seat, export, called);
        counter.inspect(|counter| counter.add(&outcome));
        outcome
    }

    /// [`Actor::run`] behind a pointer. The node handles HTTP requests in the same future, which is
    /// moved several times.
    fn run_boxed<'a>(
        &'a self,
        context: CallContext,
        export: &'a Export,
        arguments: &'a [Val],
        results: &'a mut [Val],
    ) -> BoxFuture<'a, Result<(), CallError>> {
        Box::pin(self.run(context, export, arguments, results))
    }

    /// [`Actor::run`] for a statically known signature.
    async fn run_plain<P, R>(
        &self,
        context: CallContext,
        export: &Export,
        arguments: P,
    ) -> Result<R, CallError>
    where
        P: ComponentNamedList + Lower + Send + Sync + 'static,
        R: ComponentNamedList + Lift + Send + Sync + 'static,
    {
        let _in_flight = self.shared.enter()?;
        let counter = self.shared.outcomes.of_call(&context.source);
        let mut seat = self.instances.seat(&self.shared, context)?;
        let deadline = seat.state()?.deadline();
        let called = self.in_time(deadline, async {
            let instance = seat.instance(self.instances.pre()).await?;
            let function = instance.get_typed_func::<P, R>(&mut seat.store, export.index)?;
            let gate = seat.watch_gate()?;
            let returned = function.call_async(&mut seat.store, arguments).await;
            gate.wait().pass().await?;
            returned
        });
        let called = called.await;
        let outcome = self.outcome(seat, export, called);
        counter.inspect(|counter| counter.add(&outcome));
        outcome
    }

    /// Runs `call` until the deadline. On a deterministic engine, the polling caller enforces the
    /// timeout instead.
    async fn in_time<T>(
        &self,
        deadline: Instant,
        call: impl Future<Output = T>,
    ) -> Result<T, Elapsed> {
        if self.component.engine().is_deterministic() {
            Ok(call.await)
        } else {
            timeout_at(deadline, call).await
        }
    }

    fn count_fuel(&self, seat: &Seat) {
        if let Some(fuel) = self.instances.used(seat) {
            self.shared.host_services.used(fuel);
        }
    }

    fn outcome<T>(
        &self,
        seat: Seat,
        export: &Export,
        called: Result<wasmtime::Result<T>, Elapsed>,
    ) -> Result<T, CallError> {
        let results = self.or_failure(&seat, &export.name, called)?;
        self.give_back(seat);
        Ok(results)
    }

    /// Returns the result of `function`, or counts and logs its failure. After a failure the seat
    /// can't be reused.
    fn or_failure<T>(
        &self,
        seat: &Seat,
        function: &str,
        called: Result<wasmtime::Result<T>, Elapsed>,
    ) -> Result<T, CallError> {
        match called {
            Ok(Ok(results)) => Ok(results),
            Ok(Err(error)) => Err(self.failed(seat, function, Some(error))),
            Err(_) => Err(self.failed(seat, function, None)),
        }
    }

    /// Counts and logs a call that failed with `error`, or else timed out.
    fn failed(&self, seat: &Seat, function: &str, error: Option<wasmtime::Error>) -> CallError {
        let error = match error {
            Some(error) => seat.failure(function, &error),
            None => self.shared.deadline_error(),
        };
        self.count_fuel(seat);

        let trace = seat.state().map(State::trace).unwrap_or_default();
        self.shared.failed(trace, "wattle", error)
    }

    /// Releases a seat after a successful call.
    fn give_back(&self, seat: Seat) {
        self.count_fuel(&seat);
        self.instances.give_back(seat);
    }
}

/// Called when the call of a span has ended.
type EndOfSpan = Box<dyn FnOnce(Option<ErrorKind>) + Send>;

fn ended<T>(end: Option<EndOfSpan>, outcome: Result<T, CallError>) -> Result<T, CallError> {
    if let Some(end) = end {
        end(outcome.as_ref().err().map(|error| error.kind));
    }
    outcome
}

impl std::fmt::Debug for Actor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Actor({})", self.id())
    }
}
