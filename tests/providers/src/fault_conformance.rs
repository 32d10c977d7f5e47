//! The fault suite: every networked backend suffers the same faults through a [`FaultProxy`], and heals.
//!
//! The faults of a backend run side by side against one server, each with its own proxy, backend object and data. The
//! measured times are printed (`--nocapture`), never asserted.

mod backends;
mod workload;

use std::panic::AssertUnwindSafe;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::join_all;
use tokio::time::{sleep, timeout};
use wattle_node_providers::backends::Service;

use self::workload::Workload;
use crate::backends::NamedBackend;
use crate::fault_proxy::FaultProxy;

/// Anything that takes longer counts as a hang.
const PATIENCE: Duration = Duration::from_secs(100);
/// Pause between two attempts.
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// One-way latency of a satellite link.
const SLOW_DELAY: Duration = Duration::from_millis(300);
/// One-way latency at which a round trip exceeds the request timeouts.
const STALLED_DELAY: Duration = Duration::from_secs(6);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// Connections are refused from before the first request.
    DownAtStart,
    /// Connections are reset, and new ones refused.
    Restarted,
    /// The server refuses the credentials from before the first request.
    LoginRefusedAtStart,
    /// Connections are reset, and the server refuses the credentials of new ones.
    LoginRefused,
    /// Existing and new connections go silent, and stay so after the fault has ended.
    Blackholed,
    /// Existing connections go silent, while new ones work.
    ConnectionsDropped,
    /// The server executes a request, and the connection is reset before the reply.
    ReplyLost,
    /// Login and requests have a high latency.
    Slow,
    /// Replies arrive after the requests have timed out.
    Stalled,
}

impl Fault {
    const ALL: [Self; 9] = [
        Self::DownAtStart,
        Self::Restarted,
        Self::LoginRefusedAtStart,
        Self::LoginRefused,
        Self::Blackholed,
        Self::ConnectionsDropped,
        Self::ReplyLost,
        Self::Slow,
        Self::Stalled,
    ];

    /// Whether no request can succeed during this fault.
    fn fails_requests(self) -> bool {
        !matches!(self, Self::ConnectionsDropped | Self::ReplyLost | Self::Slow | Self::Stalled)
    }

    async fn inject(self, proxy: &FaultProxy, credential: &'static str) {
        match self {
            Self::DownAtStart | Self::Restarted => proxy.refuse().await,
            Self::LoginRefusedAtStart | Self::LoginRefused => proxy.garble(credential),
            Self::Blackholed => proxy.blackhole(),
            Self::ConnectionsDropped => proxy.blackhole_existing(),
            Self::ReplyLost => proxy.lose_replies(),
            Self::Slow => proxy.delay(SLOW_DELAY),
            Self::Stalled => proxy.delay(STALLED_DELAY),
        }
        if matches!(self, Self::Restarted | Self::LoginRefused | Self::Slow) {
            proxy.reset();
        }
    }
}

/// A backend and its running server.
struct Target<'a> {
    kind: &'a NamedBackend,
    port: u16,
    /// The backend's settings, with `PORT` for the port.
    settings: &'a [(&'a str, &'a str)],
    /// A part of the login that travels in plain text.
    credential: &'static str,
}

