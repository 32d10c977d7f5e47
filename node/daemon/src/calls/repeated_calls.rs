//! Calls that a link allows to be repeated: retried on another node if no response arrives, or hedged if it is late.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use rand::rngs::SmallRng;
use tokio::sync::watch;
use tokio::time::Instant;
use wattle_contracts::call::{CallError, CallHeader, ErrorKind};
use wattle_contracts::id::ComponentId;
use wattle_contracts::record::LinkOptions;
use wattle_mesh_core::invoke::{Budget, Budgets, Invocation, Step, Verdict};
use wattle_mesh_core::routing::MeshView as _;
use wattle_mesh_net::{Reply, View};

use super::CallRouter;

/// The shared budgets and counters of retries and hedges.
pub(crate) struct Repeats {
    state: Mutex<(Budgets, SmallRng)>,
    retried: AtomicU64,
    hedged: AtomicU64,
}

impl Repeats {
    pub(crate) fn new() -> Self {
        let state = Mutex::new((Budgets::default(), rand::make_rng::<SmallRng>()));
        Self { state, retried: AtomicU64::new(0), hedged: AtomicU64::new(0) }
    }

    /// The counters of repeated calls: name, help text and value.
    pub(crate) fn counts(&self) -> [(&'static str, &'static str, u64); 2] {
        [
            ("calls_retried", "Calls retried because no response arrived", &self.retried),
            ("calls_hedged", "Calls hedged because the response was late", &self.hedged),
        ]
        .map(|(name, help, count)| (name, help, count.load(Ordering::Relaxed)))
    }

    fn with<T>(
        &self,
        target: &ComponentId,
        what: impl FnOnce(&mut Budget, &mut SmallRng) -> T,
    ) -> T {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let (budgets, random) = &mut *state;
        what(budgets.of(target), random)
    }
}

impl CallRouter {
    /// Calls the header's target on the best node that serves it; if no answer comes, on the next
    /// best, within the deadline.
    pub(super) async fn send_again(
        &self,
        options: &LinkOptions,
        header: CallHeader,
        payload: Bytes,
    ) -> Result<Reply, CallError> {
        let (target, repeats) = (header.route.target.clone(), &self.repeats);
        let deadline = Instant::now() + header.time_left;
        let hedge = options.hedge_millis.map(|millis| Duration::from_millis(millis.into()));
        let mut call =
            Invocation::new(self.state.now(), self.state.now().plus(header.time_left), hedge);
        let mut under_way = FuturesUnordered::new();
        let mut failed = None;
        let mut view = self.state.mesh().map(|mesh| mesh.watch_view());
        loop {
            match repeats.with(&target, |budget, _| call.next(self.state.now(), budget)) {
                Step::Begin { attempt, hedge } => {
                    let to = call.place(hedge, |tried| self.choose(&target, options, tried));
                    let Some(to) = to else {
                        repeats.with(&target, |budget, _| call.skipped(budget));
                        continue;
                    };
                    match (attempt, hedge) {
                        (0, _) => {}
                        (_, false) => _ = repeats.retried.fetch_add(1, Ordering::Relaxed),
                        (_, true) => _ = repeats.hedged.fetch_add(1, Ordering::Relaxed),
                    }
                    if let Ok(to) = &to {
                        call.asked(*to);
                    }
                    let mut header = header.clone();
                    header.time_left = deadline.saturating_duration_since(Instant::now());
                    let payload = payload.clone();
                    under_way.push(async {
                        let node = to.as_ref().ok().copied();
                        let outcome = match to {
                            Ok(to) => self.peers.send_to(to, header, payload, None).await,
                            Err(error) => Err(error),
                        };
                        (node, outcome)
                    });
                }
                Step::Wait(until) => {
                    let until = self.state.started() + until.elapsed();
                    let (node, outcome) = tokio::select! {
                        Some(ended) = under_way.next() => ended,
                        () = tokio::time::sleep_until(until) => continue,
                        view = changed(&mut view) => {
                            call.check_silence(self.state.now(), |node| view.is_silent(*node));
                            continue;
                        }
                    };
                    let kind = outcome.as_ref().map(drop).map_err(|error| error.kind);
                    let now = self.state.now();
                    let verdict =
                        repeats.with(&target, |_, random| call.ended(now, node, kind, random));
                    match (verdict, outcome) {
                        (Verdict::GoesOn, Err(error)) => failed = Some(error),
                        (_, outcome) => {
                            // Returning cancels the other attempts.
                            if outcome.is_ok() {
                                self.peers.lost_hedge(call.waiting());
                            }
                            return outcome;
                        }
                    }
                }
                Step::GiveUp => {
                    return Err(failed.unwrap_or_else(|| {
                        let text = format!("`{target}`: no answer in time; it may still have run");
                        CallError::new(ErrorKind::Deadline, text)
                    }));
                }
            }
        }
    }
}

/// The next view of the mesh.
async fn changed(view: &mut Option<watch::Receiver<Arc<View>>>) -> Arc<View> {
    if let Some(view) = view
        && view.changed().await.is_ok()
    {
        return Arc::clone(&view.borrow_and_update());
    }
    std::future::pending().await
}
