//! Call deadlines. The deadline of an HTTP request is extended while its bodies make progress.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::error::Elapsed;
use tokio::time::{Instant, timeout_at};

/// The longest wait for an outgoing gRPC call whose server has not responded yet, or while the component's own client
/// may be gone.
pub(crate) const MAX_QUIET: Duration = Duration::from_secs(600);

/// The deadline of a call.
#[derive(Debug, Clone)]
pub(crate) enum Deadline {
    Fixed(Instant),
    /// The deadline of an HTTP request.
    Moving(Arc<MovingDeadline>),
    /// A service has none. Each call that it makes gets this much time.
    EachCall(Duration),
}

impl Deadline {
    pub(crate) fn at(&self) -> Instant {
        match self {
            Self::Fixed(at) => *at,
            Self::Moving(deadline) => deadline.at(),
            Self::EachCall(time) => Instant::now() + *time,
        }
    }

    pub(crate) fn moving(&self) -> Option<&Arc<MovingDeadline>> {
        match self {
            Self::Fixed(_) | Self::EachCall(_) => None,
            Self::Moving(deadline) => Some(deadline),
        }
    }

    /// Runs `work` until the deadline.
    pub(crate) async fn limit<T>(&self, work: impl Future<Output = T>) -> Result<T, Elapsed> {
        match self {
            Self::Fixed(_) | Self::EachCall(_) => timeout_at(self.at(), work).await,
            Self::Moving(deadline) => deadline.limit(work).await,
        }
    }
}

/// An idle timeout: whenever part of a body is transferred, the deadline is reset to the request's
/// initial time limit. It also moves while a component waits on a gRPC stream, which may be quiet for hours.
#[derive(Debug)]
pub struct MovingDeadline {
    progress: Mutex<Progress>,
    patience: Duration,
    /// The deadline is never extended beyond this.
    latest: Option<Instant>,
    /// Whether the component has been replaced or stopped. Its streams may then no longer be quiet.
    retired: Arc<AtomicBool>,
}

#[derive(Debug)]
struct Progress {
    deadline: Instant,
    /// When part of a body was last transferred.
    moved: Instant,
    client: Client,
    /// Whether the client waits for more of the response. If not, the component may be blocked in a write.
    is_awaited: bool,
    component: Activity,
    /// The number of the component's outgoing gRPC calls.
    outgoing: usize,
}

/// The reader of a request's response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Client {
    /// The response has not begun, or was dropped.
    None,
    /// It may have left unnoticed, since HTTP/1 only shows that at the next write.
    Unwatched,
    /// A gRPC client. The gateway pings it, and drops the response when it is gone.
    Watched,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Activity {
    Running,
    /// It has given way to other tasks in the middle of a computation.
    Preempted,
    Waiting,
}

/// An outgoing gRPC call, until it is dropped.
pub(crate) struct OutgoingStream(Arc<MovingDeadline>);

impl Drop for OutgoingStream {
    fn drop(&mut self) {
        self.0.progress().outgoing -= 1;
    }
}

impl MovingDeadline {
    /// Creates a deadline at `at`, which is never extended to more than `longest` from now.
    pub(crate) fn new(at: Instant, longest: Option<Duration>, retired: Arc<AtomicBool>) -> Self {
        let now = Instant::now();
        let latest = longest.and_then(|longest| now.checked_add(longest));
        let (client, component) = (Client::None, Activity::Running);
        let progress = Progress {
            deadline: at,
            moved: now,
            client,
            is_awaited: false,
            component,
            outgoing: 0,
        };
        Self {
            progress: Mutex::new(progress),
            patience: at.saturating_duration_since(now),
            latest,
            retired,
        }
    }

    /// Creates an idle timeout of `patience`, with no limit on the total time.
    pub fn after(patience: Duration) -> Self {
        Self::new(Instant::now() + patience, None, Arc::default())
    }

    /// The deadline if there is no further progress.
    pub fn at(&self) -> Instant {
        self.progress().deadline
    }

    /// Extends the deadline after part of a body was transferred.
    pub fn put_off(&self) {
        let mut progress = self.progress();
        progress.moved = self.extend(&mut progress);
    }

    pub(crate) fn set_client(&self, client: Client) {
        self.progress().client = client;
    }

    /// Notes whether the last poll of the response's body is pending.
    pub(crate) fn set_awaited(&self, is_awaited: bool) {
        self.progress().is_awaited = is_awaited;
    }

    /// Whether the response has begun, and is still being read.
    pub(crate) fn has_client(&self) -> bool {
        self.progress().client != Client::None
    }

    pub(crate) fn outgoing_stream(self: &Arc<Self>) -> OutgoingStream {
        self.progress().outgoing += 1;
        OutgoingStream(Arc::clone(self))
    }

    /// Notes that the component's next pause is not a wait, so that an endless loop still times out.
    pub(crate) fn preempt(&self) {
        self.progress().component = Activity::Preempted;
    }

    /// Like [`MovingDeadline::limit`], for the future that runs the component.
    pub(crate) async fn limit_component<T>(
        &self,
        component: impl Future<Output = T>,
    ) -> Result<T, Elapsed> {
        let mut component = pin!(component);
        self.limit(poll_fn(|context| {
            self.progress().component = Activity::Running;
            let polled = component.as_mut().poll(context);
            let mut progress = self.progress();
            if progress.component == Activity::Running {
                progress.component = Activity::Waiting;
            }
            polled
        }))
        .await
    }

