//! A sequence of calls on one instance, for components that serve as providers. Their handles are
//! valid only in that instance.

use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::time::Instant;
use wasmtime::Store;
use wasmtime::component::{ComponentNamedList, ComponentType, Instance, Lift, Lower, ResourceAny};
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::ContractId;
use wattle_runtime_wasi::StoreData;

use super::Actor;
use super::instances::Seat;
use super::shared::InFlight;
use crate::host_services::CallContext;
use crate::state::ActiveCall;

/// A session counts as one call of the component. Dropping it before [`Session::end`] discards the
/// instance and everything that it has open.
pub(super) struct Session {
    /// `None` while a step runs, and after one has failed or was cancelled.
    seat: Option<Seat>,
    actor: Arc<Actor>,
    context: CallContext,
    _in_flight: InFlight,
}

impl Session {
    pub(super) fn begin(actor: &Arc<Actor>, context: CallContext) -> Result<Self, CallError> {
        if context.depth > CallContext::MAX_DEPTH {
            let (id, most) = (actor.id(), CallContext::MAX_DEPTH);
            let message = format!(
                "calling {id} would nest more than {most} calls between components of this node; \
                 check their links for a cycle"
            );
            return Err(CallError::new(ErrorKind::NotAllowed, message));
        }
        let in_flight = actor.shared.enter()?;
        let seat = actor.instances.seat(&actor.shared, context.clone())?;
        Ok(Self { seat: Some(seat), actor: Arc::clone(actor), context, _in_flight: in_flight })
    }

    pub(super) fn actor(&self) -> &Arc<Actor> {
        &self.actor
    }

    /// Resets the limits to those of a new call, within the caller's deadline.
    pub(super) fn renew(&mut self) {
        let (shared, now) = (&self.actor.shared, Instant::now());
        let deadline = self.context.deadline.min(now + shared.limits.time);
        let context = CallContext { deadline, ..self.context.clone() };
        if let Some(Ok(state)) = self.seat.as_mut().map(Seat::state_mut) {
            state.begin(ActiveCall::new(Arc::clone(shared), context, now));
        }
    }

    /// Resets the limits and extends the deadline. A stream may run for any time while it makes progress.
    pub(super) fn put_off(&mut self) {
        self.context.deadline = Instant::now() + self.actor.shared.limits.time;
        self.renew();
    }

    /// Calls a function that the component exports.
    pub(super) async fn call<P, R>(
        &mut self,
        (contract, function): (&ContractId, &str),
        arguments: P,
    ) -> Result<R, CallError>
    where
        P: ComponentNamedList + Lower + Send + Sync + 'static,
        R: ComponentType + Lift + Send + Sync + 'static,
    {
        let actor = Arc::clone(&self.actor);
        let export = actor.export(Some(contract), function)?;
        let index = export.index;
        let called = self.step(&export.name, move |store, instance| {
            Box::pin(async move {
                let function = instance.get_typed_func::<P, (R,)>(&mut *store, index)?;
                Ok(function.call_async(store, arguments).await?.0)
            })
        });
        called.await
    }

    /// Awaits `work` that the component has handed over, until the call's deadline.
    pub(super) async fn limit<T>(&mut self, work: impl Future<Output = T>) -> Result<T, CallError> {
        let done = self.actor.in_time(self.context.deadline, work).await;
        done.map_err(|_| self.actor.shared.deadline_error())
    }

    /// Drops a handle that the component has returned.
    pub(super) async fn release(&mut self, handle: ResourceAny) -> Result<(), CallError> {
        let released = self.step("dropping a resource", move |store, _| {
            Box::pin(handle.resource_drop_async(store))
        });
        released.await
    }

    /// Runs `work` on the instance, until the call's deadline. `name` is used in the error.
    pub(super) async fn step<T, W>(&mut self, name: &str, work: W) -> Result<T, CallError>
    where
        W: for<'s> FnOnce(&'s mut Store<StoreData>, Instance) -> BoxFuture<'s, wasmtime::Result<T>>,
    {
        let (mut seat, instance) = self.take_seat(name).await?;
        let deadline = seat.state()?.deadline();
        let done = self.actor.in_time(deadline, work(&mut seat.store, instance)).await;
        let outcome = self.actor.or_failure(&seat, name, done)?;
        self.seat = Some(seat);
        Ok(outcome)
    }

    /// Takes the seat for a step, and creates its instance if this is the first. Not generic, because
    /// [`Session::step`] is compiled for every signature.
    async fn take_seat(&mut self, name: &str) -> Result<(Seat, Instance), CallError> {
        let actor = &self.actor;
        let mut seat = self.seat.take().ok_or_else(|| {
            CallError::new(
                ErrorKind::Trapped,
                format!("{} had already failed before {name}", actor.id()),
            )
        })?;

        let deadline = seat.state()?.deadline();
        let made = actor.in_time(deadline, seat.instance(actor.instances.pre())).await;
        let instance = actor.or_failure(&seat, name, made)?;
        Ok((seat, instance))
    }

    /// Ends the session after all handles are dropped, so that the instance can be reused.
    pub(super) fn end(mut self) {
        if let Some(seat) = self.seat.take() {
            self.actor.give_back(seat);
        }
    }
}