impl Target<'_> {
    /// Runs all faults, and reports every one that the backend does not survive.
    async fn survives_faults(&self) {
        let direct = self.open(self.port);
        until("the server starts", || direct.check_in_time()).await;
        workload::prepare(&direct).await;
        drop(direct);
        let runs = Fault::ALL.map(|fault| async move {
            AssertUnwindSafe(self.survives(fault)).catch_unwind().await.err().map(|_| fault)
        });
        let failed: Vec<Fault> = join_all(runs).await.into_iter().flatten().collect();
        assert!(failed.is_empty(), "{} failed {failed:?}", self.name());
    }

    async fn survives(&self, fault: Fault) {
        let name = format!("{} {fault:?}", self.name());
        let proxy = FaultProxy::start(self.port);
        let is_at_start = matches!(fault, Fault::DownAtStart | Fault::LoginRefusedAtStart);
        if is_at_start {
            fault.inject(&proxy, self.credential).await;
        }
        let service = self.open(proxy.port());
        let workload = Workload::start(&name, &service, fault);
        if !is_at_start {
            until(&format!("{name}: works before the fault"), || workload.round()).await;
            fault.inject(&proxy, self.credential).await;
        }

        let seen = Self::observe(&name, fault, &service, &workload).await;

        proxy.pass();
        let (works, is_healthy) = (format!("{name}: works again"), format!("{name}: is healthy"));
        let (works, is_healthy) = tokio::join!(
            until(&works, || workload.round()),
            until(&is_healthy, || service.check_in_time())
        );
        let ended = Instant::now();
        workload.nothing_is_lost().await;
        let complete = works + ended.elapsed();
        println!(
            "{name}: works after {works:.1?}, healthy after {is_healthy:.1?}, caught up after {complete:.1?}\n    {}",
            seen.join("; ")
        );
    }

    /// Asserts what the caller and the health check see during `fault`, and describes it.
    async fn observe(
        name: &str,
        fault: Fault,
        service: &Service,
        workload: &Workload,
    ) -> Vec<String> {
        let begun = Instant::now();
        let attempts = match fault {
            Fault::ConnectionsDropped | Fault::ReplyLost => 0,
            Fault::Slow => {
                let took = until(&format!("{name}: works meanwhile"), || workload.round()).await;
                until(&format!("{name}: is healthy meanwhile"), || service.check_in_time()).await;
                return vec![format!("logged in and worked meanwhile after {took:.1?}")];
            }
            // The first attempt may only find its connection reset. The second one connects.
            Fault::Restarted | Fault::LoginRefused => 2,
            Fault::DownAtStart
            | Fault::LoginRefusedAtStart
            | Fault::Blackholed
            | Fault::Stalled => 1,
        };
        let mut seen = Vec::new();
        for _ in 0..attempts {
            let sent = Instant::now();
            let requests = async { (workload.requests().await, sent.elapsed()) };
            let ((outcomes, took), checked) = tokio::join!(requests, service.check_in_time());
            let has_succeeded = outcomes.iter().any(Result::is_ok);
            assert!(!(has_succeeded && fault.fails_requests()), "{name}: {outcomes:?}");
            let why = checked.expect_err(&format!("{name}: the health check passes")).to_string();
            seen = vec![format!("after {took:.1?}: {:?}", outcomes[0]), format!("health: {why}")];
            sleep(RETRY_DELAY).await;
        }
        if fault.fails_requests() && workload.disconnected().await {
            seen.push(format!("the session ended within {:.1?}", begun.elapsed()));
        }
        seen
    }

    fn open(&self, port: u16) -> Service {
        let settings = self
            .settings
            .iter()
            .map(|(name, value)| ((*name).to_owned(), value.replace("PORT", &port.to_string())));
        let provider = "shop/faults".parse().unwrap();
        self.kind.open(&provider, "/nowhere".as_ref(), &settings.collect()).unwrap()
    }

    fn name(&self) -> String {
        format!("{} {}", self.kind.name, self.kind.contract)
    }
}

/// Repeats `attempt` until it succeeds, and returns how long that took.
async fn until<F, E: std::fmt::Debug>(expectation: &str, attempt: impl Fn() -> F) -> Duration
where
    F: Future<Output = Result<(), E>>,
{
    let (begun, mut last_error) = (Instant::now(), None);
    let attempts = async {
        while let Err(why) = attempt().await {
            last_error = Some(why);
            sleep(RETRY_DELAY).await;
        }
    };
    let outcome = timeout(PATIENCE, attempts).await;
    assert!(outcome.is_ok(), "not within {PATIENCE:?}: {expectation}; last error: {last_error:?}");
    begun.elapsed()
}
