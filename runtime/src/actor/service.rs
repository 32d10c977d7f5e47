//! Runs a component as a service: `wasi:cli/run` in one instance, without a deadline.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use wasmtime::UpdateDeadline;
use wattle_contracts::call::{CallError, Source};

use super::Actor;
use super::command::run_program;
use super::instances::Seat;
use crate::host::sockets::OpenSockets;
use crate::host_services::CallContext;
use crate::state::State;

/// The reason why a service has ended.
#[derive(Debug, thiserror::Error)]
pub enum ServiceEnd {
    /// It has returned or exited.
    #[error("it exited with status {0}")]
    Exited(u8),
    /// It has trapped, exceeded a limit, or could not begin.
    #[error("{}", .0.message)]
    Failed(#[from] CallError),
    /// It has computed for its whole time limit at a stretch.
    #[error(
        "it computed for {0:?} without waiting: make its loop sleep or block on a socket, or raise `limits.time`"
    )]
    Spun(Duration),
    /// It had a connection to this peer, which no link grants any more.
    #[error("its connection to {0} is no longer granted")]
    Revoked(SocketAddr),
}

/// A service that has yet to be polled.
pub struct Service {
    /// The call. Dropping it stops the service, and closes its sockets.
    pub run: BoxFuture<'static, ServiceEnd>,
    /// Its connections, to be checked when links change.
    pub connections: ServiceConnections,
}

/// The connections of a running service.
pub struct ServiceConnections(OpenSockets);

impl ServiceConnections {
    /// Fails if one of them is no longer granted. The caller must stop the service then.
    pub fn check(&self) -> Result<(), ServiceEnd> {
        self.0.revoked_peer().map_or(Ok(()), |peer| Err(ServiceEnd::Revoked(peer)))
    }

    /// The real time that the service has spent in failed connection attempts, and in the spinning that ended it.
    pub fn lost_time(&self) -> Duration {
        self.0.lost.total()
    }
}

/// The start of a service's present computation, in real time. Clones share it.
#[derive(Clone, Default)]
pub struct Computation(Arc<Mutex<Option<Instant>>>);

impl Computation {
    /// The time since the service last waited; zero while it waits.
    pub fn time(&self) -> Duration {
        self.start().map_or(Duration::ZERO, |start| start.elapsed())
    }

    fn start(&self) -> MutexGuard<'_, Option<Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Actor {
    /// Whether it exports `wasi:cli/run`, as a service must.
    pub fn is_program(&self) -> bool {
        self.exports.command().is_some()
    }

    /// Prepares the long call of a service. It is not counted as a call, and takes none of the concurrency limit.
    pub fn service(self: Arc<Self>, computation: Computation) -> Service {
        let sockets = OpenSockets::default();
        let connections = ServiceConnections(sockets.clone());
        let run = async move {
            self.run_service(sockets, computation).await.unwrap_or_else(ServiceEnd::Failed)
        };
        Service { run: Box::pin(run), connections }
    }

    async fn run_service(
        &self,
        sockets: OpenSockets,
        computation: Computation,
    ) -> Result<ServiceEnd, CallError> {
        let export = self.program()?;
        let context = CallContext::untimed(Source::Gateway);
        let mut seat = self.instances.seat_for_one(&self.shared, context)?;
        let lost = sockets.lost.clone();
        seat.state_mut()?.run_as_service(sockets);
        let engine = self.component.engine();
        if engine.is_deterministic() {
            // The polling caller measures its computation.
            let status = run_program(&mut seat, &self.instances, (export.index, &export.name));
            return status.await.map(ServiceEnd::Exited);
        }

        let was_preempted = watch_preemption(&mut seat);
        let mut status =
            pin!(run_program(&mut seat, &self.instances, (export.index, &export.name)));
        let (limit, mut computed) = (self.shared.limits.time, Duration::ZERO);
        *computation.start() = None;
        poll_fn(|context| {
            // Only while it computes, so that a node whose services wait stays idle.
            let (_ticking, begun) = (engine.tick_on(), Instant::now());
            if let Poll::Ready(status) = status.as_mut().poll(context) {
                return Poll::Ready(status.map(ServiceEnd::Exited));
            }
            let has_waited = !was_preempted.swap(false, Ordering::Relaxed);
            if has_waited {
                (computed, *computation.start()) = (Duration::ZERO, None);
                return Poll::Pending;
            }

            let since = *computation.start().get_or_insert(begun);
            computed += begun.elapsed();
            if computed < limit {
                return Poll::Pending;
            }
            // With the pauses of the throttle, which can make this far longer than the limit.
            lost.add(since, Instant::now());
            Poll::Ready(Ok(ServiceEnd::Spun(limit)))
        })
        .await
    }
}

/// Makes the instance yield on each tick as a call does, and returns a flag that it sets then.
fn watch_preemption(seat: &mut Seat) -> Arc<AtomicBool> {
    let flag = Arc::<AtomicBool>::default();
    let was_preempted = Arc::clone(&flag);
    seat.ticking = None;
    seat.store.epoch_deadline_callback(move |mut store| {
        let state = State::of(store.data_mut())?;
        if let Some(flood) = state.flood() {
            return Err(flood.into());
        }
        state.renew_budgets();
        was_preempted.store(true, Ordering::Relaxed);
        Ok(UpdateDeadline::Yield(1))
    });
    flag
}
