//! Serves one incoming call.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use wattle_contracts::call::{CallError, CallHeader, ErrorKind, Relay};
use wattle_contracts::wire::Side;
use wattle_mesh_core::mux::ReplyError;

use super::inbox::Inbox;
use super::link::{Arriving, PeerLink};
use super::meter::{Direction, Meter};
use super::signal::{CallOver, Signal};
use super::source::{End, send_body};
use crate::body::BodyStream;
use crate::service::Reply;

/// An accepted incoming call.
pub(super) struct Job {
    pub(super) link: Arc<PeerLink>,
    pub(super) call: u64,
    pub(super) header: CallHeader,
    pub(super) payload: Bytes,
    pub(super) server: Arc<Signal>,
    pub(super) inbox: Option<Arc<Inbox>>,
}

/// Maximum time to wait for the membership record of a calling node to arrive.
const MEMBERSHIP_PROPAGATION_TIME: Duration = Duration::from_secs(2);

/// Serves the call and sends its response.
pub(super) async fn serve(job: Job) {
    let Job { link, call, mut header, payload, server, inbox } = job;
    let mut answer = Answer { link, call, held: payload.len(), outcome: None };
    let link = answer.link.clone();
    let body = inbox
        .map(|inbox| Arriving { link: link.clone(), call, side: Side::Callee, inbox }.into_body());
    let meter = Meter::new(&link.line, &header.route);
    let body = meter.body(Direction::Received, body);
    if header.hops > CallHeader::MAX_HOPS {
        let text = format!("the call passed through more than {} nodes", CallHeader::MAX_HOPS);
        return answer.fail(CallError::new(ErrorKind::NotAllowed, text));
    }
    if let Some(relay) = header.relay.as_deref() {
        let asked = Instant::now();
        if let Err(why) = Box::pin(check_path(&link, relay, header.time_left)).await {
            let text = format!("the call was relayed through {why} (rule: speaker)");
            return answer.fail(CallError::new(ErrorKind::NotAllowed, text));
        }
        header.time_left = header.time_left.saturating_sub(asked.elapsed());
    }
    if let Err(error) = link.config.relays.check(link.peer, &header, &payload) {
        return answer.fail(error);
    }
    let time_left = header.time_left;
    let relays = header.relay.as_deref().is_some_and(|relay| relay.to != link.config.relays.node());
    let work: Pin<Box<dyn Future<Output = Result<Reply, CallError>> + Send + '_>> = if relays {
        Box::pin(link.config.relays.pass_on(
            link.config.registry.rights(),
            link.peer,
            header,
            payload,
            body,
        ))
    } else {
        link.config.service.call(link.peer, header, payload, body)
    };
    match server.or_over(tokio::time::timeout(time_left, work)).await {
        Err(CallOver) => answer.outcome = Some(Err(ErrorKind::Cancelled)),
        Ok(Err(_)) => {
            let text = format!("the call timed out after {time_left:?}");
            answer.fail(CallError::new(ErrorKind::Deadline, text));
        }
        Ok(Ok(Err(error))) => answer.fail(error),
        Ok(Ok(Ok(Reply { payload, body }))) => {
            meter.count(Direction::Sent, payload.len());
            let body = meter.body(Direction::Sent, body);
            answer.send(payload, body, &server).await;
        }
    }
}

/// Checks that every node on a relayed call's path is a member. This runs before any state is
/// stored for the call, so that a peer that invents nodes can't displace real ones.
async fn check_path(link: &PeerLink, relay: &Relay, time_left: Duration) -> Result<(), String> {
    if relay.path.len() > Relay::MAX {
        return Err(format!("more than {} nodes", Relay::MAX));
    }
    let (registry, clock) = (&link.config.registry, link.config.relays.clock());
    registry
        .until_known(&relay.path, clock.now(), MEMBERSHIP_PROPAGATION_TIME.min(time_left))
        .await;
    let now = clock.now();
    match relay.path.iter().find(|node| !registry.is_member(**node, now)) {
        None => Ok(()),
        Some(node) if registry.is_revoked(*node) => Err(format!("{node}, which was revoked")),
        Some(node) => Err(format!("{node}, which is not a known member of this mesh")),
    }
}

/// The pending response. If it is dropped unsent because the handler panicked, it sends an error,
/// so that the caller does not wait until its deadline.
struct Answer {
    link: Arc<PeerLink>,
    call: u64,
    held: usize,
    outcome: Option<Result<(), ErrorKind>>,
}

impl Answer {
    async fn send(&mut self, payload: Bytes, body: Option<BodyStream>, server: &Signal) {
        let sent = self.link.mux().reply(self.call, payload, body.is_some());
        match sent {
            Err(ReplyError::Gone) => self.outcome = Some(Err(ErrorKind::Cancelled)),
            // Not `Overloaded`, which means that the call was not started. This call has run.
            Err(error @ (ReplyError::TooLarge { .. } | ReplyError::Full { .. })) => {
                self.fail(CallError::new(ErrorKind::Internal, error.to_string()));
            }
            Ok(streams) => {
                self.link.flush();
                // The arguments are no longer held while the body is sent.
                self.release();
                match body.filter(|_| streams) {
                    None => self.outcome = Some(Ok(())),
                    // Boxed, like all rare paths, because the future is moved for every call.
                    Some(body) => Box::pin(self.send_body(body, server)).await,
                }
            }
        }
    }

    async fn send_body(&mut self, body: BodyStream, server: &Signal) {
        match send_body(&self.link, self.call, Side::Callee, body, server).await {
            End::Sent => self.outcome = Some(Ok(())),
            End::Gone => self.outcome = Some(Err(ErrorKind::Cancelled)),
            End::Failed(error) => self.fail(error),
        }
    }

    fn fail(&mut self, error: CallError) {
        self.outcome = Some(Err(error.kind));
        // The call may have been cancelled meanwhile.
        let _ = self.link.mux().fail(self.call, error);
        self.link.flush();
    }

    fn release(&mut self) {
        self.link.held.fetch_sub(std::mem::take(&mut self.held), Ordering::Relaxed);
    }
}

impl Drop for Answer {
    fn drop(&mut self) {
        self.release();
        if self.outcome.is_none() {
            let text = "the called node dropped the call; see its log";
            self.fail(CallError::new(ErrorKind::Internal, text));
        }
        if let Some(outcome) = self.outcome {
            self.link.config.metrics.calls_in.count(outcome);
        }
    }
}