    /// Runs `work` until the deadline, following its extensions.
    pub async fn limit<T>(&self, work: impl Future<Output = T>) -> Result<T, Elapsed> {
        let mut work = pin!(work);
        loop {
            let at = self.at();
            match timeout_at(at, &mut work).await {
                Err(_) if self.at() > at => {}
                outcome => return outcome,
            }
        }
    }

    /// The state, with the deadline moved if the component has been waiting on a gRPC stream until now.
    fn progress(&self) -> MutexGuard<'_, Progress> {
        let mut progress = self.progress.lock().unwrap_or_else(PoisonError::into_inner);
        let may_wait = match progress.client {
            Client::None => false,
            Client::Unwatched => progress.outgoing > 0 && progress.moved.elapsed() < MAX_QUIET,
            Client::Watched => true,
        };
        let is_quiet = progress.is_awaited && progress.component == Activity::Waiting;
        if may_wait && is_quiet && !self.retired.load(Ordering::Relaxed) {
            self.extend(&mut progress);
        }
        progress
    }

    /// Restarts the timeout, and returns the current time.
    fn extend(&self, progress: &mut Progress) -> Instant {
        let now = Instant::now();
        if let Some(next) = now.checked_add(self.patience) {
            let next = self.latest.map_or(next, |latest| next.min(latest));
            progress.deadline = next.max(progress.deadline);
        }
        now
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// The time in seconds until a transfer that makes progress every second times out.
    async fn lasts(longest: Option<Duration>) -> u64 {
        let begun = Instant::now();
        let deadline = MovingDeadline::new(begun + 3 * SECOND, longest, Arc::default());
        let moves = async {
            for _ in 0..20 {
                tokio::time::sleep(SECOND).await;
                deadline.put_off();
            }
            std::future::pending::<()>().await
        };
        deadline.limit(moves).await.unwrap_err();
        begun.elapsed().as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn a_streaming_call_is_not_cut_off_until_it_stalls_or_reaches_its_time_limit() {
        assert_eq!(lasts(None).await, 23);
        assert_eq!(lasts(Some(10 * SECOND)).await, 10);
        assert_eq!(lasts(Some(SECOND)).await, 3);
    }

    /// The deadline of a response that `client` waits for.
    fn awaited(client: Client, longest: Option<Duration>) -> Arc<MovingDeadline> {
        let deadline = MovingDeadline::new(Instant::now() + 30 * SECOND, longest, Arc::default());
        deadline.set_client(client);
        deadline.set_awaited(true);
        Arc::new(deadline)
    }

    /// The seconds until a component times out that only waits, if `event` happens after `seconds`.
    async fn ends(deadline: &MovingDeadline, seconds: u32, event: impl Fn()) -> u64 {
        let begun = Instant::now();
        let happens = async {
            tokio::time::sleep(seconds * SECOND).await;
            event();
            tokio::time::sleep(3600 * SECOND).await;
        };
        tokio::select! {
            biased;
            outcome = deadline.limit_component(std::future::pending::<()>()) => assert!(outcome.is_err()),
            () = happens => {}
        }
        begun.elapsed().as_secs()
    }

    /// The same with a client that leaves after an hour.
    async fn waits(client: Client, calls_out: bool, longest: Option<Duration>) -> u64 {
        let deadline = awaited(client, longest);
        let _stream = calls_out.then(|| deadline.outgoing_stream());
        ends(&deadline, 3601, || deadline.set_client(Client::None)).await
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_times_out_once_its_client_stops_reading_or_its_component_is_retired() {
        for client in [Client::Watched, Client::Unwatched] {
            let deadline = awaited(client, None);
            let _stream = deadline.outgoing_stream();
            assert_eq!(ends(&deadline, 100, || deadline.set_awaited(false)).await, 130);

            let deadline = awaited(client, None);
            let _stream = deadline.outgoing_stream();
            let retire = || deadline.retired.store(true, Ordering::Relaxed);
            assert_eq!(ends(&deadline, 100, retire).await, 130);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_quiet_grpc_stream_lasts_until_its_client_leaves_or_its_time_limit() {
        assert_eq!(waits(Client::Watched, false, None).await, 3631);
        assert_eq!(waits(Client::Watched, true, Some(100 * SECOND)).await, 100);
        assert_eq!(waits(Client::Unwatched, true, None).await, 600);
        assert_eq!(waits(Client::Unwatched, false, None).await, 30);
        assert_eq!(waits(Client::None, true, None).await, 30);
    }

    #[tokio::test(start_paused = true)]
    async fn an_endless_loop_times_out_in_a_grpc_stream_too() {
        let (begun, deadline) = (Instant::now(), awaited(Client::Watched, None));
        let spins = poll_fn(|_| {
            deadline.preempt();
            std::task::Poll::<()>::Pending
        });
        deadline.limit_component(spins).await.unwrap_err();
        assert_eq!(begun.elapsed(), 30 * SECOND);
    }
}
